//! The snapshots that define a backup's point in time.
//!
//! The offsets come first, so none points beyond the copied records. They and the partitions with transactions are
//! read while the coordinator holds back markers, so that the cut tears no transaction. Those partitions are not
//! known in advance: a cut that finds a new one is repeated.

use super::source::DeferringSource;
use flumen_engine::backup::BackupSource;
use flumen_engine::metadata::Metadata;
use flumen_engine::partition_snapshot;
use flumen_io::IoBackend;
use flumen_log::RaftGroupState;
use flumen_model::{Code, Error, Kind, RaftGroupId, Result};
use std::collections::{BTreeMap, BTreeSet};

const ATTEMPTS_MAX: usize = 8;
/// The hold ends by itself after this time, plus that for each partition. Each timeout doubles the total.
const HOLD_MS: u64 = 1000;
const HOLD_MS_PER_PARTITION: u64 = 1;

/// The snapshots of all Raft groups.
pub(super) struct Cut {
    pub(super) offsets: RaftGroupState,
    pub(super) metadata: RaftGroupState,
    pub(super) machine: Metadata,
    pub(super) partitions: BTreeMap<RaftGroupId, Result<RaftGroupState>>,
}

impl Cut {
    pub(super) async fn take<B: IoBackend>(
        source: &mut DeferringSource<'_, B, impl BackupSource>,
    ) -> Result<Cut> {
        let (mut transactional, mut timeouts) = (BTreeSet::new(), 0);
        for _ in 0..ATTEMPTS_MAX {
            let hold_ms = (HOLD_MS + HOLD_MS_PER_PARTITION * transactional.len() as u64) << timeouts;
            let hold =
                if transactional.is_empty() { None } else { Some(source.hold_markers(hold_ms).await?) };
            let mut cut = Cut::begin(source).await?;
            cut.add(source, |raft_group| transactional.contains(raft_group)).await?;
            if let Some(token) = hold
                && !source.release_markers(token).await?
            {
                transactional.retain(|raft_group| cut.partitions.get(raft_group).is_some_and(Result::is_ok));
                timeouts += 1;
                continue;
            }
            cut.add(source, |raft_group| !transactional.contains(raft_group)).await?;
            let (view, known) = (cut.machine.view(), transactional.len());
            let mut topics = BTreeSet::new();
            for snapshot in cut
                .partitions
                .iter()
                .filter(|(id, _)| !transactional.contains(id))
                .flat_map(|(_, snapshot)| snapshot)
            {
                topics.extend(
                    partition_snapshot::split(&snapshot.machine)?.transactions.map(|_| snapshot.topic),
                );
            }
            // The other partitions of such a topic are likely to be next.
            for topic in topics.into_iter().filter_map(|topic| view.topic_by_id(topic)) {
                let available =
                    topic.partitions.iter().map(|one| one.raft_group).filter(|id| cut.partitions[id].is_ok());
                for raft_group in available {
                    if transactional.insert(raft_group) && topic.settings.is_compacted() {
                        source.defer_compaction(raft_group).await;
                    }
                }
            }
            if transactional.len() == known {
                return Ok(cut);
            }
        }
        Err(Error::new(
            Code::NotReady,
            "failed to take snapshots that agree on transactions; check the cluster's health, and run the backup again",
        ))
    }

    async fn begin(source: &mut impl BackupSource) -> Result<Cut> {
        let offsets = snapshot(source, RaftGroupId::OFFSETS).await?;
        let metadata = snapshot(source, RaftGroupId::METADATA).await?;
        Ok(Cut {
            offsets,
            machine: Metadata::restore(&metadata.machine)?,
            metadata,
            partitions: BTreeMap::new(),
        })
    }

    async fn add(
        &mut self,
        source: &mut impl BackupSource,
        is_due: impl Fn(&RaftGroupId) -> bool,
    ) -> Result<()> {
        for raft_group in
            self.machine.view().partitions().map(|partition| partition.raft_group).filter(is_due)
        {
            match snapshot(source, raft_group).await {
                // If no node is reachable, the other partitions would fail too.
                Err(error) if error.kind() == Kind::Closed => return Err(error),
                snapshot => self.partitions.insert(raft_group, snapshot),
            };
        }
        Ok(())
    }
}

async fn snapshot(source: &mut impl BackupSource, raft_group: RaftGroupId) -> Result<RaftGroupState> {
    RaftGroupState::decode(source.snapshot(raft_group).await?, raft_group)
}
