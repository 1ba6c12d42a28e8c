//! Checks that the manual describes only the current release. The upgrade notes have the history.

use crate::assert_no_findings;
use flumen_workspace_checks::tree;

/// The upgrade notes, and the benchmark results, which say what was measured.
const EXEMPT: [&str; 3] =
    ["docs/reference/upgrading.md", "docs/performance.md", "docs/development/benchmarks.md"];

/// Ways to name an earlier release without its number. The pages for developers may use them, because they
/// describe the tests of upgrades.
const PHRASES: [&str; 4] = ["earlier release", "earlier version", "older release", "former release"];

/// The parts of a version such as `0.1.4`. The `x` of `0.1.x` counts as 0.
fn version(word: &str) -> Option<[u32; 3]> {
    let parts = word.split('.').map(|part| if part == "x" { Some(0) } else { part.parse().ok() });
    parts.collect::<Option<Vec<u32>>>()?.try_into().ok()
}

/// The versions in a line that precede `current`.
fn earlier_versions<'a>(line: &'a str, current: &str) -> Vec<&'a str> {
    let current = version(current).expect("the workspace's version has three numbers");
    line.split(|char: char| !char.is_ascii_digit() && !".x".contains(char))
        .map(|word| word.trim_matches('.'))
        .filter(|word| version(word).is_some_and(|version| version < current))
        .collect()
}

#[test]
fn the_manual_names_no_earlier_release() {
    let mut pages = tree::files(&tree::root(), &[".md"]);
    pages.retain(|page| page.path == "README.md" || page.path.starts_with("docs/"));
    assert!(pages.len() > 30, "the manual was found");
    let mut findings = Vec::new();
    for page in pages.iter().filter(|page| !EXEMPT.contains(&page.path.as_str())) {
        for (line, text) in (1..).zip(page.text.lines()) {
            let mut names = earlier_versions(text, env!("CARGO_PKG_VERSION"));
            if !page.path.starts_with("docs/development/") {
                names.extend(PHRASES.into_iter().filter(|phrase| text.to_lowercase().contains(phrase)));
            }
            findings.extend(names.iter().map(|name| format!("{}:{line}: \"{name}\"", page.path)));
        }
    }
    assert_no_findings("describe the current release, or move this to the upgrade notes", findings);
}

#[test]
fn earlier_versions_are_told_from_addresses_and_later_versions() {
    assert_eq!(
        earlier_versions("Since v0.1.4, unlike `0.1.x` or 0.1.10.", "0.2.0"),
        ["0.1.4", "0.1.x", "0.1.10"]
    );
    assert_eq!(earlier_versions("0.2.0 on 0.0.0.0:9092 or 127.0.1.1, Kafka 4.3.1, 0.1 s", "0.2.0"), [""; 0]);
}
