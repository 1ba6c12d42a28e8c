//! ISR propagation. Only a partition's leader knows which replicas are in sync, but every node answers
//! Kafka's Metadata requests. So each node scans the partitions that it leads, long-polls the other nodes for
//! their results, and sends the union to its cores. Only out-of-sync replicas are listed: a healthy cluster
//! exchanges nothing.

use crate::router::{CONTROLLER, Router};
use flumen_engine::Shard;
use flumen_io::IoBackend;
use flumen_io::local::{Notify, timeout};
use flumen_model::{NodeId, RaftGroupId, ShardId};
use rkyv::{Archive, Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

const SCAN_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a failed request: the node is offline, or runs a release without this request.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A long poll is answered after this time even without a change.
const POLL_TIMEOUT: Duration = Duration::from_secs(20);

/// Replicas, by Raft group and node.
pub(crate) type Replicas = BTreeSet<(RaftGroupId, NodeId)>;

/// A request for the replicas that leaders consider out of sync.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub enum OutOfSync {
    /// Scan the partitions that this shard leads.
    Shard,
    /// Wait until the report for the whole node differs from this version. For shard 0.
    Node(u64),
}

/// The response to [`OutOfSync`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default)]
pub struct OutOfSyncReport {
    /// The version of a node's report, from 1; 0 for a shard's.
    pub version: u64,
    /// The replicas, by Raft group and node.
    pub replicas: Vec<(RaftGroupId, NodeId)>,
}

/// The latest report of every node, this one included. Used on the first core only.
#[derive(Default)]
pub(crate) struct IsrReports {
    by_node: RefCell<BTreeMap<NodeId, Replicas>>,
    own_changes: Cell<u64>,
    own_changed: Notify,
}

impl IsrReports {
    fn own_version(&self) -> u64 {
        self.own_changes.get() + 1
    }

    fn of(&self, node: NodeId) -> Replicas {
        self.by_node.borrow().get(&node).cloned().unwrap_or_default()
    }
}

/// A replica leaves or rejoins the ISR when two successive scans agree, so an election or a new topic does
/// not make it flap.
fn debounce(reported: &Replicas, previous: &Replicas, current: &Replicas) -> Replicas {
    let unconfirmed = previous.symmetric_difference(current).filter(|replica| reported.contains(replica));
    previous.intersection(current).chain(unconfirmed).copied().collect()
}

impl<B: IoBackend> Router<B> {
    /// Keeps the ISR of all cores current until the node stops. `shard` is shard 0.
    pub(crate) async fn track_isr(self: Rc<Self>, shard: Rc<Shard<B>>) {
        let me = shard.node();
        let mut polled = BTreeSet::new();
        let mut previous = Replicas::new();
        while !self.is_closed() {
            let view = shard.view();
            for node in view.nodes().iter().filter(|node| node.id != me && polled.insert(node.id)) {
                drop(self.backend().spawn(self.clone().poll_isr(node.id, shard.clone())));
            }
            let mut current = Replicas::new();
            for id in (0..view.node(me).map_or(0, |node| node.shards)).map(ShardId) {
                current.extend(self.call(id, OutOfSync::Shard).await.unwrap_or_default().replicas);
            }
            if self.store_isr_report(me, debounce(&self.isr.of(me), &previous, &current)) {
                self.isr.own_changes.set(self.isr.own_changes.get() + 1);
                self.isr.own_changed.notify_all();
            }
            previous = current;
            self.backend().sleep(SCAN_INTERVAL).await;
        }
    }

    async fn poll_isr(self: Rc<Self>, node: NodeId, shard: Rc<Shard<B>>) {
        let mut version = 0;
        while !self.is_closed() && shard.view().node(node).is_some() {
            // The report of an unreachable node is dropped: its partitions get other leaders, which report
            // again.
            let report = self.call_node(node, CONTROLLER, OutOfSync::Node(version)).await.unwrap_or_default();
            version = report.version;
            self.store_isr_report(node, report.replicas.into_iter().collect());
            if version == 0 {
                self.backend().sleep(RETRY_DELAY).await;
            }
        }
        self.store_isr_report(node, Replicas::new());
    }

    /// Replaces a node's report, and returns whether it changed.
    fn store_isr_report(&self, node: NodeId, replicas: Replicas) -> bool {
        let mut by_node = self.isr.by_node.borrow_mut();
        let stored = by_node.entry(node).or_default();
        if *stored == replicas {
            return false;
        }
        *stored = replicas;
        self.publish_out_of_sync(by_node.values().flatten().copied().collect());
        true
    }

    /// Responds to another node's long poll, [`OutOfSync::Node`] with the version `known`.
    pub async fn wait_for_isr_report(&self, known: u64) -> OutOfSyncReport {
        if self.isr.own_version() == known {
            let _ = timeout(self.backend(), POLL_TIMEOUT, self.isr.own_changed.notified()).await;
        }
        let replicas = self.isr.of(self.node()).into_iter().collect();
        OutOfSyncReport { version: self.isr.own_version(), replicas }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_leaves_and_rejoins_the_isr_only_when_two_scans_agree() {
        let mut reported = Replicas::new();
        let mut previous = Replicas::new();
        let seen = [true, false, true, true, false, true, false, false].map(|is_out| {
            let current = Replicas::from_iter(is_out.then_some((RaftGroupId(17), NodeId(2))));
            reported = debounce(&reported, &previous, &current);
            previous = current;
            !reported.is_empty()
        });
        assert_eq!(seen, [false, false, false, true, true, true, true, false]);
    }
}
