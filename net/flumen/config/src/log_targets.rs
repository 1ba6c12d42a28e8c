//! The log targets of earlier releases, and the modules that log those events today.
//!
//! A target is a module path, so moving code changes it. Operators have the released targets in their
//! `log_level` settings and log queries, so the filter and the log keep using them. When you move a module
//! that logs, add a row to `MOVED`. When a module gets events from a second released module, write
//! `target: "released::path"` at those call sites.

use tracing::Metadata;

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

/// Every target of 0.1.0, and its module in 0.1.1. A target has several rows if its module was split. If a
/// module has several rows, the first is its default, and the others are set at call sites.
#[rustfmt::skip]
pub const RELEASED: &[(&str, &str)] = &[
    ("flumen::fit", "flumen::sizing"),
    ("flumen::fit::facts", "flumen::sizing::resources"),
    ("flumen::http", "flumen::http"),
    ("flumen::machine", "flumen::machine"),
    ("flumen::quickstart::publish", "flumen::quickstart::publish"),
    ("flumen::start", "flumen::start"),
    ("flumen::start::progress", "flumen::start::progress"),
    ("flumen::start::signals", "flumen::start::signals"),
    ("flumen_client::core::link", "flumen_client::core::link"),
    ("flumen_client::core::subscriber::engine", "flumen_client::core::subscriber::engine"),
    ("flumen_client::core::subscriber::engine::committing", "flumen_client::core::subscriber::engine::committing"),
    ("flumen_client::core::subscriber::engine::member", "flumen_client::core::subscriber::engine::member"),
    ("flumen_cores::desk::letters", "flumen_service::dead_letters"),
    ("flumen_cores::desk::orders", "flumen_controller::admin_operations"),
    ("flumen_cores::recover", "flumen_controller::recover"),
    ("flumen_cores::steward", "flumen_controller::reassignment_manager"),
    ("flumen_engine::control", "flumen_engine::shard::metadata_follower"),
    ("flumen_engine::control", "flumen_engine::shard::roles"),
    ("flumen_engine::control::away", "flumen_engine::controller::liveness"),
    ("flumen_engine::control::features", "flumen_engine::shard::features"),
    ("flumen_engine::groups::leading", "flumen_engine::group_coordinator::leadership"),
    ("flumen_engine::shard::fill", "flumen_engine::shard::backfill"),
    ("flumen_engine::shard::follow", "flumen_engine::shard::apply_metadata"),
    ("flumen_engine::shard::hand_over", "flumen_engine::shard::leadership_transfer"),
    ("flumen_engine::shard::housekeeping", "flumen_engine::shard::housekeeping"),
    ("flumen_engine::shard::housekeeping", "flumen_engine::shard::retention"),
    ("flumen_engine::shard::install", "flumen_engine::shard::snapshot"),
    ("flumen_engine::shard::large", "flumen_engine::shard::large_batches"),
    ("flumen_engine::shard::members", "flumen_engine::shard::membership"),
    ("flumen_engine::shard::read", "flumen_engine::shard::read"),
    ("flumen_engine::shard::replicate", "flumen_engine::shard::replicate"),
    ("flumen_engine::shard::retire", "flumen_engine::shard::retire"),
    ("flumen_engine::shard::scrub", "flumen_engine::shard::scrub"),
    ("flumen_engine::shard::survey", "flumen_engine::shard::replica_report"),
    ("flumen_io::executor::listener", "flumen_io::executor::listener"),
    ("flumen_io::glommio_host::listener", "flumen_io::glommio_backend::listener"),
    ("flumen_io::real::filesystem", "flumen_io::real::filesystem"),
    ("flumen_io::real::memory", "flumen_io::real::memory"),
    ("flumen_kafka_server::acceptor", "flumen_kafka_server::acceptor"),
    ("flumen_kafka_server::server", "flumen_kafka_server::server"),
    ("flumen_log::journal::roll", "flumen_log::journal::roll"),
    ("flumen_log::journal::window", "flumen_log::journal::window"),
    ("flumen_log::recovery::judge", "flumen_log::recovery::corruption"),
    ("flumen_log::recovery::replayer", "flumen_log::recovery::replayer"),
    ("flumen_log::recovery::replaying", "flumen_log::recovery::raft_group_replay"),
    ("flumen_log::segment::delete", "flumen_log::segment::retention::delete"),
    ("flumen_log::segment::repair", "flumen_log::segment::repair"),
    ("flumen_log::segment::room", "flumen_log::segment::files::shortage"),
    ("flumen_log::segment::spares", "flumen_log::segment::retention::recycle"),
    ("flumen_log::segment::spread", "flumen_log::segment::write::flush"),
    ("flumen_log::segment::verify", "flumen_log::segment::repair::verify"),
    ("flumen_log::shard_log::open", "flumen_log::shard_log::no_quorum"),
    ("flumen_log::shard_log::removal", "flumen_log::shard_log::removal"),
    ("flumen_log::shard_log::space", "flumen_log::shard_log::space"),
    ("flumen_log::superblock", "flumen_log::superblock"),
    ("flumen_log::superblock::features", "flumen_log::superblock::features"),
    ("flumen_log::superblock::member", "flumen_log::superblock::member"),
    ("flumen_net::acceptor", "flumen_native_server::acceptor"),
    ("flumen_net::server", "flumen_native_server::server"),
    ("flumen_node::assembly", "flumen_node::assembly"),
    ("flumen_node::backup::label", "flumen_node::backup::label"),
    ("flumen_node::check", "flumen_node::check"),
    ("flumen_node::cluster", "flumen_node::cluster"),
    ("flumen_node::directory", "flumen_node::directory"),
    ("flumen_node::join", "flumen_node::join"),
    ("flumen_node::membership", "flumen_node::membership"),
    ("flumen_node::repair", "flumen_node::repair"),
    ("flumen_node::replace", "flumen_node::replace"),
    ("flumen_node::stalls", "flumen_node::core_shards"),
    ("flumen_peers::door", "flumen_peers::listener"),
    ("flumen_peers::inlet", "flumen_peers::inbound"),
    ("flumen_peers::link", "flumen_peers::link"),
    // Set with `target:` at the call sites.
    ("flumen_client::core::subscriber::part", "flumen_client::core::subscriber::engine"),
    ("flumen_kafka_server::reader", "flumen_kafka_server::protocol"),
    ("flumen_kafka_server::server", "flumen_kafka_server::protocol"),
    ("flumen_log::ways", "flumen_log::recovery_paths"),
    ("flumen_net::reader", "flumen_native_server::protocol"),
    ("flumen_net::server", "flumen_native_server::protocol"),
];

/// The modules of release 0.1.1 that have moved, and their paths now.
#[rustfmt::skip]
pub const MOVED: &[(&str, &str)] = &[
    ("flumen::http", "flumen_http"),
    ("flumen::http::access", "flumen_http::access"),
    ("flumen::oauth", "flumen_secrets::oauth"),
    ("flumen::sizing", "flumen_config::sizing"),
    ("flumen::sizing::resources", "flumen_config::sizing::resources"),
    ("flumen::start::security", "flumen_secrets"),
    ("flumen::start::security::certificates", "flumen_secrets::certificates"),
    ("flumen::start::security::certificates", "flumen_secrets::watcher"),
    ("flumen_engine::shard::backfill", "flumen_engine::catch_up::backfill"),
    ("flumen_engine::shard::backfill::compacted", "flumen_engine::catch_up::backfill::compacted"),
    ("flumen_engine::shard::compaction::cleaner", "flumen_engine::compaction::cleaner::scheduler"),
    ("flumen_engine::shard::future_timestamps", "flumen_engine::retention::future_timestamps"),
    ("flumen_engine::shard::retention", "flumen_engine::retention::enforcer"),
    ("flumen_node::retention::file", "flumen_log::state_file"),
    ("flumen_engine::shard::scrub", "flumen_engine::catch_up::scrubber"),
    ("flumen_engine::shard::snapshot", "flumen_engine::catch_up::snapshot"),
];

/// The names of an event's source.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// The target in release 0.1.0. For a module that did not log then, this is its path in 0.1.1.
    pub released: &'a str,
    /// The module path in release 0.1.1, or that of a newer module.
    pub previous: &'a str,
    /// The current module path.
    pub module: &'a str,
}

impl<'a> Target<'a> {
    /// The names for an event.
    pub fn of(event: &Metadata<'a>) -> Target<'a> {
        let names = Target::of_module(event.module_path().unwrap_or(event.target()));
        // A target that differs from the module path was set at the call site, and is the released one.
        if event.target() == names.module { names } else { Target { released: event.target(), ..names } }
    }

    /// The names for the events of a module that set no target.
    pub fn of_module(module: &'a str) -> Target<'a> {
        let previous = MOVED.iter().find(|row| row.1 == module).map_or(module, |row| row.0);
        Target {
            released: RELEASED.iter().find(|row| row.1 == previous).map_or(previous, |row| row.0),
            previous,
            module,
        }
    }
}

/// Whether a filter with this target prefix selected any event in release 0.1.0.
pub fn is_released(prefix: &str) -> bool {
    RELEASED.iter().any(|(released, _)| released.starts_with(prefix))
}

/// Whether a name that starts with `flumen` is a prefix of a current or released crate name.
pub(crate) fn is_crate_prefix(name: &str) -> bool {
    let is_current = |rest| CRATES.iter().any(|suffix| suffix.starts_with(rest));
    is_released(name) || name.strip_prefix("flumen").is_some_and(is_current)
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

    #[test]
    fn every_module_in_the_table_exists_and_logs() {
        let crates = crates();
        let logs = |module: &str| {
            let (name, path) = module.split_once("::").unwrap_or((module, "lib"));
            let file = crates.get(name)?.join("src").join(path.replace("::", "/"));
            let source = std::fs::read_to_string(file.with_extension("rs")).ok()?;
            Some(
                ["tracing::", "partition_event!", "log_partition!", "summarize!"]
                    .iter()
                    .any(|call| source.contains(call)),
            )
        };
        let in_place = RELEASED.iter().filter(|row| MOVED.iter().all(|moved| moved.0 != row.1));
        let stale: Vec<_> = in_place.chain(MOVED).filter(|(_, module)| logs(module) != Some(true)).collect();
        assert!(stale.is_empty(), "these modules are gone or no longer log; update their rows: {stale:#?}");
    }

    #[test]
    fn a_module_with_several_released_targets_sets_them_at_its_call_sites() {
        let crates = crates();
        for (index, (released, module)) in RELEASED.iter().enumerate() {
            if RELEASED[..index].iter().any(|(_, earlier)| earlier == module) {
                let (name, path) = module.split_once("::").unwrap();
                let file = crates[name].join("src").join(path.replace("::", "/")).with_extension("rs");
                let source = std::fs::read_to_string(file).unwrap();
                assert!(source.contains(&format!("{released:?}")), "{module} must set target: {released:?}");
            }
        }
    }
}
