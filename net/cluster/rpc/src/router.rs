//! The router of one core. It handles a request locally if the shard is on this core; otherwise it sends the
//! request to the shard's core and waits for the response. Appends to one shard keep the order of the calls.
//! The transport to other cores and nodes is supplied by the caller.

mod validation;

use crate::handler::{PendingResponse, RequestHandler};
use crate::isr::{IsrReports, Replicas};
use crate::kinds::{AnyRequest, AnyResponse, Request};
use crate::leaders::{Leaders, UpdateSource};
use crate::relay::Relays;
use crate::remote::RemoteCalls;
use crate::request::FetchId;
use flumen_engine::metadata::MetadataView;
use flumen_engine::oneshot::{Receiver, Sender, oneshot};
use flumen_engine::{Leadership, Shard};
use flumen_io::IoBackend;
use flumen_model::{Code, Error, NodeId, RaftGroupId, Result, ShardId};
use slab::Slab;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::rc::Rc;
use validation::Validation;
pub use validation::needs_validation;

/// The shard that runs the controller and the group coordinator.
pub const CONTROLLER: ShardId = ShardId(0);

/// A message between the routers of two cores.
#[derive(Debug)]
pub enum Message {
    /// A request for a shard of the receiving core.
    Request {
        /// The call id, which the response repeats.
        id: usize,
        /// The target shard.
        shard: ShardId,
        /// The request.
        request: Box<AnyRequest>,
    },
    /// The response to a request.
    Response {
        /// The call id.
        id: usize,
        /// The result.
        response: Box<Result<AnyResponse>>,
    },
    /// Partitions that have changed since a multi-shard fetch of the receiving core read them.
    PartitionsChanged(FetchId, Vec<RaftGroupId>),
    /// Leadership updates.
    Leaderships(UpdateSource, Vec<Leadership>),
    /// All replicas of the cluster that are outside their partition's ISR.
    OutOfSync(Replicas),
    /// All nodes that are reached through another one.
    Relays(BTreeMap<NodeId, NodeId>),
}

/// The receiver of the changes that shards report to a multi-shard fetch of this core.
pub trait ChangeListener {
    /// These partitions have changed since the fetch read them.
    fn on_changes(&self, partitions: Vec<RaftGroupId>);

    /// The node is shutting down.
    fn on_close(&self);
}

/// A call that waits for a response from another core.
struct PendingCall {
    core: usize,
    sender: Sender<Result<AnyResponse>>,
}

/// Routes one core's requests to all shards.
pub struct Router<B: IoBackend> {
    backend: B,
    /// This core's number, and the number of cores.
    core: usize,
    cores: usize,
    /// Sends a message to another core; returns false if that core has stopped.
    send: Box<dyn Fn(usize, Message) -> bool>,
    handlers: RefCell<BTreeMap<ShardId, Rc<dyn RequestHandler<B>>>>,
    leaders: Leaders,
    pub(crate) isr: IsrReports,
    pending: RefCell<Slab<PendingCall>>,
    /// Calls to other nodes; unset on a standalone node.
    pub(crate) remote: OnceCell<RemoteCalls>,
    /// By the number of their fetch.
    change_listeners: RefCell<BTreeMap<u64, Rc<dyn ChangeListener>>>,
    fetches: Cell<u64>,
    validation: Validation,
    closed: Cell<bool>,
}

impl<B: IoBackend> Router<B> {
    /// The router of `core`, one of the node's `cores`. `send` sends a message to another core, in order, and
    /// returns false if that core has stopped. Pass received messages to [`Router::receive`].
    pub fn new(
        backend: B,
        core: usize,
        cores: usize,
        send: impl Fn(usize, Message) -> bool + 'static,
    ) -> Rc<Router<B>> {
        Rc::new(Router {
            backend,
            core,
            cores,
            send: Box::new(send),
            handlers: RefCell::default(),
            leaders: Leaders::default(),
            isr: IsrReports::default(),
            pending: RefCell::default(),
            remote: OnceCell::new(),
            change_listeners: RefCell::default(),
            fetches: Cell::new(0),
            validation: Validation::default(),
            closed: Cell::new(false),
        })
    }

    /// This core's number within the node.
    pub fn core(&self) -> usize {
        self.core
    }

    /// The core that owns a shard.
    pub fn core_of(&self, shard: ShardId) -> usize {
        usize::from(shard.0) % self.cores
    }

    /// This core's I/O backend.
    pub fn backend(&self) -> &B {
        &self.backend
    }

    /// Allocates the id of a new fetch.
    pub fn next_fetch_id(&self) -> FetchId {
        self.fetches.set(self.fetches.get() + 1);
        FetchId { node: self.node(), core: self.core, number: self.fetches.get() }
    }

    /// Routes the requests for a shard of this core to its handler, and starts the tasks that feed the leader
    /// cache.
    pub fn open(self: &Rc<Self>, handler: Rc<dyn RequestHandler<B>>) {
        let shard = handler.shard().clone();
        if shard.id() == CONTROLLER && !self.is_alone() {
            drop(self.backend.spawn(self.clone().track_leaderships(shard.clone())));
            drop(self.backend.spawn(self.clone().track_isr(shard.clone())));
            drop(self.backend.spawn(self.clone().find_relays(shard.clone())));
        }
        self.handlers.borrow_mut().insert(shard.id(), handler);
        drop(self.backend.spawn(self.clone().publish_shard_leaderships(shard)));
    }

    /// Publishes a local shard's leadership updates to every core until the shard stops.
    async fn publish_shard_leaderships(self: Rc<Self>, shard: Rc<Shard<B>>) {
        loop {
            let updates = shard.next_leadership_updates().await;
            if updates.is_empty() {
                return;
            }
            self.broadcast_leaderships(UpdateSource::Shard(shard.id()), &updates);
        }
    }

    pub(crate) fn broadcast_leaderships(&self, source: UpdateSource, updates: &[Leadership]) {
        for core in (0..self.cores).filter(|core| *core != self.core) {
            let _ = (self.send)(core, Message::Leaderships(source, updates.to_vec()));
        }
        self.leaders.update(self.node(), source, updates);
    }

    pub(crate) fn publish_out_of_sync(&self, replicas: Replicas) {
        for core in (0..self.cores).filter(|core| *core != self.core) {
            let _ = (self.send)(core, Message::OutOfSync(replicas.clone()));
        }
        self.leaders.set_out_of_sync(replicas);
    }

    pub(crate) fn publish_relays(&self, relays: &Relays) {
        for core in (0..self.cores).filter(|core| *core != self.core) {
            let _ = (self.send)(core, Message::Relays(relays.clone()));
        }
        self.set_relays(relays.clone());
    }

    fn set_relays(&self, relays: Relays) {
        if let Some(remote) = self.remote.get() {
            remote.relays.replace(relays);
        }
    }

    /// This core's leader cache.
    pub fn leaders(&self) -> &Leaders {
        &self.leaders
    }

    /// The leader of a Raft group. If this node has no report on it, the preferred leader, which knows more.
    pub fn leader_of(&self, view: &MetadataView, raft_group: RaftGroupId) -> Option<(NodeId, ShardId)> {
        match self.leaders.of(raft_group) {
            Some(known) => known.leader,
            None => view.first_place(raft_group).flatten(),
        }
    }

    /// A shard of this core.
    ///
    /// # Errors
    /// The shard is not open yet, or the node is shutting down.
    pub fn local_shard(&self, shard: ShardId) -> Result<Rc<Shard<B>>> {
        Ok(self.handler(shard)?.shard().clone())
    }

    /// Handles a request for a local shard in a task of its own, and passes the result to `respond`.
    pub(crate) fn handle_in_background(
        &self,
        handler: Rc<dyn RequestHandler<B>>,
        request: AnyRequest,
        respond: impl FnOnce(Result<AnyResponse>) + 'static,
    ) {
        let response = handler.handle(request);
        drop(self.backend.spawn(async move { respond(response.wait().await) }));
    }

    /// The handler of a shard of this core.
    ///
    /// # Errors
    /// As [`Router::local_shard`].
    pub fn handler(&self, shard: ShardId) -> Result<Rc<dyn RequestHandler<B>>> {
        self.handlers.borrow().get(&shard).cloned().ok_or_else(|| match self.closed.get() {
            true => shutting_down(),
            false => {
                Error::new(Code::NotReady, format!("shard {shard} is still starting; retry in a moment"))
            }
        })
    }

    /// Calls a shard of this node. For a local shard, appends are queued and fetches are registered when this
    /// returns. For a shard on another core, that happens after all earlier messages to that core have
    /// arrived.
    ///
    /// # Errors
    /// The shard's error, or [`Code::Closed`] if the node shuts down meanwhile.
    pub fn call<R: Request>(
        &self,
        shard: ShardId,
        request: R,
    ) -> impl Future<Output = Result<R::Response>> + use<R, B> {
        let core = self.core_of(shard);
        let call = match core == self.core {
            true => Call::Local(self.handler(shard).map(|handler| handler.handle(request.into()))),
            false => Call::OtherCore(self.send(core, shard, request.into())),
        };
        async move {
            match call {
                Call::Local(response) => response?.wait().await.map(R::from_any),
                Call::OtherCore(receiver) => {
                    receiver.receive().await.unwrap_or_else(|| Err(shutting_down())).map(R::from_any)
                }
            }
        }
    }

    /// Like [`Router::call`], for a request of any kind.
    pub(crate) fn call_any(&self, shard: ShardId, request: AnyRequest) -> Receiver<Result<AnyResponse>> {
        let core = self.core_of(shard);
        if core != self.core {
            return self.send(core, shard, request);
        }
        let (sender, receiver) = oneshot();
        match self.handler(shard) {
            Ok(handler) => self.handle_in_background(handler, request, |response| sender.send(response)),
            Err(error) => sender.send(Err(error)),
        }
        receiver
    }

    fn send(&self, core: usize, shard: ShardId, request: AnyRequest) -> Receiver<Result<AnyResponse>> {
        let (sender, receiver) = oneshot();
        let id = self.pending.borrow_mut().insert(PendingCall { core, sender });
        let message = Message::Request { id, shard, request: Box::new(request) };
        if self.closed.get() || !(self.send)(core, message) {
            drop(self.pending.borrow_mut().try_remove(id));
        }
        receiver
    }

    /// Allocates the id of a fetch whose changes go to `listener`, until [`Router::remove_change_listener`].
    pub fn add_change_listener(&self, listener: Rc<dyn ChangeListener>) -> FetchId {
        let fetch_id = self.next_fetch_id();
        self.change_listeners.borrow_mut().insert(fetch_id.number, listener);
        fetch_id
    }

    /// Discards further reports for a fetch.
    pub fn remove_change_listener(&self, fetch_id: FetchId) {
        self.change_listeners.borrow_mut().remove(&fetch_id.number);
    }

    /// Reports changed partitions to the core that fetched them.
    pub fn report_changes(&self, fetch_id: FetchId, partitions: Vec<RaftGroupId>) {
        if fetch_id.core != self.core {
            // A stopped core needs no report.
            let _ = (self.send)(fetch_id.core, Message::PartitionsChanged(fetch_id, partitions));
        } else if let Some(listener) = self.change_listeners.borrow().get(&fetch_id.number) {
            listener.on_changes(partitions);
        }
    }

    /// Handles a message from another core.
    pub fn receive(self: &Rc<Self>, core: usize, message: Message) {
        match message {
            Message::Request { id, shard, request } => {
                let this = self.clone();
                // A stopped core needs no response.
                let respond = move |response| {
                    let _ = (this.send)(core, Message::Response { id, response: Box::new(response) });
                };
                match self.handler(shard) {
                    Ok(handler) => self.handle_in_background(handler, *request, respond),
                    Err(error) => respond(Err(error)),
                }
            }
            Message::Response { id, response } => {
                let pending = self.pending.borrow_mut().try_remove(id);
                if let Some(PendingCall { sender, .. }) = pending {
                    sender.send(*response);
                }
            }
            Message::Leaderships(source, updates) => self.leaders.update(self.node(), source, &updates),
            Message::PartitionsChanged(fetch_id, partitions) => self.report_changes(fetch_id, partitions),
            Message::OutOfSync(replicas) => self.leaders.set_out_of_sync(replicas),
            Message::Relays(relays) => self.set_relays(relays),
        }
    }

    /// Fails all pending calls to a core that has stopped.
    pub fn fail_calls_to_core(&self, core: usize) {
        let mut lost = Vec::new();
        let mut pending = self.pending.borrow_mut();
        let ids: Vec<usize> = pending.iter().filter(|(_, one)| one.core == core).map(|(id, _)| id).collect();
        lost.extend(ids.into_iter().map(|id| pending.remove(id)));
        drop(pending);
        // Outside the borrow: dropping a sender wakes its receiver.
        drop(lost);
    }

    /// Rejects further appends to this core's shards, and completes their waiting fetches.
    pub fn close(&self) {
        self.handlers.borrow().values().for_each(|handler| handler.close());
        self.change_listeners.borrow().values().for_each(|listener| listener.on_close());
    }

    /// Whether [`Router::shut_down`] was called. Background tasks stop then.
    pub fn is_closed(&self) -> bool {
        self.closed.get()
    }

    /// Releases the shards after they have stopped, and fails all pending calls.
    pub fn shut_down(&self) {
        self.closed.set(true);
        self.handlers.take();
        drop(self.pending.take());
        self.drop_remote_calls();
    }
}

enum Call<B> {
    Local(Result<PendingResponse<B>>),
    OtherCore(Receiver<Result<AnyResponse>>),
}

/// The error for a request that is cut off by the shutdown of its node.
pub fn shutting_down() -> Error {
    Error::new(Code::Closed, "the node is shutting down")
}
