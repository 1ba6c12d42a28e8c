//! Hints, which a follower sends with its heartbeat responses. They affect latency, and never safety or the ISR.

use super::Driver;
use crate::ids::ReplicaId;
use crate::message::{HINT_SLOW, Message};

#[derive(Debug, Default)]
pub(super) struct Hints {
    is_slow: bool,
    /// The members whose last response had any.
    received: Vec<(ReplicaId, u64)>,
}

impl Hints {
    pub(super) fn own(&self) -> u64 {
        if self.is_slow { HINT_SLOW } else { 0 }
    }

    pub(super) fn record(&mut self, message: &Message) {
        if let Some(hints) = message.hints() {
            self.received.retain(|(id, _)| *id != message.from());
            self.received.extend((hints != 0).then_some((message.from(), hints)));
        }
    }
}

impl Driver {
    /// Sets whether this replica's drive is slower than its peers.
    pub fn set_slow(&mut self, is_slow: bool) {
        self.hints.is_slow = is_slow;
    }

    /// Whether this replica, or a follower by its last response, has a slow drive.
    pub fn is_slow(&self, id: ReplicaId) -> bool {
        match id == self.id() {
            true => self.hints.is_slow,
            false => self.hints.received.iter().any(|(from, hints)| *from == id && hints & HINT_SLOW != 0),
        }
    }
}
