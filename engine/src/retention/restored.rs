//! The hold on the records that a node has restored from a backup, which may be their last copy. It is among
//! the live settings in the metadata, so it survives restarts and reaches the nodes that join.

use super::RetentionEnforcer;
use crate::metadata::{MetadataView, SettingsChange};
use crate::partition::Partition;
use flumen_io::IoBackend;
use flumen_model::node::live::KEEP_RESTORED_RECORDS;
use flumen_model::{Offset, RaftGroupId};
use std::collections::BTreeMap;

/// The key of the partitions' end offsets at the restore. It is no setting that an operator can change.
const ENDS_KEY: &str = "restored_ends";

/// The change that holds the records below these end offsets. It replaces the hold of an earlier restore.
pub fn restore_hold(ends: &BTreeMap<RaftGroupId, Offset>) -> SettingsChange {
    let pairs = Vec::from_iter(ends.iter().map(|(raft_group, end)| format!("{}:{}", raft_group.0, end.0)));
    let values = [(KEEP_RESTORED_RECORDS, "true".to_owned()), (ENDS_KEY, pairs.join(","))];
    let values = values.map(|(key, value)| (key.to_owned(), (!ends.is_empty()).then_some(value)));
    SettingsChange { node: None, values: values.into() }
}

/// The parsed end offsets of one version of the metadata.
#[derive(Default)]
pub(super) struct RestoredEnds {
    version: Option<u64>,
    ends: BTreeMap<RaftGroupId, Offset>,
}

impl RestoredEnds {
    fn get(&mut self, view: &MetadataView, raft_group: RaftGroupId) -> Option<Offset> {
        if self.version.replace(view.version()) != Some(view.version()) {
            let parse = |pair: &str| {
                let (raft_group, end) = pair.split_once(':')?;
                Some((RaftGroupId(raft_group.parse().ok()?), Offset(end.parse().ok()?)))
            };
            let text = view.settings().get(None, ENDS_KEY).unwrap_or_default();
            self.ends = text.split(',').filter_map(parse).collect();
        }
        self.ends.get(&raft_group).copied()
    }
}

impl<B: IoBackend> RetentionEnforcer<B> {
    /// Whether a partition has restored records whose deletion the operator has not allowed.
    pub fn has_restored_records(&self, partition: &Partition<B>) -> bool {
        let end = || self.restored.borrow_mut().get(&self.shard.view(), partition.raft_group());
        self.shard.time.policy.borrow().is_restoring
            || (self.shard.live().stored.keep_restored_records
                && end().is_some_and(|end| partition.log_start() < end))
    }
}
