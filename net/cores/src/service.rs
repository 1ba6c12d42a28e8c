//! A shard's desk: takes what connections of any core want of its partitions. Appends are proposed in the order in
//! which they were handed in, and wait here when the journal has no room; reads wait for records without holding up
//! anybody. It decides nothing that the shard decides.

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

/// So much is proposed before others have a turn on this core: checking it takes some 100 µs.
const YIELD_EVERY_BYTES: usize = 256 * 1024;

/// The desk of one shard.
pub struct ShardService<B: IoBackend> {
    shard: Rc<Shard<B>>,
    /// Whoever asked hears through it how a fetch gets on.
    router: Weak<Router<B>>,
    appends: LocalQueue<Proposal>,
    /// Fetches that wait for records.
    fetches: RefCell<BTreeMap<FetchId, Rc<FetchWaiter>>>,
    read_ahead: ReadAhead,
    readers: RefCell<readers::Readers>,
    /// Of the controller: how far its moves are, and in which version of the metadata.
    pub(crate) progress: RefCell<Option<(u64, Progress)>>,
}

impl<B: IoBackend> ShardService<B> {
    /// The desk of a shard that follows the metadata. [`Desk::run`] must run beside it.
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

    /// Proposes appends as they come, until the desk closes. What has gathered goes to the journal together.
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

    /// Takes nothing more, and ends every wait.
    pub(crate) fn close(&self) {
        self.appends.close();
        self.read_ahead.clear();
        self.fetches.borrow().values().for_each(|fetch| fetch.complete());
    }

    /// A partition whose leader's epoch is the one that the asker knows, if it knows one (KIP-320).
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
