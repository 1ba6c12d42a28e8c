//! Checks of the size and the reach of types. A limit per file does not show a type that grows across files.

use crate::{assert_no_findings, rust};
use flumen_workspace_checks::rust_text::{without_tests, words};
use std::collections::BTreeMap;

const METHODS_MAX: usize = 100;
/// The larger types, with their own limits. Never raise one.
const LARGE_TYPES: [(&str, usize); 3] =
    [("engine Shard", 180), ("engine/log ShardLog", 115), ("engine Partition", 110)];
/// The sources of the background jobs.
const JOBS: [&str; 7] =
    ["backup/holds", "catch_up", "compaction", "mirroring", "retention", "share_partitions", "tiering"];

/// The type of a line that opens an inherent `impl` block.
fn implemented_type(line: &str) -> Option<&str> {
    let mut depth = 0;
    let mut outside_generics =
        line.strip_prefix("impl").filter(|rest| !rest.contains(" for "))?.split(|char| {
            depth += i32::from(char == '<') - i32::from(char == '>');
            depth > 0 || !char::is_alphanumeric(char)
        });
    outside_generics.find(|word| !word.is_empty())
}

#[test]
fn types_stay_small() {
    let mut counts = BTreeMap::<String, usize>::new();
    for (source, parts) in rust().into_iter().filter(|(source, _)| !source.is_test()) {
        let code = without_tests(&parts.code);
        let mut current = None;
        for line in code.lines() {
            current = implemented_type(line).or(current).filter(|_| line != "}");
            if let Some((name, (folder, _))) = current.zip(source.path.split_once("/src/"))
                && line.contains(" fn ")
            {
                *counts.entry(format!("{folder} {name}")).or_default() += 1;
            }
        }
    }
    let limits = BTreeMap::from(LARGE_TYPES);
    assert!(
        limits.keys().all(|name| counts[*name] > METHODS_MAX),
        "remove the type that has shrunk from LARGE_TYPES"
    );
    counts.retain(|name, count| *count > limits.get(name.as_str()).copied().unwrap_or(METHODS_MAX));
    assert_no_findings(
        "give a new job a type of its own",
        counts.iter().map(|(name, count)| format!("{name} has {count} methods")).collect(),
    );
}

#[test]
fn background_jobs_see_the_shard_only_through_its_handle() {
    let is_job = |path: &str| JOBS.iter().any(|job| path.starts_with(&format!("engine/src/{job}")));
    let found = rust().into_iter().filter(|(source, parts)| {
        is_job(&source.path) && words(&parts.code).any(|(_, word)| word == "Shard")
    });
    assert_no_findings("use ShardHandle", found.map(|(source, _)| source.path).collect());
}
