//! The check of the reach of types.

use crate::{assert_no_findings, rust};
use flumen_workspace_checks::rust_text::words;

/// The sources of the background jobs.
const JOBS: [&str; 7] =
    ["backup/holds", "catch_up", "compaction", "mirroring", "retention", "share_partitions", "tiering"];

#[test]
fn background_jobs_see_the_shard_only_through_its_handle() {
    let is_job = |path: &str| JOBS.iter().any(|job| path.starts_with(&format!("engine/src/{job}")));
    let found = rust().into_iter().filter(|(source, parts)| {
        is_job(&source.path) && words(&parts.code).any(|(_, word)| word == "Shard")
    });
    assert_no_findings("use ShardHandle", found.map(|(source, _)| source.path).collect());
}
