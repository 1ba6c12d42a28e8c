//! From any core to any shard: a request is done here when its shard is here, else it is sent to the shard's core, done
//! there, and its answer brought back. Appends to one shard are taken in the order in which they were asked for. How
//! messages travel, and whether to another core or another node, is decided by whoever gives the way.

mod validation;

use crate::fetch::{FetchId, MultiShardFetch};
use crate::isr::{IsrReports, Replicas};
use crate::leaders::{Leaders, UpdateSource};
use crate::reassignment_manager::ReassignmentManager;
use crate::remote::RemoteCalls;
use crate::request::{AnyRequest, AnyResponse, Request};
use crate::service::ShardService;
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

/// The shard that makes changes of the metadata and coordinates the consumer groups.
pub const CONTROLLER: ShardId = ShardId(0);

/// What routers say to each other: plain values.
#[derive(Debug)]
pub enum Message {
    /// A request for a shard of the hearer.
    Request {
        /// Names it to whoever asked.
        id: usize,
        /// The shard.
        shard: ShardId,
        /// What is asked.
        request: Box<AnyRequest>,
    },
    /// What came of it.
    Response {
        /// The request.
        id: usize,
        /// Its answer.
        response: Box<Result<AnyResponse>>,
    },
    /// A shard of a fetch that the hearer has asked for has found more, or less; it goes on waiting.
    FetchProgress {
        /// The fetch.
        fetch_id: FetchId,
        /// So much more.
        bytes: i64,
    },
    /// Who leads some groups now.
    Leaderships(UpdateSource, Vec<Leadership>),
    /// All replicas of the cluster that are outside their partition's ISR.
    OutOfSync(Replicas),
}

/// Somebody who waits for an answer of another core.
struct PendingCall {
    core: usize,
    sender: Sender<Result<AnyResponse>>,
}

/// One core's way to all shards.
pub struct Router<B: IoBackend> {
    backend: B,
    /// This core, of so many.
    core: usize,
    cores: usize,
    /// Takes a message to another core; false when that is gone.
    send: Box<dyn Fn(usize, Message) -> bool>,
    services: RefCell<BTreeMap<ShardId, Rc<ShardService<B>>>>,
    leaders: Leaders,
    pub(crate) isr: IsrReports,
    pending: RefCell<Slab<PendingCall>>,
    /// The way to other nodes, if there are any.
    pub(crate) remote: OnceCell<RemoteCalls>,
    /// Fetches of this core that several shards work at, by number.
    pub(crate) multi_shard_fetches: RefCell<BTreeMap<u64, MultiShardFetch>>,
    fetches: Cell<u64>,
    validation: Validation,
    closed: Cell<bool>,
}

impl<B: IoBackend> Router<B> {
    /// The way from `core`, counted within the node, to `cores` in all. `send` takes a message to another core, in order, or says that the core is
    /// gone; what comes back is for [`Router::hear`].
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
            services: RefCell::default(),
            leaders: Leaders::default(),
            isr: IsrReports::default(),
            pending: RefCell::default(),
            remote: OnceCell::new(),
            multi_shard_fetches: RefCell::default(),
            fetches: Cell::new(0),
            validation: Validation::default(),
            closed: Cell::new(false),
        })
    }

    /// This core's number within the node.
    pub fn core(&self) -> usize {
        self.core
    }

    /// The core that has a shard.
    pub fn core_of(&self, shard: ShardId) -> usize {
        usize::from(shard.0) % self.cores
    }

    pub(crate) fn backend(&self) -> &B {
        &self.backend
    }

    /// A name for a new fetch.
    pub(crate) fn next_fetch_id(&self) -> FetchId {
        self.fetches.set(self.fetches.get() + 1);
        FetchId { node: self.node(), core: self.core, number: self.fetches.get() }
    }

    /// Takes requests for a shard of this core from now on.
    pub fn open(self: &Rc<Self>, shard: Rc<Shard<B>>) {
        let service = ShardService::new(shard.clone(), Rc::downgrade(self));
        drop(self.backend.spawn(service.clone().run()));
        drop(self.backend.spawn(service.clone().run_dead_letter_writer()));
        if shard.id() == CONTROLLER && !self.is_alone() {
            drop(self.backend.spawn(ReassignmentManager::new(self.clone(), service.clone()).run()));
            drop(self.backend.spawn(self.clone().track_leaderships(shard.clone())));
            drop(self.backend.spawn(self.clone().track_isr(shard.clone())));
        }
        self.services.borrow_mut().insert(shard.id(), service);
        drop(self.backend.spawn(self.clone().publish_shard_leaderships(shard)));
    }

    /// Tells every core who leads the groups of a shard here, until it ends.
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

    /// Who leads which group, as this core knows.
    pub fn leaders(&self) -> &Leaders {
        &self.leaders
    }

    /// Who leads a group; of one that this node has not heard of, whoever shall lead it, who knows more.
    pub fn leader_of(&self, view: &MetadataView, raft_group: RaftGroupId) -> Option<(NodeId, ShardId)> {
        match self.leaders.of(raft_group) {
            Some(known) => known.leader,
            None => view.first_place(raft_group).flatten(),
        }
    }

    pub(crate) fn service(&self, shard: ShardId) -> Result<Rc<ShardService<B>>> {
        self.services.borrow().get(&shard).cloned().ok_or_else(|| match self.closed.get() {
            true => shutting_down(),
            false => {
                Error::new(Code::NotReady, format!("shard {shard} is being opened: try again after a moment"))
            }
        })
    }

    /// Has a request done by a shard, wherever that is. Appends have their places in the line, and a fetch can be hurried, when
    /// this returns and the shard is here; else when all that was sent there before has come there.
    ///
    /// # Errors
    /// What the shard refuses with, or [`Code::Closed`] when the node ends meanwhile.
    pub fn call<R: Request>(
        &self,
        shard: ShardId,
        request: R,
    ) -> impl Future<Output = Result<R::Response>> + use<R, B> {
        let core = self.core_of(shard);
        let call = match core == self.core {
            true => Call::Local(self.service(shard).map(|service| request.serve(service))),
            false => Call::OtherCore(self.send(core, shard, request.into())),
        };
        async move {
            match call {
                Call::Local(response) => response?.await,
                Call::OtherCore(receiver) => {
                    receiver.receive().await.unwrap_or_else(|| Err(shutting_down())).map(R::from_any)
                }
            }
        }
    }

    /// As [`Router::ask`], for requests of any kind.
    pub(crate) fn call_any(&self, shard: ShardId, request: AnyRequest) -> Receiver<Result<AnyResponse>> {
        let core = self.core_of(shard);
        if core != self.core {
            return self.send(core, shard, request);
        }
        let (sender, receiver) = oneshot();
        match self.service(shard) {
            Ok(service) => request.serve_in_background(service, |response| sender.send(response)),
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

    /// Tells whoever asked for a fetch how much more a shard has found.
    pub(crate) fn report_fetch_progress(self: &Rc<Self>, fetch_id: FetchId, bytes: i64) {
        match fetch_id.core == self.core {
            // Shards of other nodes never share a fetch.
            _ if fetch_id.node != self.node() => {}
            true => self.add_fetched_bytes(fetch_id, bytes),
            // A core that is gone waits for nothing.
            false => drop((self.send)(fetch_id.core, Message::FetchProgress { fetch_id, bytes })),
        }
    }

    /// Takes in what another core says.
    pub fn receive(self: &Rc<Self>, core: usize, message: Message) {
        match message {
            Message::Request { id, shard, request } => {
                let this = self.clone();
                // A core that is gone waits for nothing.
                let response = move |response| {
                    let _ = (this.send)(core, Message::Response { id, response: Box::new(response) });
                };
                match self.service(shard) {
                    Ok(service) => request.serve_in_background(service, response),
                    Err(error) => response(Err(error)),
                }
            }
            Message::Response { id, response } => {
                let pending = self.pending.borrow_mut().try_remove(id);
                if let Some(PendingCall { sender, .. }) = pending {
                    sender.send(*response);
                }
            }
            Message::FetchProgress { fetch_id, bytes } => self.add_fetched_bytes(fetch_id, bytes),
            Message::Leaderships(source, updates) => self.leaders.update(self.node(), source, &updates),
            Message::OutOfSync(replicas) => self.leaders.set_out_of_sync(replicas),
        }
    }

    /// Another core is gone: whoever waits for it is told so.
    pub fn fail_calls_to_core(&self, core: usize) {
        let mut lost = Vec::new();
        let mut pending = self.pending.borrow_mut();
        let ids: Vec<usize> = pending.iter().filter(|(_, one)| one.core == core).map(|(id, _)| id).collect();
        lost.extend(ids.into_iter().map(|id| pending.remove(id)));
        drop(pending);
        // Outside of the borrow: a giver wakes its taker.
        drop(lost);
    }

    /// Takes no more appends for this core's shards, and ends the waits of fetches.
    pub fn close(&self) {
        self.services.borrow().values().for_each(|service| service.close());
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.get()
    }

    /// Ends everything, when the shards have ended: who still waits for an answer is told that the node is closing.
    pub fn shut_down(&self) {
        self.closed.set(true);
        self.services.take();
        self.multi_shard_fetches.take();
        drop(self.pending.take());
        self.drop_remote_calls();
    }
}

enum Call<F> {
    Local(Result<F>),
    OtherCore(Receiver<Result<AnyResponse>>),
}

pub(crate) fn shutting_down() -> Error {
    Error::new(Code::Closed, "the node is closing")
}
