//! The Produce handler, the native hot path. It runs in the reader task and passes each batch from the receive buffer to the
//! shard without copying it. The shard completes the response through [`AckSink`](flumen_engine::AckSink).

use crate::connection::Connection;
use bytes::BytesMut;
use flumen_engine::{Ack, Acks};
use flumen_io::IoBackend;
use flumen_io::local::{Either, select2};
use flumen_model::{RaftGroupId, Result};
use flumen_rpc::needs_validation;
use flumen_wire::node::FrameKind;
use flumen_wire::{FRAME_HEADER_BYTES, PRODUCE_HEAD_BYTES, ProduceHead};
use std::rc::Rc;

impl<B: IoBackend> Connection<B> {
    /// Validates the batch in `body`, waits for capacity, and appends or forwards it.
    pub(crate) async fn handle_produce(self: &Rc<Self>, correlation: u32, body: &mut BytesMut) {
        let head = ProduceHead::split(body).map(|(head, _)| (head.group(), head.acks()));
        let mut validated = Ok(());
        if let Ok((raft_group, _)) = head {
            let batch = &body[PRODUCE_HEAD_BYTES..];
            self.shard.warn_of_future_timestamp(raft_group, batch, || {
                (self.client_id.clone(), self.transport.peer_addr())
            });
            if needs_validation(batch) {
                // Boxed to keep its state out of every idle connection's task.
                validated = Box::pin(self.validate(raft_group, batch)).await;
            }
        }
        // Wait after the validation, which may yield: the capacity must still be there when the batch is proposed.
        self.wait_for_capacity(FRAME_HEADER_BYTES + body.len()).await;
        match (head, validated) {
            // With acks=0, failures are not reported.
            (Ok((_, flumen_wire::Acks::None)), Err(_)) => {}
            (Ok((raft_group, flumen_wire::Acks::None)), Ok(())) => {
                let batch = body.split_off(PRODUCE_HEAD_BYTES);
                match self.remote_leader(raft_group) {
                    None => drop(self.shard.produce(raft_group, batch, Acks::None, None)),
                    Some(Ok(leader)) => self.forward_produce(leader, raft_group, batch, (Acks::None, None)),
                    Some(Err(_)) => {}
                }
            }
            (Ok((raft_group, acks)), Ok(())) => {
                self.produce(correlation, raft_group, acks, body.split_off(PRODUCE_HEAD_BYTES));
            }
            (Err(error), _) | (_, Err(error)) => {
                let slot = self.reserve_response(FrameKind::Produce, correlation, None);
                self.respond_error(slot, &error);
            }
        }
    }

    /// Validates a batch. If that has to wait, the earlier appends are flushed to the journal in the meantime.
    async fn validate(&self, raft_group: RaftGroupId, batch: &[u8]) -> Result<()> {
        let flush = async {
            self.shard.flush();
            std::future::pending().await
        };
        let (Either::Left(result) | Either::Right(result)) =
            select2(self.router.validate_batch(&self.shard, raft_group, batch), flush).await;
        result
    }

    fn produce(
        self: &Rc<Self>,
        correlation: u32,
        raft_group: RaftGroupId,
        acks: flumen_wire::Acks,
        batch: BytesMut,
    ) {
        let acks = match acks {
            flumen_wire::Acks::None | flumen_wire::Acks::Leader => Acks::Leader,
            flumen_wire::Acks::Quorum => Acks::Quorum,
        };
        let slot = self.reserve_response(FrameKind::Produce, correlation, Some(raft_group));
        let submitted = match self.remote_leader_or_redirect(raft_group) {
            None => self.shard.produce(raft_group, batch, acks, Some(Ack { sink: self.clone(), slot })),
            Some(leader) => {
                leader.map(|leader| self.forward_produce(leader, raft_group, batch, (acks, Some(slot))))
            }
        };
        if let Err(error) = submitted {
            self.respond_error(slot, &error);
        }
    }
}
