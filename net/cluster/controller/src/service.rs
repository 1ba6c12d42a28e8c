//! `ControllerService`: the state that the controller's request handlers share.

use crate::readers::Readers;
use crate::reassignment_log::ReassignmentLog;
use flumen_engine::Controller;
use flumen_engine::Shard;
use flumen_io::IoBackend;
use flumen_model::Result;
use flumen_model::cluster::ReassignmentProgress;
use flumen_rpc::{Router, shutting_down};
use std::cell::RefCell;
use std::rc::{Rc, Weak};

/// Handles the RPC requests for the controller. Shard 0 of every node has one; metadata changes succeed on
/// the node that leads the metadata Raft group.
pub struct ControllerService<B: IoBackend> {
    pub(crate) shard: Rc<Shard<B>>,
    router: Weak<Router<B>>,
    pub(crate) readers: RefCell<Readers>,
    /// The progress of reassignments, and the metadata version that it refers to. Set by the reassignment
    /// manager.
    pub(crate) progress: RefCell<Option<(u64, ReassignmentProgress)>>,
    pub(crate) reassignment_log: RefCell<ReassignmentLog>,
    /// Each requested topology change holds a clone until it is committed.
    pub(crate) uncommitted_changes: Rc<()>,
}

impl<B: IoBackend> ControllerService<B> {
    /// The controller service on `shard`, which must be shard 0.
    pub fn new(shard: Rc<Shard<B>>, router: &Rc<Router<B>>) -> Rc<ControllerService<B>> {
        Rc::new(ControllerService {
            shard,
            router: Rc::downgrade(router),
            readers: RefCell::default(),
            progress: RefCell::default(),
            reassignment_log: RefCell::default(),
            uncommitted_changes: Rc::new(()),
        })
    }

    pub(crate) fn controller(&self) -> Result<&Controller<B>> {
        self.shard.require_controller()
    }

    pub(crate) fn router(&self) -> Result<Rc<Router<B>>> {
        self.router.upgrade().ok_or_else(shutting_down)
    }
}
