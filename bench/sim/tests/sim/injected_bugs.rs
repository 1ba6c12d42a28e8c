//! A check that the patches of the injected bugs fit today's sources. `.ci/long` compiles and runs them.
#![allow(clippy::disallowed_methods, reason = "the sources are on the real disk")]

use flumen_sim::injected_bugs::patch;
use std::path::Path;

#[test]
fn every_injected_bug_applies() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let bugs = patch::all(&root.join("bench/sim/injected-bugs")).expect("the patches are readable");
    assert!(bugs.len() > 100, "the patches were found");

    let read = |path: &Path| std::fs::read_to_string(root.join(path)).ok();
    let failures: Vec<String> = bugs.iter().filter_map(|bug| bug.apply(read).err()).collect();
    assert!(failures.is_empty(), "update these patches in bench/sim/injected-bugs: {failures:#?}");
}
