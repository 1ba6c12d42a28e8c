//! The crates that `log_level` can name. A misspelled one would silently select no event.

/// The crates of the binary, without their `flumen` prefix.
const CRATES: &[&str] = &[
    "",
    "_access",
    "_admin",
    "_bench",
    "_cli",
    "_client",
    "_config",
    "_connection",
    "_controller",
    "_engine",
    "_fetch",
    "_http",
    "_io",
    "_kafka",
    "_kafka_server",
    "_kerberos",
    "_log",
    "_mirror",
    "_model",
    "_native_server",
    "_node",
    "_peers",
    "_real_node",
    "_replication",
    "_rpc",
    "_sasl",
    "_schemas",
    "_secrets",
    "_service",
    "_state",
    "_store",
    "_tls",
    "_tuning",
    "_wire",
];

/// These select no event either, but a configuration file that names one must still load.
const REMOVED_CRATES: [&str; 2] = ["_cores", "_net"];

/// Whether `name` is a prefix of a crate's name.
pub(crate) fn is_crate_prefix(name: &str) -> bool {
    let is_known = |rest| CRATES.iter().chain(&REMOVED_CRATES).any(|suffix| suffix.starts_with(rest));
    name.strip_prefix("flumen").is_some_and(is_known)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use std::path::{Path, PathBuf};

    fn manifest(directory: &Path) -> toml::Table {
        std::fs::read_to_string(directory.join("Cargo.toml")).unwrap().parse().unwrap()
    }

    /// The directory of this crate and of every workspace crate that it depends on, by crate name.
    fn crates() -> BTreeMap<String, PathBuf> {
        let root = Path::new("../../..");
        let workspace = manifest(Path::new("../../.."));
        let mut found = BTreeMap::new();
        let mut pending = vec![("flumen".to_owned(), PathBuf::from(".."))];
        while let Some((name, directory)) = pending.pop() {
            for dependency in manifest(&directory)["dependencies"].as_table().unwrap().keys() {
                let entry = workspace["workspace"]["dependencies"].get(dependency);
                let path = entry.and_then(|entry| entry.get("path")?.as_str());
                let name = dependency.replace('-', "_");
                pending
                    .extend(path.filter(|_| !found.contains_key(&name)).map(|path| (name, root.join(path))));
            }
            found.insert(name, directory);
        }
        found
    }

    #[test]
    fn the_list_of_crates_is_current() {
        let listed: Vec<String> = CRATES.iter().map(|suffix| format!("flumen{suffix}")).collect();
        assert_eq!(listed, Vec::from_iter(crates().into_keys()));
    }
}
