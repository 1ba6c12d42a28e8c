//! RPC to shards on other nodes, and to the leaders of the metadata and offsets Raft groups. A request and
//! its response use the same connection, so pending calls fail at once when it breaks. A request that may
//! have been executed is retried only if it is idempotent.

use crate::codec::{malformed, unwrap_relayed, wrap_for_relay};
use crate::kinds::{AnyRequest, AnyResponse, Request};
use crate::relay::Relays;
use crate::request::MetadataVersion;
use crate::router::{CONTROLLER, Router, shutting_down};
use bytes::Bytes;
use flumen_engine::Shard;
use flumen_engine::groups::GroupRequest;
use flumen_engine::oneshot::{Receiver, Sender, oneshot};
use flumen_io::local::{Either, timeout};
use flumen_io::{IoBackend, Mono};
use flumen_model::node::limits::{PEER_BACKOFF_MS_MAX, PEER_LEADER_MS_MAX};
use flumen_model::{Code, Error, NodeId, RaftGroupId, Result, ShardId};
use slab::Slab;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::Duration;

/// A call to a leader is retried after this time, or as soon as the leader changes.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Long enough for a link to finish its longest backoff and reconnect.
const RECONNECT_TIMEOUT: Duration = Duration::from_millis(2 * PEER_BACKOFF_MS_MAX);
/// How long a former leader still has to respond, and how often a waiting call checks for a new one.
const FORMER_LEADER_TIMEOUT: Duration = Duration::from_millis(250);
/// How often a node checks whether it has applied a metadata change that another node made.
const METADATA_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The longest that a node with stale metadata delays its clients.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// A shard of another node.
type ShardAddress = (NodeId, ShardId);

/// The outcome of a call to another node.
enum CallOutcome {
    Response(Result<AnyResponse>),
    /// The request was never sent, or it is unknown whether it was executed.
    Lost {
        error: Error,
        was_sent: bool,
    },
}

struct PendingCall {
    /// The other end of its connection: the target, or a relay.
    at: ShardAddress,
    target: ShardAddress,
    kind: u16,
    is_ordered: bool,
    sender: Sender<CallOutcome>,
}

/// One core's calls to other nodes.
pub(crate) struct RemoteCalls {
    me: NodeId,
    send: Box<dyn Fn(ShardAddress, Vec<Bytes>) -> Result<()>>,
    pending: RefCell<Slab<PendingCall>>,
    pub(crate) relays: RefCell<Relays>,
    /// False if no pending call goes through a relay.
    may_be_relaying: Cell<bool>,
    /// When this core has last relayed another node's call to a node, and got its response.
    pub(crate) relayed_to: Rc<RefCell<BTreeMap<NodeId, Mono>>>,
}

impl RemoteCalls {
    fn call(&self, target: ShardAddress, request: AnyRequest) -> Receiver<CallOutcome> {
        self.call_by_route(target, self.relay_for(target, &request), request)
    }

    fn relay_for(&self, target: ShardAddress, request: &AnyRequest) -> Option<NodeId> {
        let relay = self.relays.borrow().get(&target.0).copied();
        if (relay.is_none() && !self.may_be_relaying.get()) || !request.properties().ordered {
            return relay;
        }
        let pending = self.pending.borrow();
        self.may_be_relaying.set(pending.iter().any(|(_, one)| one.at != one.target));
        // On another route, it could overtake an earlier request.
        match pending.iter().find(|(_, one)| one.target == target && one.is_ordered) {
            Some((_, earlier)) => Some(earlier.at.0).filter(|node| *node != target.0),
            None => relay,
        }
    }

    fn call_by_route(
        &self,
        target: ShardAddress,
        relay: Option<NodeId>,
        request: AnyRequest,
    ) -> Receiver<CallOutcome> {
        let (sender, receiver) = oneshot();
        let at = relay.map_or(target, |node| (node, CONTROLLER));
        self.may_be_relaying.update(|before| before || relay.is_some());
        let call = PendingCall {
            at,
            target,
            kind: request.kind(),
            is_ordered: request.properties().ordered,
            sender,
        };
        let id = self.pending.borrow_mut().insert(call);
        let frame = request.encode(id as u64).and_then(|frame| match relay {
            Some(_) => wrap_for_relay(id as u64, target, frame),
            None => Ok(frame),
        });
        if let Err(error) = frame.and_then(|frame| (self.send)(at, frame)) {
            let pending = self.pending.borrow_mut().remove(id);
            pending.sender.send(CallOutcome::Lost { error, was_sent: false });
        }
        receiver
    }
}

/// A call to a leader, on this node or another.
enum Call {
    Local(Receiver<Result<AnyResponse>>),
    Remote(Receiver<CallOutcome>),
}

impl Call {
    async fn outcome(self) -> CallOutcome {
        match self {
            Call::Local(receiver) => {
                CallOutcome::Response(receiver.receive().await.unwrap_or_else(|| Err(shutting_down())))
            }
            Call::Remote(receiver) => {
                receiver.receive().await.unwrap_or_else(|| CallOutcome::Response(Err(shutting_down())))
            }
        }
    }
}

impl<B: IoBackend> Router<B> {
    /// Enables calls to other nodes; `me` is this node. `send` sends a frame to a remote shard, in order, or
    /// returns why it cannot.
    /// Pass received frames to [`Router::receive_response`] and [`Router::serve_remote`].
    ///
    /// # Panics
    /// If it was called before.
    pub fn connect_nodes(
        &self,
        me: NodeId,
        send: impl Fn((NodeId, ShardId), Vec<Bytes>) -> Result<()> + 'static,
    ) {
        let remote = RemoteCalls {
            me,
            send: Box::new(send),
            pending: RefCell::default(),
            relays: RefCell::default(),
            may_be_relaying: Cell::new(false),
            relayed_to: Rc::default(),
        };
        assert!(self.remote.set(remote).is_ok(), "connect_nodes is called once per core");
        let backend = self.backend().clone();
        self.leaders().set_clock(move || backend.now());
    }

    /// Whether this node runs standalone.
    pub fn is_alone(&self) -> bool {
        self.remote.get().is_none()
    }

    /// This node.
    pub(crate) fn node(&self) -> NodeId {
        self.remote.get().map_or(NodeId::FIRST, |remote| remote.me)
    }

    /// Calls a shard on any node. As with [`Router::call`], this core's requests arrive in order.
    ///
    /// # Errors
    /// Those of [`Router::call`]; [`Code::NotReady`] if the node is unreachable; [`Code::Busy`] if its send
    /// queue is full;
    /// [`Code::Timeout`] if the connection broke, in which case the request may or may not have been
    /// executed.
    pub fn call_node<R: Request>(
        &self,
        node: NodeId,
        shard: ShardId,
        request: R,
    ) -> impl Future<Output = Result<R::Response>> + use<R, B> {
        let call = match self.remote.get().filter(|remote| remote.me != node) {
            Some(remote) => Either::Right(Call::Remote(remote.call((node, shard), request.into()))),
            None => Either::Left(self.call(shard, request)),
        };
        async move {
            match call {
                Either::Left(local) => local.await,
                Either::Right(remote) => match remote.outcome().await {
                    CallOutcome::Response(response) => response.map(R::from_any),
                    CallOutcome::Lost { error, .. } => Err(error),
                },
            }
        }
    }

    /// Calls a shard of another node, either directly or through the given relay.
    pub(crate) fn call_by_route(
        &self,
        target: ShardAddress,
        relay: Option<NodeId>,
        request: AnyRequest,
    ) -> impl Future<Output = Result<AnyResponse>> + use<B> {
        let call = self.remote.get().map(|remote| Call::Remote(remote.call_by_route(target, relay, request)));
        async move {
            match call.ok_or_else(malformed)?.outcome().await {
                CallOutcome::Response(response) => response,
                CallOutcome::Lost { error, .. } => Err(error),
            }
        }
    }

    /// Passes another node's request on to its target. It is never relayed twice, so it cannot circle.
    fn relay(
        &self,
        target: ShardAddress,
        request: AnyRequest,
        respond: impl FnOnce(Result<AnyResponse>) + 'static,
    ) {
        let call = self.call_by_route(target, None, request);
        let relayed_to = self.remote.get().map(|remote| remote.relayed_to.clone());
        let backend = self.backend().clone();
        drop(self.backend().spawn(async move {
            let response = call.await;
            if let Some(relayed_to) = relayed_to.filter(|_| response.is_ok()) {
                relayed_to.borrow_mut().insert(target.0, backend.now());
            }
            respond(response);
        }));
    }

    /// Like [`Router::call_node`], but retries [`Code::NotReady`] for two seconds. The link to a node that
    /// has just restarted may still be in its reconnect backoff. The request must be idempotent.
    ///
    /// # Errors
    /// Those of [`Router::call_node`].
    pub async fn call_node_with_reconnect<R: Request + Clone>(
        self: Rc<Self>,
        node: NodeId,
        shard: ShardId,
        request: R,
    ) -> Result<R::Response> {
        let until = self.backend().now().plus(RECONNECT_TIMEOUT);
        loop {
            match self.call_node(node, shard, request.clone()).await {
                Err(error) if error.code == Code::NotReady && self.backend().now() < until => {
                    self.backend().sleep(RETRY_INTERVAL).await;
                }
                result => return result,
            }
        }
    }

    /// Calls the controller, which changes the metadata, on whichever node it runs. Waits a few seconds if
    /// there is no controller.
    ///
    /// # Errors
    /// Those of [`Router::call_node`]; [`Code::NotReady`] while there is no controller.
    pub fn call_controller<R: Request>(
        self: &Rc<Self>,
        request: R,
    ) -> impl Future<Output = Result<R::Response>> + use<R, B> {
        self.call_leader(RaftGroupId::METADATA, request)
    }

    /// Waits until a local shard has applied all metadata changes so far. The wait is short and its timeout
    /// is no error: the changes are committed either way.
    pub async fn catch_up(self: &Rc<Self>, shard: &Shard<B>) {
        let _ = self.try_catch_up(shard).await;
    }

    /// Like [`Router::catch_up`], for a caller that relies on the result.
    ///
    /// # Errors
    /// [`Code::NotReady`] without a controller, or if the shard still lags.
    pub async fn try_catch_up(self: &Rc<Self>, shard: &Shard<B>) -> Result<()> {
        if self.is_alone() {
            return Ok(());
        }
        let stale = || Error::new(Code::NotReady, "this node's metadata may be out of date; retry");
        let version = self.call_controller(MetadataVersion).await.map_err(|_| stale())?;
        let until = self.backend().now().plus(CATCH_UP_TIMEOUT);
        while shard.view().version() < version {
            if self.backend().now() >= until {
                return Err(stale());
            }
            self.backend().sleep(METADATA_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Calls the group coordinator, like [`Router::call_controller`].
    ///
    /// # Errors
    /// See [`Router::call_controller`].
    pub fn call_coordinator<Q: GroupRequest>(
        self: &Rc<Self>,
        request: Q,
    ) -> impl Future<Output = Result<Q::Response>> + use<Q, B> {
        let call = self.call_leader(RaftGroupId::OFFSETS, request.into());
        async move { call.await.map(Q::from_response) }
    }

    /// Calls the transaction coordinator, which runs beside the group coordinator.
    ///
    /// # Errors
    /// See [`Router::call_controller`].
    pub fn call_transaction_coordinator<R: Request>(
        self: &Rc<Self>,
        request: R,
    ) -> impl Future<Output = Result<R::Response>> + use<R, B> {
        self.call_leader(RaftGroupId::OFFSETS, request)
    }

    fn call_leader<R: Request>(
        self: &Rc<Self>,
        raft_group: RaftGroupId,
        request: R,
    ) -> impl Future<Output = Result<R::Response>> + use<R, B> {
        let call = match self.remote.get() {
            Some(remote) => Either::Right(self.call_with_retries(remote, raft_group, request.into())),
            // Boxed because it is rare: it would otherwise enlarge every connection's task.
            None => Either::Left(Box::pin(self.call(CONTROLLER, request))),
        };
        async move {
            match call {
                Either::Left(local) => local.await,
                Either::Right(retried) => retried.await.map(R::from_any),
            }
        }
    }

    fn call_with_retries(
        self: &Rc<Self>,
        remote: &RemoteCalls,
        raft_group: RaftGroupId,
        request: AnyRequest,
    ) -> Pin<Box<dyn Future<Output = Result<AnyResponse>>>> {
        // The first attempt is sent now, so consecutive calls arrive in order.
        let mut call = self.try_leader(remote, raft_group, &request);
        let properties = request.properties();
        let this = self.clone();
        Box::pin(async move {
            let mut until = this.backend().now().plus(Duration::from_millis(PEER_LEADER_MS_MAX));
            loop {
                let error = match call {
                    None if this.leaders().is_unreachable(raft_group) => no_majority(),
                    None => no_leader(),
                    Some((node, call)) => match this.leader_outcome(raft_group, node, call).await {
                        CallOutcome::Response(Err(error))
                            if is_retriable(&error) && properties.idempotent =>
                        {
                            error
                        }
                        CallOutcome::Response(response) => return response,
                        CallOutcome::Lost { error, was_sent: true } if !properties.idempotent => {
                            return Err(error);
                        }
                        CallOutcome::Lost { error, .. } => error,
                    },
                };
                if this.leaders().is_unreachable(raft_group) {
                    // The client should try another node. One short wait keeps a retrying caller from
                    // spinning.
                    until = until.min(this.backend().now().plus(RETRY_INTERVAL));
                }
                let left = until.since(this.backend().now());
                let may_wait = !(left.is_zero() || this.is_closed() || properties.expires);
                let Some(remote) = this.remote.get().filter(|_| may_wait) else {
                    return Err(error);
                };
                let _ = timeout(this.backend(), left.min(RETRY_INTERVAL), this.leaders().changed()).await;
                call = this.try_leader(remote, raft_group, &request);
            }
        })
    }

    /// Waits for a call to a leader. A frozen one keeps its connection for seconds after its successor was
    /// elected.
    async fn leader_outcome(&self, raft_group: RaftGroupId, node: NodeId, call: Call) -> CallOutcome {
        if let Call::Local(_) = call {
            return call.outcome().await;
        }
        let mut outcome = pin!(call.outcome());
        loop {
            let leader = self.leaders().of(raft_group).and_then(|known| known.leader);
            let is_replaced = leader.is_some_and(|(leader, _)| leader != node);
            match timeout(self.backend(), FORMER_LEADER_TIMEOUT, &mut outcome).await {
                Ok(outcome) => return outcome,
                Err(_) if is_replaced => {
                    return CallOutcome::Lost { error: connection_lost(node, true), was_sent: true };
                }
                Err(_) => {}
            }
        }
    }

    /// Calls the leader of a Raft group according to this core's leader cache.
    fn try_leader(
        &self,
        remote: &RemoteCalls,
        raft_group: RaftGroupId,
        request: &AnyRequest,
    ) -> Option<(NodeId, Call)> {
        let (node, shard) = self.leaders().of(raft_group)?.leader?;
        let call = match node == remote.me {
            true => Call::Local(self.call_any(shard, request.clone())),
            false => Call::Remote(remote.call((node, shard), request.clone())),
        };
        Some((node, call))
    }

    /// Handles another node's request on a local shard or relays it, and passes the encoded response to `respond`.
    ///
    /// # Errors
    /// The frame is so malformed that no error response can be sent.
    pub fn serve_remote(
        &self,
        shard: ShardId,
        frame: Bytes,
        respond: impl FnOnce(Vec<Bytes>) + 'static,
    ) -> Result<()> {
        let (target, frame) = unwrap_relayed(frame)?;
        let (id, request) = AnyRequest::decode(frame)?;
        let respond = move |result| respond(AnyResponse::encode(result, id));
        match (target, request.and_then(|request| Ok((self.handler(shard)?, request)))) {
            (None, Ok((handler, request))) => self.handle_in_background(handler, request, respond),
            (Some(target), Ok((_, request))) => self.relay(target, request, respond),
            (_, Err(error)) => respond(Err(error)),
        }
        Ok(())
    }

    /// Completes the call that a remote shard has responded to.
    ///
    /// # Errors
    /// The frame matches no pending call to that shard.
    pub fn receive_response(&self, at: (NodeId, ShardId), frame: Bytes) -> Result<()> {
        let remote = self.remote.get().ok_or_else(malformed)?;
        let (id, response) = AnyResponse::decode(frame, self.backend().now(), |id| {
            let pending = remote.pending.borrow();
            pending.get(usize::try_from(id).ok()?).filter(|one| one.at == at).map(|one| one.kind)
        })?;
        let pending = remote.pending.borrow_mut().remove(id as usize);
        pending
            .sender
            .send(CallOutcome::Response(response.map_err(|error| name_older_node(error, pending.target.0))));
        Ok(())
    }

    /// Fails all pending calls to a remote shard whose connection broke or could not be established.
    /// `was_sent` is false if there never was a connection.
    pub fn fail_calls_to(&self, at: (NodeId, ShardId), was_sent: bool) {
        let Some(remote) = self.remote.get() else { return };
        let mut pending = remote.pending.borrow_mut();
        let ids: Vec<usize> = pending.iter().filter(|(_, one)| one.at == at).map(|(id, _)| id).collect();
        let lost: Vec<PendingCall> = ids.into_iter().map(|id| pending.remove(id)).collect();
        drop(pending);
        for one in lost {
            one.sender.send(CallOutcome::Lost { error: connection_lost(at.0, was_sent), was_sent });
        }
    }

    /// Fails all pending calls to other nodes.
    pub(crate) fn drop_remote_calls(&self) {
        drop(self.remote.get().map(|remote| remote.pending.take()));
    }
}

/// A node that does not support a request calls itself "this node", in every release. An operator who reads
/// that in the caller's log would upgrade the wrong node.
fn name_older_node(mut error: Error, node: NodeId) -> Error {
    if error.code == Code::Unsupported {
        error.message = error.message.replace("this node", &format!("node {node}"));
    }
    error
}

/// Whether a retry, perhaps with another leader, may succeed.
pub(crate) fn is_retriable(error: &Error) -> bool {
    matches!(error.code, Code::NotReady | Code::NotLeader | Code::Timeout)
}

fn no_leader() -> Error {
    Error::new(Code::NotReady, "the cluster is electing a leader for this request; retry in a moment")
}

fn no_majority() -> Error {
    let message = "this node reaches no leader for this request; a majority of the voting nodes must run \
         and reach each other, see `flumen cluster status`";
    Error::new(Code::NotReady, message)
}

fn connection_lost(node: NodeId, was_sent: bool) -> Error {
    match was_sent {
        true => Error::new(
            Code::Timeout,
            format!(
                "lost the connection to node {node} before it responded; check whether the request \
                 took effect, or retry"
            ),
        ),
        false => Error::new(Code::NotReady, format!("node {node} is unreachable; retry in a moment")),
    }
}
