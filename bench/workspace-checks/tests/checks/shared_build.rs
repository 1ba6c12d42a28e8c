//! A check that `cargo test --workspace` reuses the build of `cargo run`. Cargo compiles a package and all of
//! its dependents again if the tests enable one more of its features.
#![allow(clippy::disallowed_methods, reason = "the check runs Cargo")]

use crate::assert_no_findings;
use flumen_workspace_checks::tree;
use std::collections::BTreeSet;
use std::process::Command;

/// Each package of a build with its features. A package has two lines if procedural macros or build scripts
/// use other features of it than the programs.
fn packages_with_features(selection: &[&str]) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo
        .args(["tree", "--offline", "--color", "never", "--prefix", "none", "--format", "{p} [{f}]"])
        .args(selection);
    let output = cargo.current_dir(tree::root()).output().expect("Cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn the_tests_enable_no_further_feature_of_the_binarys_packages() {
    let binary = packages_with_features(&["--edges", "normal,build"]);
    let tests = packages_with_features(&["--workspace", "--edges", "normal,build,dev"]);
    assert!(binary.len() > 100, "the packages were found");

    let finding = |in_binary: &String| {
        let (package, _) = in_binary.rsplit_once(" [").expect("the format has the features");
        let in_tests: Vec<_> = tests.iter().filter(|line| line.starts_with(package)).collect();
        format!("the binary has {in_binary}, and the tests have {in_tests:?}")
    };
    assert_no_findings(
        "the tests would compile these packages again; enable their features in net/flumen/Cargo.toml",
        binary.difference(&tests).map(finding).collect(),
    );
}
