//! The state of one native connection, on its shard's core: subscriptions, acquired queue records, and the
//! memory that its requests hold. A connection never outlives its shard.

use crate::context::RequestContext;
use crate::framing::{PendingRequest, Response};
use crate::handlers::BackupCopy;
use crate::push::Subscriptions;
use crate::routes::leader_hint;
use bytes::Bytes;
use flumen_access::Access;
use flumen_connection::{SendBuffer, Transport};
use flumen_engine::activity::{Client, ClientActivity, ClientIdentity, ClientTraffic, Traffic};
use flumen_engine::{AckSink, Appended, Shard, Watcher};
use flumen_io::IoBackend;
use flumen_io::local::Notify;
use flumen_model::node::placement::ShardPlacement;
use flumen_model::{Code, Error, RaftGroupId, Result};
use flumen_rpc::Router;
use flumen_wire::FrameKind;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

/// One native connection.
pub(crate) struct Connection<B: IoBackend> {
    pub(crate) transport: Transport<Self>,
    pub(crate) context: RequestContext<B>,
    pub(crate) subscriptions: RefCell<Subscriptions<B>>,
    /// The queue partitions from which this connection's workers have acquired records.
    pub(crate) acquired_from: RefCell<BTreeSet<RaftGroupId>>,
    /// The queue partitions for which it has sent acknowledgements or renewals.
    pub(crate) acknowledges_to: RefCell<BTreeSet<RaftGroupId>>,
    /// Whether the client has registered as a reader of a subscription name.
    pub(crate) is_reader: Cell<bool>,
    pub(crate) backup_copy: BackupCopy,
    /// Wakes the pusher.
    pub(crate) pushable: Notify,
    /// Wakes the tasks that wait on behalf of the client, when the connection closes or its rights may have
    /// changed.
    pub(crate) ended: Notify,
    /// The version of the security tables against which the waiting reads were last checked.
    pub(crate) checked_version: Cell<u64>,
    /// The memory reserved for fetches in flight.
    fetching_bytes: Cell<usize>,
    /// The memory reserved for the pusher's disk reads.
    pub(crate) pushing_bytes: Cell<usize>,
    /// The memory charged to requests that run in their own tasks; see [`Connection::memory_charge`].
    pub(crate) running_bytes: Cell<usize>,
    /// The size of the batches that are being forwarded to other nodes.
    pub(crate) forwarded_bytes: Cell<usize>,
}

impl<B: IoBackend> Connection<B> {
    pub(crate) fn new(
        transport: Transport<Self>,
        shard: Rc<Shard<B>>,
        placement: Option<Rc<ShardPlacement>>,
        router: Rc<Router<B>>,
        access: Access<B>,
        (version, features): (u16, u64),
    ) -> Connection<B> {
        Connection {
            context: RequestContext {
                peer: transport.peer_addr(),
                id: shard.backend().entropy(),
                traffic: ClientTraffic::new(shard.backend().now()),
                shard,
                placement,
                router,
                access,
                version,
                features,
                followed: RefCell::default(),
            },
            transport,
            subscriptions: RefCell::default(),
            acquired_from: RefCell::default(),
            acknowledges_to: RefCell::default(),
            is_reader: Cell::new(false),
            backup_copy: Cell::new(Some(Default::default())),
            pushable: Notify::new(),
            ended: Notify::new(),
            checked_version: Cell::new(0),
            fetching_bytes: Cell::new(0),
            pushing_bytes: Cell::new(0),
            running_bytes: Cell::new(0),
            forwarded_bytes: Cell::new(0),
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.transport.is_closed()
    }

    /// Sends frames that need no response slot, such as pushes.
    pub(crate) fn send(&self, append: impl FnOnce(&mut SendBuffer)) {
        append(&mut self.transport.responses_mut().out);
        self.transport.wake_writer();
    }

    /// The number of bytes that wait for the writer.
    pub(crate) fn unsent_bytes(&self) -> usize {
        self.transport.responses().out.bytes()
    }

    /// Reserves the response slot for a request from the last read.
    pub(crate) fn reserve_response(
        &self,
        kind: FrameKind,
        correlation: u32,
        raft_group: Option<RaftGroupId>,
    ) -> u64 {
        let received_at = self.transport.last_active();
        self.transport.responses_mut().reserve(PendingRequest { kind, correlation, raft_group, received_at })
    }

    /// Completes a request with response frames or an error.
    pub(crate) fn respond(&self, slot: u64, response: Result<Vec<Bytes>>) {
        match response {
            Ok(frames) => self.complete(slot, Response::Frames(frames)),
            Err(error) => self.respond_error(slot, &error),
        }
    }

    /// Completes a request with an error.
    pub(crate) fn respond_error(&self, slot: u64, error: &Error) {
        self.context.shard.metrics().native.error_sent(error);
        let request = *self.transport.responses().pending(slot);
        if let Some(partition) = request.raft_group {
            self.context.traffic.sent(&self.context.shard, partition, Traffic::ERROR);
        }
        let leader = leader_hint(&self.context, error, request.raft_group);
        self.complete(slot, request.error(error, leader.as_ref()));
    }

    fn complete(&self, slot: u64, response: Response) {
        self.transport.responses_mut().complete(slot, response);
        if self.unsent_bytes() > 0 {
            self.transport.wake_writer();
        }
    }

    /// Backpressure: waits while the client is not reading its responses, the journal is full, or too much is
    /// being forwarded.
    pub(crate) async fn wait_for_capacity(&self, frame_bytes: usize) {
        while !self.has_capacity() && !self.is_closed() {
            self.context.shard.flush();
            self.transport.drained.notified().await;
        }
        while !self.context.shard.admits(frame_bytes) && !self.is_closed() {
            self.context.shard.flush();
            self.context.shard.wait_for_capacity().await;
        }
        self.wait_for_forwarding_capacity().await;
    }

    fn has_capacity(&self) -> bool {
        let limits = self.context.shard.limits();
        self.transport.has_capacity(limits)
            && self.running_bytes.get() < limits.reply_bytes_per_connection_max
    }

    /// Runs `read` once there is capacity for the records that it may return, and passes it the milliseconds
    /// spent waiting. The oldest request runs as soon as the output is below its limit; later ones run only
    /// if their reservation fits.
    pub(crate) async fn read_with_capacity<T>(
        &self,
        slot: u64,
        bytes_max: usize,
        read: impl AsyncFnOnce(u32) -> Result<T>,
    ) -> Result<T> {
        // A read returns a whole batch, however few bytes it requests.
        let bytes = bytes_max.max(self.context.reply_reservation());
        let queue_bytes_max = self.context.shard.limits().reply_bytes_per_connection_max;
        let may_run = || {
            let responses = self.transport.responses();
            match responses.is_next(slot) {
                true => responses.out.bytes() < queue_bytes_max,
                false => responses.held_bytes() + self.fetching_bytes.get() + bytes <= queue_bytes_max,
            }
        };
        let started = self.context.shard.backend().now();
        while !self.is_closed() && !may_run() {
            self.transport.drained.notified().await;
        }
        if self.is_closed() {
            return Err(disconnected());
        }
        self.fetching_bytes.set(self.fetching_bytes.get() + bytes);
        let waited_ms = self.context.shard.backend().now().since(started).as_millis();
        let result = Box::pin(read(u32::try_from(waited_ms).unwrap_or(u32::MAX))).await;
        self.fetching_bytes.set(self.fetching_bytes.get() - bytes);
        self.transport.drained.notify_all();
        result
    }
}

/// The error of a request that was abandoned because its connection closed.
pub(crate) fn disconnected() -> Error {
    Error::new(Code::Closed, "the client has disconnected")
}

impl<B: IoBackend> AckSink for Connection<B> {
    fn appended(&self, slot: u64, result: Result<Appended>) {
        match result {
            _ if self.is_closed() => {}
            Ok(appended) => {
                let PendingRequest { correlation, received_at, .. } =
                    *self.transport.responses().pending(slot);
                self.context
                    .shard
                    .metrics()
                    .native
                    .appended(self.context.shard.backend().recent().since(received_at));
                self.complete(slot, Response::Appended { correlation, appended });
            }
            Err(error) => self.respond_error(slot, &error),
        }
    }
}

impl<B: IoBackend> Watcher for Connection<B> {
    fn on_progress(&self, key: u64) {
        if self.subscriptions.borrow_mut().wake(key as u32) {
            self.pushable.notify_one();
        }
    }
}

impl<B: IoBackend> Client for Connection<B> {
    fn activity(&self) -> Option<ClientActivity> {
        let identity = ClientIdentity {
            client_id: self.context.access.client_id(),
            principal: self.context.access.principal(),
            protocol: "native".to_owned(),
            software: crate::protocol::SOFTWARE.to_owned(),
        };
        (!self.is_closed())
            .then(|| self.context.traffic.report(&self.context.shard, identity, self.context.peer))
    }
}
