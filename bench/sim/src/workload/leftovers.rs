//! Checks the node's data directory: the files of a deleted topic must disappear, even if the node was killed
//! during the deletion. It reads only file names.

use crate::oracle::{Invariant, RECOVERY_TIMEOUT};
use crate::run::DATA;
use crate::sim::Shared;
use crate::transport::{NativeClient, Response};
use flumen_io::IoBackend;
use flumen_io::mem::MemBackend;
use flumen_model::ShardId;
use flumen_wire::MetadataRequest;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Waits until no shard has files of deleted topics.
pub async fn are_deleted(backend: &MemBackend, shared: &Shared) {
    let mut rpc = NativeClient::new(backend, "sweeper");
    let request = MetadataRequest { topics: Vec::new() };
    let Response::Ok(reply) = rpc.request_with_retry(ShardId(0), &request, RECOVERY_TIMEOUT).await else {
        return;
    };
    let live: BTreeSet<String> = reply.topics.iter().map(|topic| topic.id.to_string()).collect();
    let shards = shared.lock().plan.shards;
    let until = backend.now().plus(RECOVERY_TIMEOUT);
    loop {
        let left = left_over(backend, shards, &live).await;
        if left.is_empty() {
            return shared.count("directories without leftovers", 1);
        }
        if backend.now() >= until {
            let what = format!("deleted topics still have files after {RECOVERY_TIMEOUT:?}: {left:?}");
            return shared.report(Invariant::RecoversAfterFaults, what);
        }
        backend.sleep(Duration::from_millis(500)).await;
    }
}

async fn left_over(backend: &MemBackend, shards: u16, live: &BTreeSet<String>) -> Vec<PathBuf> {
    let mut left = Vec::new();
    for shard in 0..shards {
        let dir = Path::new(DATA).join(format!("shard-{shard:02}"));
        // A shard that never stored a topic has no such directories.
        left.extend(backend.list_dir(&dir.join("trash")).await.unwrap_or_default());
        let topics = backend.list_dir(&dir.join("t")).await.unwrap_or_default();
        let is_live =
            |path: &PathBuf| path.file_name().is_some_and(|id| live.contains(&*id.to_string_lossy()));
        left.extend(topics.into_iter().filter(|path| !is_live(path)));
    }
    left
}
