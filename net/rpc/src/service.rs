//! `ShardService`: handles requests from any core for the partitions of one shard. Appends are proposed in
//! arrival order and queue here while the journal is full. Long-polling fetches do not block other requests.
//! The service never duplicates a decision of the shard.

mod admin_operations;
mod append;
mod dead_letters;
mod defaults;
mod fetch;
mod partition_requests;
mod queue;
mod read_ahead;
pub(crate) mod readers;
mod sequence_gaps;
mod share;

pub use fetch::REFUSED_WAIT;

use crate::fetch::FetchId;
use crate::router::{Router, shutting_down};
use append::Proposal;
use fetch::FetchWaiter;
use flumen_engine::{Partition, Shard};
use flumen_io::IoBackend;
use flumen_io::local::LocalQueue;
use flumen_model::cluster::Progress;
use flumen_model::{Code, Error, RaftGroupId, Result};
use read_ahead::ReadAhead;
use sequence_gaps::SequenceGaps;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

/// The service yields the core after proposing this many bytes. Validating them takes about 100 µs.
const YIELD_EVERY_BYTES: usize = 256 * 1024;

/// The request handler of one shard.
pub struct ShardService<B: IoBackend> {
    shard: Rc<Shard<B>>,
    /// Reports the progress of a fetch to the core that sent it.
    router: Weak<Router<B>>,
    appends: LocalQueue<Proposal>,
    /// Long-polling fetches and acquire requests.
    fetches: RefCell<BTreeMap<FetchId, Rc<FetchWaiter>>>,
    read_ahead: ReadAhead,
    readers: RefCell<readers::Readers>,
    /// On the controller: the progress of reassignments, and the metadata version that it refers to.
    pub(crate) progress: RefCell<Option<(u64, Progress)>>,
}

impl<B: IoBackend> ShardService<B> {
    /// The service of a shard that follows the metadata. The caller must spawn [`ShardService::run`].
    pub(crate) fn new(shard: Rc<Shard<B>>, router: Weak<Router<B>>) -> Rc<ShardService<B>> {
        Rc::new(ShardService {
            shard,
            router,
            appends: LocalQueue::unbounded(),
            fetches: RefCell::default(),
            read_ahead: ReadAhead::default(),
            readers: RefCell::default(),
            progress: RefCell::default(),
        })
    }

    /// The shard.
    pub fn shard(&self) -> &Rc<Shard<B>> {
        &self.shard
    }

    pub(crate) fn router(&self) -> Result<Rc<Router<B>>> {
        self.router.upgrade().ok_or_else(shutting_down)
    }

    /// Proposes appends in arrival order until the service closes. Appends that have queued up share a
    /// journal write.
    pub(crate) async fn run(self: Rc<Self>) {
        let mut sequence_gaps = SequenceGaps::default();
        while let Some(first) = self.appends.pop().await {
            self.shard.detect_pause();
            let (mut next, mut bytes) = (Some(first), 0);
            while let Some(append) = next {
                bytes += append.bytes();
                self.shard.wait_to_produce(append.raft_group(), append.bytes()).await;
                append.propose(&self.shard, &mut sequence_gaps);
                next = if bytes < YIELD_EVERY_BYTES { self.appends.try_pop() } else { None };
            }
            self.shard.flush();
            if bytes >= YIELD_EVERY_BYTES {
                self.shard.backend().yield_now().await;
            }
        }
    }

    /// Rejects further appends and completes all waiting fetches.
    pub(crate) fn close(&self) {
        self.appends.close();
        self.read_ahead.clear();
        self.fetches.borrow().values().for_each(|fetch| fetch.complete());
    }

    /// Looks up a partition and checks the client's leader epoch, if it sent one (KIP-320).
    fn partition(&self, raft_group: RaftGroupId, leader_epoch: Option<u32>) -> Result<Rc<Partition<B>>> {
        self.shard.detect_pause();
        let partition = self.shard.partition(raft_group)?;
        let ours = partition.leader_epoch().0;
        match leader_epoch {
            Some(known) if known < ours => Err(Error::new(
                Code::FencedEpoch,
                format!(
                    "the leader of group {raft_group} has epoch {ours}, not {known}: refresh the metadata"
                ),
            )),
            Some(known) if known > ours => Err(Error::new(
                Code::UnknownEpoch,
                format!(
                    "the leader of group {raft_group} has no epoch {known} yet: try again after a moment"
                ),
            )),
            _ => Ok(partition),
        }
    }
}
