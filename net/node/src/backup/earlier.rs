//! The contents of a backup before a run. The run keeps the topics that the source has deleted since, because the
//! backup may have their last copy.

use super::destination::Destination;
use super::run::REPEAT;
use flumen_engine::metadata::{Metadata, MetadataView};
use flumen_engine::offsets::Offsets;
use flumen_io::IoBackend;
use flumen_model::node::topic::TopicName;
use flumen_model::{Error, Offset, RaftGroupId, Result, TopicId};
use std::collections::BTreeMap;

/// The default is an empty backup.
#[derive(Default)]
pub(super) struct EarlierBackup {
    pub(super) view: MetadataView,
    pub(super) offsets: Offsets,
    ends: BTreeMap<RaftGroupId, Offset>,
}

impl EarlierBackup {
    pub(super) fn read<B: IoBackend>(destination: &Destination<'_, B>) -> Result<EarlierBackup> {
        let stored = |raft_group| destination.shards[0].state_machine(raft_group);
        let metadata = stored(RaftGroupId::METADATA).map(|bytes| Metadata::restore(&bytes));
        let offsets = stored(RaftGroupId::OFFSETS).map(|bytes| Offsets::restore(&bytes));
        let view = metadata.transpose()?.unwrap_or_default().view();
        let ends =
            view.partitions().map(|one| (one.raft_group, destination.end_of(one.raft_group))).collect();
        Ok(EarlierBackup { view, offsets: offsets.transpose()?.unwrap_or_default(), ends })
    }

    /// Fails with [`REPEAT`] if this run has added records to a topic that it must now keep. Its partitions would be
    /// from different times, with parts of transactions.
    pub(super) fn require_unchanged<B: IoBackend>(
        &self,
        destination: &Destination<'_, B>,
        kept: &BTreeMap<TopicId, TopicName>,
    ) -> Result<()> {
        for topic in self.view.topics().filter(|topic| kept.contains_key(&topic.id)) {
            if topic
                .partitions
                .iter()
                .any(|one| self.ends[&one.raft_group] != destination.end_of(one.raft_group))
            {
                let message = format!(
                    "topic {} was deleted while it was copied, so the backup is unchanged; run it again",
                    topic.name
                );
                return Err(Error::new(REPEAT, message));
            }
        }
        Ok(())
    }
}
