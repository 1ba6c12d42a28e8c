//! Incremental checkpoints of a large state machine, which keeps running meanwhile. Each part is durable
//! before the next is serialized, so the checkpoint's size affects neither memory use nor the latency of
//! other appends.

use super::checkpointer::part_frame;
use super::{AppendPurpose, ShardLog};
use crate::frames;
use crate::journal::{FrameKind, Ticket};
use crate::raft_group_log::RaftGroupLog;
use bytes::{BufMut, BytesMut};
use flumen_io::IoBackend;
use flumen_model::Pieces;
use flumen_replication::Write;

/// The size of one part. Serializing and writing it occupies the core for about 50 µs.
const PART_BYTES: usize = 64 * 1024;

impl<B: IoBackend> ShardLog<B> {
    /// Queues the checkpoint of a Raft group without segments, at its current applied index. If a crash or
    /// shutdown interrupts it, the previous checkpoint stays in effect.
    pub(super) async fn checkpoint_in_parts(&self, log: &RaftGroupLog<B>, machine: Pieces) {
        log.forget_machine();
        let state = log.state().clone();
        let incarnation = log.incarnation();
        let raft_group = log.raft_group();
        let point = state.start.clone();
        let sequence = self.next_checkpoint();
        // The machine snapshot is the last field: replace its length, and append its bytes.
        let mut ready = BytesMut::from(&state.encode()[..]);
        ready.truncate(ready.len() - size_of::<u32>());
        ready.put_u32_le(u32::try_from(machine.bytes).expect("a checkpoint stays under 4 GiB"));
        let mut left = ready.len() + machine.bytes;
        let mut number = 0;
        for piece in machine.pieces {
            ready.put_slice(&piece);
            while ready.len() >= PART_BYTES && left > PART_BYTES {
                let part = ready.split_to(PART_BYTES).freeze();
                left -= PART_BYTES;
                let frame = part_frame(FrameKind::CheckpointPart, raft_group, &point, sequence, number, part);
                let ticket = self.journal.append(vec![frame]);
                self.in_flight.borrow_mut().push_back((ticket, AppendPurpose::Part { raft_group }));
                number += 1;
                if !self.is_written(ticket).await || log.is_removed() || log.incarnation() != incarnation {
                    return;
                }
            }
        }
        assert_eq!(ready.len(), left, "the snapshot has its declared size");
        let last = part_frame(FrameKind::Checkpoint, raft_group, &point, sequence, number, ready.freeze());
        // A vote cast meanwhile precedes this last part in the journal, and the checkpoint has an older hard
        // state. So the current hard state is written again after it.
        let vote = Write { hard_state: Some(log.state().hard_state), ..Write::default() };
        let frames = std::iter::once(last).chain(frames::of_write(raft_group, &vote));
        let ticket = self.journal.append(frames);
        self.in_flight.borrow_mut().push_back((ticket, AppendPurpose::Checkpoint { raft_group, point }));
    }

    /// Waits until an append is durable. Returns false if the log closes first.
    async fn is_written(&self, ticket: Ticket) -> bool {
        let waits = || self.in_flight.borrow().front().is_some_and(|(oldest, _)| *oldest <= ticket);
        while waits() && !self.closing.get() {
            self.capacity_freed.notified().await;
        }
        !waits()
    }
}
