//! A partition as a Raft replica: how commits and leader changes affect it and its waiting appends.

use super::watchers::Change;
use super::{Partition, PartitionCommand, PartitionState};
use crate::PartitionName;
use crate::raft_replica::{RaftReplica, Role, is_sole_replica};
use crate::recent::RecentEntries;
use bytes::Bytes;
use flumen_io::{IoBackend, Mono};
use flumen_log::RaftGroupLog;
use flumen_model::batch::BatchView;
use flumen_model::node::limits::{Limits, REASSIGNMENT_REPLICAS_MAX};
use flumen_model::{Code, NodeId, Result, ShardId};
use flumen_replication::{Driver, Entry, EntryKind, Index, ReplicaId, Term};
use smallvec::SmallVec;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

impl<B: IoBackend> Partition<B> {
    /// What a committed entry means to the watchers. A marker makes earlier records visible.
    fn change_by(&self, entry: &Entry) -> Change {
        let is_marker =
            || self.has_transactions() && BatchView::parse(&entry.data).is_ok_and(|batch| batch.is_control());
        if entry.kind == EntryKind::Batch && !is_marker() {
            Change::Appended(entry.data.len())
        } else {
            Change::Other
        }
    }

    /// `min.insync.replicas`, capped as in Kafka at the assigned replicas, whether they vote or not and are
    /// online or not.
    pub(super) fn min_insync(&self) -> usize {
        let configured = self.settings.borrow().replicas_min();
        let replicas = self.replicas.borrow();
        match configured <= 1 || replicas.is_empty() {
            true => configured,
            false => configured.min(self.nodes_among(replicas.iter().map(|replica| replica.id))),
        }
    }

    /// Whether `min.insync.replicas` requires more disks than a commit guarantees. With an even number of
    /// voters, two may share a disk.
    pub(super) fn wants_more_than_majority(&self) -> bool {
        self.min_insync() > self.log.state().start.conf.voters.len().div_ceil(2)
    }

    /// The number of distinct nodes among the replicas. A replica that moves between two cores appears twice
    /// on its node.
    pub(super) fn nodes_among(&self, ids: impl Iterator<Item = ReplicaId>) -> usize {
        let mut nodes = SmallVec::<_, REASSIGNMENT_REPLICAS_MAX>::new();
        for node in ids.map(|id| self.location_of(id).map(|(node, _)| node)) {
            if node.is_none() || !nodes.contains(&node) {
                nodes.push(node);
            }
        }
        nodes.len()
    }

    /// Rejects an append while fewer than `min.insync.replicas` replicas are in sync.
    pub(super) fn check_min_insync(&self, driver: &Driver, replicas_min: usize) -> Result<()> {
        // The leader itself is enough.
        if replicas_min <= 1 {
            return Ok(());
        }
        let in_sync = self.nodes_among(driver.members().in_sync());
        if in_sync < replicas_min {
            let message = format!(
                "min.insync.replicas is {replicas_min} but the ISR has {in_sync}; start the other \
                 replicas, check whether their disks are full, or lower min.insync.replicas"
            );
            return Err(self.error(Code::NotEnoughReplicas, &message));
        }
        Ok(())
    }

    /// Completes the appends that wait for `min.insync.replicas`, once enough replicas have them or the ISR
    /// has become too small.
    pub(super) fn release_held(&self) {
        self.waiters.release(|index| {
            let driver = self.driver.borrow();
            let wanted = self.min_insync();
            let driver = driver.as_ref()?;
            if self.nodes_among(driver.members().holding(index)) >= wanted {
                return Some(Ok(()));
            }
            let message = "the batch is stored on fewer replicas than min.insync.replicas; start the other \
                 replicas and retry";
            (self.nodes_among(driver.members().in_sync()) < wanted)
                .then(|| Err(self.error(Code::Timeout, message)))
        });
    }
}

impl<B: IoBackend> RaftReplica<B> for Partition<B> {
    fn name(&self) -> PartitionName {
        Partition::name(self)
    }

    fn log(&self) -> &Rc<RaftGroupLog<B>> {
        &self.log
    }

    fn driver(&self) -> &RefCell<Option<Driver>> {
        &self.driver
    }

    fn dirty(&self) -> &Cell<bool> {
        &self.dirty
    }

    fn quiesced(&self) -> &Cell<bool> {
        &self.quiesced
    }

    fn announced(&self) -> &Cell<(ReplicaId, Term)> {
        &self.announced
    }

    fn awaits_compaction(&self) -> bool {
        // A leader stays: its consumers may have read a value whose tombstone only this replica still has.
        self.is_behind_horizon.get() && self.role.get() == Role::Follower
    }

    fn sends_receipts(&self) -> bool {
        self.settings.borrow().is_replicated_memory()
    }

    /// Workers need the effect of their acknowledgements. Other partitions use early acks, which spare the
    /// cache a copy.
    fn applies_early(&self) -> bool {
        self.shares.has_workers()
    }

    fn appending(&self, entries: &[Entry]) {
        self.track_producers(entries);
    }

    fn persisted(&self, index: Index, now: Mono) {
        self.waiters.persisted(index, now);
    }

    fn committed(&self, entry: &Entry, command: Option<&PartitionCommand>) -> Result<()> {
        self.apply(entry, command)?;
        self.watchers.record(self.change_by(entry));
        if entry.kind == EntryKind::Batch {
            self.stalled.set(false);
            self.load.add(entry.data.len());
            self.in_flight_bytes.set(self.in_flight_bytes.get().saturating_sub(entry.data.len()));
        } else if is_sole_replica(&self.log) {
            self.recent.borrow_mut().skip(entry);
        } else {
            let mut recent = self.recent.borrow_mut();
            // A follower that needs older commands also needs batches that have left the cache.
            recent.evict_to(Index(self.log.segments().map_or(0, |segments| segments.cached_after())));
            recent.push(entry);
        }
        self.waiters.committed(entry, || self.wants_more_than_majority(), || self.lost_leadership());
        Ok(())
    }

    fn update_role(&self, role: Role, has_committed: bool) {
        let before = self.role.replace(role);
        // A proposal of an older term may be truncated, or commit without this replica learning of it.
        if before.term() != role.term() {
            self.stalled.set(false);
            self.in_flight_bytes.set(0);
            self.shares.drop_acquisitions();
            self.transactions.borrow_mut().drop_leader_state();
            self.waiters.fail_all(&self.lost_leadership());
        }
        // A leader that starts serving continues after the entries of previous leaders. From then on
        // `next_offset` runs ahead of the log.
        if before != role || role == Role::Follower {
            self.next_offset.set(self.log.high_watermark());
        }
        if before != role {
            self.wake_watchers();
        } else if has_committed {
            self.notify_watchers();
        }
        self.release_held();
        self.ack_replicated_memory();
        self.assert_invariants();
    }

    fn entries(&self, range: (Index, Index), bytes_max: usize) -> Vec<Entry> {
        let batches = self.log.segments().map_or_else(Vec::new, |of| of.cached_from(range.0.0, bytes_max));
        let batches = batches.into_iter().map(|batch| Entry {
            index: Index(batch.index),
            term: Term(batch.term),
            kind: EntryKind::Batch,
            data: batch.bytes,
        });
        self.recent.borrow().range(range, bytes_max, batches)
    }

    fn cached_after(&self) -> Index {
        let cached = self.log.segments().map_or(0, |segments| segments.cached_after());
        self.recent.borrow().after().max(Index(cached))
    }

    fn machine_snapshot(&self) -> Bytes {
        self.encode_state()
    }

    fn prepare(&self, machine: &Bytes, limits: &Limits) -> Result<()> {
        *self.prepared.borrow_mut() =
            Some(Box::new(PartitionState::restore(machine, limits.producers_per_partition_max)?));
        Ok(())
    }

    fn install_prepared(&self) {
        let prepared = self.prepared.take().expect("the snapshot was decoded before it was installed");
        *self.producers.borrow_mut() = prepared.producers;
        self.shares.install_prepared(prepared.shares);
        *self.orders.borrow_mut() = prepared.orders;
        *self.transactions.borrow_mut() = prepared.transactions;
        *self.mirror.committed.borrow_mut() = prepared.mirrored;
        *self.tiered.borrow_mut() = prepared.tiered;
        let start = self.log.state().start.index;
        self.producers_index.set(start);
        self.follower_reads.snapshots.update(|count| count.wrapping_add(1));
        self.proposed.take();
        *self.recent.borrow_mut() = RecentEntries::new(start, Vec::new());
    }

    fn location_of(&self, replica: ReplicaId) -> Option<(NodeId, ShardId)> {
        let replicas = self.replicas.borrow();
        let found = replicas.iter().find(|known| known.id == replica)?;
        Some((found.node, found.shard))
    }
}
