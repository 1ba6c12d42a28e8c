//! The start of the hold on restored records. A marker file lasts from before a backup becomes a data directory
//! until the metadata lists those records, so that no crash in between loses the hold.

use crate::directory::{failed, list};
use flumen_engine::Shard;
use flumen_engine::metadata::Command;
use flumen_engine::retention::restore_hold;
use flumen_io::{Access, IoBackend};
use flumen_model::{Kind, Offset, RaftGroupId, Result, ShardId};
use flumen_rpc::{DescribePartitions, Router};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

const MARKER: &str = "restoring";
/// How long the partitions of one shard get to elect their leaders.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_EVERY: Duration = Duration::from_millis(20);

/// Creates the marker.
pub(crate) async fn begin<B: IoBackend>(backend: &B, data: &Path) -> Result<()> {
    let path = data.join(MARKER);
    backend.open(&path, Access::WRITE).await.map_err(|error| failed("failed to create", &path, &error))?;
    backend.sync_dir(data).await.map_err(|error| failed("failed to fsync", data, &error))
}

/// Whether the marker exists, or may exist.
pub(super) async fn is_pending<B: IoBackend>(backend: &B, data: &Path) -> bool {
    list(backend, data).await.ok().is_none_or(|names| names.iter().any(|name| name == MARKER))
}

/// Commits the hold on all records that the node has, and removes the marker.
pub(super) async fn finish<B: IoBackend>(
    shard: &Shard<B>,
    router: &Rc<Router<B>>,
    data: &Path,
) -> Result<()> {
    let backend = shard.backend();
    let mut by_shard: BTreeMap<ShardId, Vec<RaftGroupId>> = BTreeMap::new();
    for partition in shard.view().partitions() {
        by_shard.entry(partition.shard()).or_default().push(partition.raft_group);
    }
    let mut ends = BTreeMap::new();
    for (id, raft_groups) in by_shard {
        let until = backend.now().plus(ELECTION_TIMEOUT);
        let descriptions = loop {
            let all = router.call(id, DescribePartitions(raft_groups.clone())).await?;
            let mut errors = all.iter().filter_map(|one| one.as_ref().err());
            if backend.now() >= until
                || !errors.any(|error| matches!(error.kind(), Kind::Retry | Kind::NotLeader))
            {
                break all;
            }
            backend.sleep(RETRY_EVERY).await;
        };
        for (raft_group, description) in raft_groups.into_iter().zip(descriptions) {
            match description {
                Ok(one) if one.log_start >= one.log_end => None,
                Ok(one) => ends.insert(raft_group, one.log_end),
                Err(_) => ends.insert(raft_group, Offset(u64::MAX)),
            };
        }
    }
    shard.require_controller()?.commit_and_wait(&Command::Settings(restore_hold(&ends))).await?;
    let path = data.join(MARKER);
    match backend.remove_file(&path).await {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            return Err(failed("failed to remove", &path, &error));
        }
        _ => backend.sync_dir(data).await.map_err(|error| failed("failed to fsync", data, &error))?,
    }
    if !ends.is_empty() {
        tracing::warn!(
            partitions = ends.len(),
            "retention and compaction are paused in the partitions with restored records; check each topic's \
             retention, then run `flumen config set keep_restored_records=false`"
        );
    }
    Ok(())
}
