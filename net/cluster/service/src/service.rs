//! `ShardService`: handles requests from any core for the partitions of one shard. Appends are proposed in
//! arrival order and queue here while the journal is full. Long-polling fetches do not block other requests.
//! The service never duplicates a decision of the shard.

use crate::appender::Appender;
use crate::fetch_waiter::FetchWaiter;
use crate::read_ahead::ReadAhead;
use crate::transaction_coordinator::TransactionCoordinator;
use crate::waiting_members::WaitingMembers;
use crate::watches::Watches;
use flumen_controller::ControllerService;
use flumen_engine::{Partition, Shard};
use flumen_io::IoBackend;
use flumen_mirror::MirrorService;
use flumen_model::{Code, RaftGroupId, Result};
use flumen_rpc::{FetchId, Router, shutting_down};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

/// The request handler of one shard.
pub struct ShardService<B: IoBackend> {
    pub(crate) shard: Rc<Shard<B>>,
    /// For fetch progress reports and calls to other shards. Weak, because the router owns the service.
    pub(crate) router: Weak<Router<B>>,
    pub(crate) appender: Rc<Appender<B>>,
    /// Long-polling fetches and acquire requests.
    pub(crate) fetches: RefCell<BTreeMap<FetchId, Rc<FetchWaiter>>>,
    pub(crate) spare_waiter: Cell<Option<Rc<FetchWaiter>>>,
    pub(crate) waiting_members: WaitingMembers,
    pub(crate) watches: Watches<B>,
    pub(crate) read_ahead: ReadAhead<B>,
    /// Handles the requests for the controller; shard 0 only.
    pub(crate) controller: Option<Rc<ControllerService<B>>>,
    /// Shard 0 only.
    pub(crate) transactions: Option<Rc<TransactionCoordinator<B>>>,
    pub(crate) mirrors: Option<Rc<MirrorService<B>>>,
}

impl<B: IoBackend> ShardService<B> {
    /// Creates the service of a shard that follows the metadata, and spawns its tasks. Pass it to
    /// [`Router::open`] to receive requests.
    pub fn start(
        shard: Rc<Shard<B>>,
        router: &Rc<Router<B>>,
        controller: Option<Rc<ControllerService<B>>>,
        mirrors: Option<Rc<MirrorService<B>>>,
    ) -> Rc<ShardService<B>> {
        let service = Rc::new(ShardService {
            transactions: TransactionCoordinator::start(&shard, router),
            appender: Appender::start(&shard),
            read_ahead: ReadAhead::new(&shard),
            shard,
            router: Rc::downgrade(router),
            fetches: RefCell::default(),
            spare_waiter: Cell::new(None),
            waiting_members: WaitingMembers::default(),
            watches: Watches::new(),
            controller,
            mirrors,
        });
        drop(router.backend().spawn(service.clone().report_changes()));
        drop(router.backend().spawn(service.clone().run_dead_letter_writer()));
        drop(router.backend().spawn(service.clone().keep_inherited_locks()));
        drop(router.backend().spawn(service.clone().abort_orphans()));
        service
    }

    pub(crate) fn router(&self) -> Result<Rc<Router<B>>> {
        self.router.upgrade().ok_or_else(shutting_down)
    }

    /// Looks up a partition and checks the client's leader epoch, if it sent one (KIP-320).
    pub(crate) fn partition(
        &self,
        raft_group: RaftGroupId,
        leader_epoch: Option<u32>,
    ) -> Result<Rc<Partition<B>>> {
        self.shard.detect_pause();
        let partition = self.shard.partition(raft_group)?;
        let current = partition.leader_epoch().0;
        match leader_epoch {
            Some(known) if known < current => Err(partition.name().error(
                Code::FencedEpoch,
                &format!(
                    "leader epoch {known} is stale, the current one is {current}; refresh metadata and retry"
                ),
            )),
            Some(known) if known > current => Err(partition.name().error(
                Code::UnknownEpoch,
                &format!("this replica has not reached leader epoch {known} yet; retry in a moment"),
            )),
            _ => Ok(partition),
        }
    }
}
