//! Forwarding of requests to other nodes. A client may send any request to any node, which forwards it to the
//! partition leader or the controller. Forwarding is transparent but slower, so clients that follow leaders
//! send produce and fetch requests directly to the leader.

use crate::connection::Connection;
use crate::context::RequestContext;
use bytes::BytesMut;
use flumen_engine::{AckSink, Acks, Leadership};
use flumen_io::IoBackend;
use flumen_model::{Code, NodeId, RaftGroupId, Result, ShardId};
use flumen_rpc::{Append, AwaitParked, PARKED, Request, single_result};
use std::rc::Rc;

/// The limit on batches that one connection has in flight to other nodes. Above it, the connection is not
/// read.
const FORWARDED_BYTES_MAX: usize = 2 * 1024 * 1024;

/// A node and one of its shards.
pub(crate) type ShardAddress = (NodeId, ShardId);

impl<B: IoBackend> Connection<B> {
    /// Waits until the connection is below its limit of forwarded bytes.
    pub(crate) async fn wait_for_forwarding_capacity(&self) {
        while self.forwarded_bytes.get() > FORWARDED_BYTES_MAX && !self.is_closed() {
            self.transport.drained.notified().await;
        }
    }

    /// Forwards a batch, in order with earlier ones. Without a response slot (acks=0), failures are not
    /// reported.
    pub(crate) fn forward_produce(
        self: &Rc<Self>,
        (node, shard): ShardAddress,
        raft_group: RaftGroupId,
        batch: BytesMut,
        (acks, slot): (Acks, Option<u64>),
    ) {
        let bytes = batch.len();
        self.forwarded_bytes.set(self.forwarded_bytes.get() + bytes);
        let done = self.context.router.call_node(
            node,
            shard,
            Append { batches: vec![(raft_group, batch)], acks, received: None },
        );
        let this = self.clone();
        drop(self.context.shard.backend().spawn(async move {
            let appended = done.await.and_then(|done| single_result(done.results));
            if appended.as_ref().is_ok_and(|appended| *appended == PARKED) {
                // The batch counts towards the connection's limit until it is proposed.
                drop(this.context.router.call_node(node, shard, AwaitParked(raft_group)).await);
            }
            this.forwarded_bytes.set(this.forwarded_bytes.get() - bytes);
            this.transport.drained.notify_all();
            if let Some(slot) = slot {
                this.appended(slot, appended);
            }
        }));
    }
}

impl<B: IoBackend> RequestContext<B> {
    /// The partition's leader, or `None` if this shard should handle the request. An error while the
    /// partition has no leader.
    pub(crate) fn remote_leader(&self, raft_group: RaftGroupId) -> Option<Result<ShardAddress>> {
        if self.router.is_alone() {
            return None;
        }
        let here = (self.shard.node(), self.shard.id());
        let leader = match self.router.leaders().of(raft_group) {
            Some(Leadership { leader, .. }) => leader,
            // This node has no replica. Forward to the preferred leader, which knows the current one.
            None => self.shard.view().first_place(raft_group)?.filter(|(node, _)| *node != here.0),
        };
        match leader {
            Some(leader) if leader == here => None,
            Some(leader) => Some(Ok(leader)),
            None => Some(Err(self
                .shard
                .partition_name(raft_group)
                .error(Code::NotReady, "no leader is elected; retry, or see `flumen cluster status`"))),
        }
    }

    /// Like [`RequestContext::remote_leader`], for requests that carry records: a client that follows leaders
    /// is redirected with `NotLeader`.
    pub(crate) fn remote_leader_or_redirect(&self, raft_group: RaftGroupId) -> Option<Result<ShardAddress>> {
        let leader = self.remote_leader(raft_group)?;
        Some(leader.and_then(|(node, shard)| match self.follows_leaders() {
            false => Ok((node, shard)),
            true => {
                let message = format!("the leader is shard {shard} of node {node}; send the request there");
                Err(self.shard.partition_name(raft_group).error(Code::NotLeader, &message))
            }
        }))
    }

    /// Sends a request to the partition's leader, local or remote.
    pub(crate) async fn call_leader<R: Request>(
        &self,
        raft_group: RaftGroupId,
        request: R,
    ) -> Result<R::Response> {
        let here = (self.shard.node(), self.shard.id());
        let (node, shard) = self.remote_leader(raft_group).unwrap_or(Ok(here))?;
        self.router.call_node(node, shard, request).await
    }
}
