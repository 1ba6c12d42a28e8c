//! The send queues of one link. Control messages and log messages are queued separately, so that no heartbeat
//! or vote waits behind a megabyte of records, which would cause elections on busy links. Both queues are
//! bounded; overflow is dropped and Raft resends it. A third queue, of RPC requests, alternates with them. No
//! I/O.

use crate::frame::{self, FrameBuilder, Heartbeat};
use bytes::Bytes;
use flumen_model::RaftGroupId;
use flumen_model::node::limits::{
    PEER_FRAME_BYTES, PEER_FRAME_MESSAGES_MAX, PEER_MESSAGE_BYTES_MAX, PEER_QUEUE_BYTES_MAX,
    PEER_QUEUE_MESSAGES_MAX,
};
use flumen_replication::Message;
use std::collections::VecDeque;

type Queue = VecDeque<(RaftGroupId, Message)>;

/// The control, log and request queues of one link.
#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    /// The node's heartbeat, which the link sends first.
    pub(crate) heartbeat: Option<Heartbeat>,
    /// Heartbeats, votes and responses.
    control: Queue,
    /// Log messages, whose order matters.
    log: Queue,
    log_bytes: usize,
    /// Requests, each a frame of its own.
    requests: VecDeque<Vec<Bytes>>,
    requests_bytes: usize,
    /// The last write carried requests.
    sent_requests_last: bool,
    /// A vector to reuse.
    spare: Vec<Bytes>,
}

impl Outgoing {
    /// Queues a message, or returns it if the queue is full.
    pub(crate) fn push(&mut self, raft_group: RaftGroupId, message: Message) -> Option<Message> {
        let of_log = message.carries_log();
        let bytes = if of_log { bytes_of(&message) } else { 0 };
        let fits = !of_log || self.log.is_empty() || self.log_bytes + bytes <= PEER_QUEUE_BYTES_MAX;
        let queue = if of_log { &mut self.log } else { &mut self.control };
        // A message that the peer rejects as too large would break the link repeatedly.
        if !fits || queue.len() >= PEER_QUEUE_MESSAGES_MAX || bytes > PEER_MESSAGE_BYTES_MAX {
            return Some(message);
        }
        self.log_bytes += bytes;
        queue.push_back((raft_group, message));
        None
    }

    /// Queues a request; returns false if the queue is full.
    pub(crate) fn push_request(&mut self, rpc_frame: Vec<Bytes>) -> bool {
        let frame = frame::rpc_frame(rpc_frame);
        let bytes = bytes_in(&frame);
        if !self.requests.is_empty() && self.requests_bytes + bytes > PEER_QUEUE_BYTES_MAX {
            return false;
        }
        self.requests_bytes += bytes;
        self.requests.push_back(frame);
        true
    }

    fn take_requests(&mut self) -> Vec<Bytes> {
        let mut slices = Vec::new();
        let mut bytes = 0;
        while let Some(frame) = self.requests.pop_front_if(|_| bytes < PEER_FRAME_BYTES) {
            bytes += bytes_in(&frame);
            slices.extend(frame);
        }
        self.requests_bytes -= bytes;
        slices
    }

    /// The slices for the next write; `None` if all queues are empty. Raft messages share one frame.
    pub(crate) fn take(&mut self) -> Option<Vec<Bytes>> {
        let has_messages = !(self.control.is_empty() && self.log.is_empty());
        let is_turn_of_messages = has_messages && self.sent_requests_last;
        self.sent_requests_last = !self.requests.is_empty() && !is_turn_of_messages;
        if self.sent_requests_last {
            return Some(self.take_requests());
        }
        if !has_messages {
            return None;
        }
        let mut frame = FrameBuilder::new(std::mem::take(&mut self.spare));
        let control = self.control.len().min(PEER_FRAME_MESSAGES_MAX);
        self.control.drain(..control).for_each(|(raft_group, message)| frame.add(raft_group, &message));
        // The first log message always fits, whatever its size and however many control messages there are.
        let bytes_max = frame.bytes() + PEER_FRAME_BYTES;
        for _ in 0..PEER_FRAME_MESSAGES_MAX {
            let Some((raft_group, message)) = self.log.pop_front_if(|_| frame.bytes() < bytes_max) else {
                break;
            };
            self.log_bytes -= bytes_of(&message);
            frame.add(raft_group, &message);
        }
        Some(frame.finish())
    }

    /// Takes back the emptied vector of the last write.
    pub(crate) fn reuse(&mut self, emptied: Vec<Bytes>) {
        self.spare = emptied;
    }

    /// Drops all queued data and frees the memory of a burst.
    pub(crate) fn clear(&mut self) {
        *self = Outgoing::default();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.control.is_empty() && self.log.is_empty() && self.requests.is_empty() && self.heartbeat.is_none()
    }
}

fn bytes_in(slices: &[Bytes]) -> usize {
    slices.iter().map(Bytes::len).sum()
}

fn bytes_of(message: &Message) -> usize {
    Message::MEMORY_BYTES + message.payload_bytes()
}
