//! The partitions that a shard watches for [`WatchedFetches`](crate::WatchedFetches). A watch ends with
//! its first report, so a client that has stopped fetching causes no further messages.

use crate::delayed::ShardFetches;
use flumen_engine::{Partition, Watch, Watcher};
use flumen_io::IoBackend;
use flumen_io::local::LocalQueue;
use flumen_model::RaftGroupId;
use flumen_rpc::FetchId;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The watches of one client.
type ClientWatches<B> = BTreeMap<RaftGroupId, (Rc<Partition<B>>, Watch)>;

pub(crate) struct Watches<B: IoBackend> {
    by_client: RefCell<BTreeMap<FetchId, ClientWatches<B>>>,
    changes: LocalQueue<(FetchId, RaftGroupId)>,
}

struct ChangeSender(FetchId, LocalQueue<(FetchId, RaftGroupId)>);

impl Watcher for ChangeSender {
    fn on_progress(&self, key: u64) {
        let _ = self.1.try_push((self.0, RaftGroupId(key)));
    }
}

impl<B: IoBackend> Watches<B> {
    pub(crate) fn new() -> Watches<B> {
        Watches { by_client: RefCell::default(), changes: LocalQueue::unbounded() }
    }

    /// Admits a client until [`Watches::end`], which may come while its partitions are still being read.
    pub(crate) fn begin(&self, client: FetchId) {
        self.by_client.borrow_mut().entry(client).or_default();
    }

    /// Watches a partition for an admitted client. Call it before the read, or a change could go unreported.
    pub(crate) fn watch(&self, client: FetchId, partition: &Rc<Partition<B>>) {
        if let Some(watches) = self.by_client.borrow_mut().get_mut(&client) {
            watches.entry(partition.raft_group()).or_insert_with_key(|raft_group| {
                (
                    partition.clone(),
                    partition.watch(Rc::new(ChangeSender(client, self.changes.clone())), raft_group.0),
                )
            });
        }
    }

    /// Reports a watched partition to one client as if it had changed.
    pub(crate) fn report(&self, client: FetchId, raft_group: RaftGroupId) {
        let _ = self.changes.try_push((client, raft_group));
    }

    /// Ends all watches of a client.
    pub(crate) fn end(&self, client: FetchId) {
        let watches = self.by_client.borrow_mut().remove(&client).unwrap_or_default();
        watches.into_values().for_each(|(partition, watch)| partition.unwatch(watch));
    }

    pub(crate) fn close(&self) {
        self.changes.close();
    }
}

impl<B: IoBackend> ShardFetches<B> {
    /// Sends each client one report for all changes that have queued up, until the shard closes.
    pub(crate) async fn report_changes(self: Rc<Self>) {
        let Watches { by_client, changes } = &self.watches;
        while let Some((first, router)) = changes.pop().await.zip(self.router.upgrade()) {
            let mut reports = BTreeMap::<FetchId, Vec<RaftGroupId>>::new();
            for (client, raft_group) in std::iter::successors(Some(first), |_| changes.try_pop()) {
                // Only the first change of a partition finds its watch, and none after the client has left.
                if let Some((partition, watch)) =
                    by_client.borrow_mut().get_mut(&client).and_then(|all| all.remove(&raft_group))
                {
                    partition.unwatch(watch);
                    reports.entry(client).or_default().push(raft_group);
                }
            }
            reports.into_iter().for_each(|(client, partitions)| router.report_changes(client, partitions));
        }
    }
}
