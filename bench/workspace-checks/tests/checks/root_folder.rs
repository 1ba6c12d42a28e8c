//! Checks of the root folder's entries, and that no file names a path on a developer's machine.

use crate::assert_no_findings;
use crate::skip::skip;
use flumen_workspace_checks::tree;

const ROOT_ENTRIES: [&str; 11] = [
    "Cargo.lock",
    "Cargo.toml",
    "LICENSE",
    "README.md",
    "bench",
    "docs",
    "engine",
    "net",
    "replication",
    "systemd",
    "tuning",
];

#[test]
fn the_root_folder_has_only_the_listed_entries_and_dot_files() {
    let tracked = match tree::tracked_top_level(&tree::root()) {
        Ok(tracked) => tracked,
        Err(cause) => return skip(&cause),
    };
    let fits = |name: &String| name.starts_with('.') || ROOT_ENTRIES.contains(&name.as_str());
    assert_no_findings(
        "unexpected entry in the root folder",
        tracked.into_iter().filter(|name| !fits(name)).collect(),
    );
}

#[test]
fn a_folder_without_tracked_files_is_not_reported_as_clean() {
    assert!(tree::tracked_top_level(env!("CARGO_TARGET_TMPDIR").as_ref()).is_err());
}

#[test]
fn no_file_names_a_path_on_a_developers_machine() {
    let homes = ["work", "root", "home"].map(|folder| format!("/{folder}/"));
    let texts = [".rs", ".toml", ".md", ".service", ".conf", ".lock", ".yml", "run", "LICENSE"];
    let finding = |source: tree::Source| {
        let lines: Vec<_> =
            source.text.lines().enumerate().map(|(at, line)| (at + 1, line.to_string())).collect();
        let path = source.path;
        lines
            .into_iter()
            .filter(|(_, line)| homes.iter().any(|home| line.contains(home)))
            .map(move |(at, line)| format!("{path}:{at}: {}", line.trim()))
    };
    assert_no_findings(
        "a machine-specific path",
        tree::files(&tree::root(), &texts).into_iter().flat_map(finding).collect(),
    );
}
