//! The Produce handler, the native hot path. It runs in the reader task and passes each batch from the
//! receive buffer to the shard without copying it. The shard completes the response through
//! [`AckSink`](flumen_engine::AckSink).

use crate::authorization::is_denial;
use crate::connection::Connection;
use crate::handlers::join_transaction;
use bytes::BytesMut;
use flumen_engine::Acks;
use flumen_engine::activity::Traffic;
use flumen_io::IoBackend;
use flumen_io::local::{Either, select2};
use flumen_model::security::QuotaKind;
use flumen_model::{RaftGroupId, Result};
use flumen_rpc::needs_validation;
use flumen_wire::node::AnyProduceHead;
use flumen_wire::{FRAME_HEADER_BYTES, FrameKind};
use std::rc::Rc;
use std::time::Duration;

impl<B: IoBackend> Connection<B> {
    /// Authorizes and validates the batch in `body`, waits for its quota and for capacity, and appends or
    /// forwards it. An error closes the connection.
    pub(crate) async fn handle_produce(self: &Rc<Self>, correlation: u32, body: &mut BytesMut) -> Result<()> {
        let head = AnyProduceHead::parse(body);
        let version = self.context.access.version();
        let mut validated =
            head.as_ref().map_or(Ok(()), |head| self.context.authorize_produce(head.raft_group));
        if let (Ok(head), Ok(())) = (&head, &validated) {
            let raft_group = head.raft_group;
            let batch = &body[head.bytes()..];
            self.context.traffic.received(&self.context.shard, raft_group, batch);
            let throttle_time = self.context.access.charge(QuotaKind::Produce, batch.len());
            if !throttle_time.is_zero() {
                Box::pin(self.throttle(throttle_time, head.acks)).await;
                if self.is_closed() {
                    return Ok(());
                }
            }
            self.context.shard.jobs().retention.warn_of_future_timestamp(raft_group, batch, || {
                (self.context.access.client_id(), self.context.peer)
            });
            if needs_validation(batch) {
                // Boxed to keep its state out of every idle connection's task.
                validated = Box::pin(self.validate(raft_group, &mut body[head.bytes()..])).await;
            }
        }

        // Wait after the validation, which may yield: the capacity must still be there when the batch is
        // proposed.
        self.wait_for_capacity(FRAME_HEADER_BYTES + body.len()).await;
        if let (Ok(head @ AnyProduceHead { acks: flumen_wire::Acks::None, .. }), Ok(())) = (&head, &validated)
            && self.context.shard.is_backlogged(head.raft_group, body.len() - head.bytes())
        {
            Box::pin(self.wait_for_followers(head.raft_group, body.len() - head.bytes())).await;
        }

        // The client's rights may have been revoked during the waits above.
        if let Ok(AnyProduceHead { raft_group, .. }) = head
            && self.context.access.version() != version
        {
            validated = validated.and_then(|()| self.context.authorize_produce(raft_group));
        }
        if let (Ok(AnyProduceHead { raft_group, .. }), Err(_)) = (&head, &validated) {
            self.context.traffic.sent(&self.context.shard, *raft_group, Traffic::ERROR);
        }

        match (head, validated) {
            // With acks=0 there is no response, so only closing the connection reports a denial, as in Kafka.
            (Ok(AnyProduceHead { acks: flumen_wire::Acks::None, .. }), Err(error)) if is_denial(&error) => {
                self.context.shard.flush();
                return Err(error);
            }
            // Other failures are not reported.
            (Ok(AnyProduceHead { acks: flumen_wire::Acks::None, .. }), Err(_)) => {}
            (Ok(head @ AnyProduceHead { raft_group, acks: flumen_wire::Acks::None, .. }), Ok(())) => {
                let batch = body.split_off(head.bytes());
                match self.context.remote_leader(raft_group) {
                    None => drop(self.context.shard.produce(raft_group, batch, Acks::None, None)),
                    Some(Ok(leader)) => self.forward_produce(leader, raft_group, batch, (Acks::None, None)),
                    Some(Err(_)) => {}
                }
            }
            (Ok(head), Ok(())) => self.produce(correlation, head, body),
            (Err(error), _) | (_, Err(error)) => {
                let slot = self.reserve_response(FrameKind::Produce, correlation, None);
                self.respond_error(slot, &error);
            }
        }
        Ok(())
    }

    /// Pauses the reader until a backlogged partition can accept a batch that its producer would not retry.
    async fn wait_for_followers(&self, raft_group: RaftGroupId, bytes: usize) {
        let shard = &self.context.shard;
        while !self.is_closed() {
            shard.wait_to_produce(raft_group, bytes).await;
            if !shard.is_backlogged(raft_group, bytes) {
                return;
            }
            shard.wait_for_followers().await;
        }
    }

    /// Pauses the reader. A keepalive to an acks=0 producer that has finished would reset its connection, and
    /// discard the batches that are still unread.
    async fn throttle(&self, throttle_time: Duration, acks: flumen_wire::Acks) {
        let backend = self.context.shard.backend();
        let until = backend.now().plus(throttle_time);
        // The pause counts neither as idle time nor as append latency.
        self.transport.mark_active(until);
        self.context.access.note_pause(until);
        self.pause(QuotaKind::Produce, until, acks != flumen_wire::Acks::None).await;
        self.transport.mark_active(backend.now());
    }

    /// Validates a batch. If that has to wait, the earlier appends are flushed to the journal in the
    /// meantime.
    async fn validate(&self, raft_group: RaftGroupId, batch: &mut [u8]) -> Result<()> {
        let flush = async {
            self.context.shard.flush();
            std::future::pending().await
        };
        let validation = async {
            let keyless = self.context.router.validate_batch(&self.context.shard, raft_group, batch).await?;
            join_transaction(&self.context, raft_group, batch).await.map(|()| keyless)
        };
        let (Either::Left(result) | Either::Right(result)) = select2(validation, flush).await;
        result?
            .check()
            .map_err(|error| self.context.shard.partition_name(raft_group).error(error.code, &error.message))
    }

    fn produce(self: &Rc<Self>, correlation: u32, head: AnyProduceHead, body: &mut BytesMut) {
        let acks = match head.acks {
            flumen_wire::Acks::None | flumen_wire::Acks::Leader => Acks::Leader,
            flumen_wire::Acks::Quorum => head.expected_offset(body).map_or(Acks::Quorum, Acks::Conditional),
        };

        let raft_group = head.raft_group;
        let batch = body.split_off(head.bytes());

        // The slot is reserved first: it fixes the order of the responses, and a duplicate is acknowledged at
        // once.
        let slot = self.reserve_response(FrameKind::Produce, correlation, Some(raft_group));
        let submitted = match self.context.remote_leader_or_redirect(raft_group) {
            None => {
                let ack = self.context.shard.timed_ack(
                    self.clone(),
                    slot,
                    raft_group,
                    self.transport.last_active(),
                );
                self.context.shard.produce(raft_group, batch, acks, Some(ack))
            }
            Some(leader) => {
                leader.map(|leader| self.forward_produce(leader, raft_group, batch, (acks, Some(slot))))
            }
        };

        // After an error the ack never fires, so the response is completed here.
        if let Err(error) = submitted {
            self.respond_error(slot, &error);
        }
    }
}
