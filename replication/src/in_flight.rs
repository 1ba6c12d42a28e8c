//! Writes in flight to the disk, and the messages that wait for them. A message is never released before the
//! state that it depends on is durable.

use crate::ids::{Index, Term};
use crate::message::Message;
use crate::ready::Write;
use std::collections::VecDeque;

/// How far some writes take the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogEnd {
    /// The index of their newest snapshot.
    pub(crate) point: Option<u64>,
    /// The last entry that they write after it.
    pub(crate) last_entry: Option<(Index, Term)>,
}

/// One Ready that must be durable before other replicas may learn of it.
#[derive(Debug)]
struct PendingWrite {
    number: u64,
    /// It contains a new term or vote.
    ballot: bool,
    end: LogEnd,
    payload_bytes: usize,
    held: Vec<Message>,
}

/// The Readys that must be durable and are not yet, in order. A Ready with only a commit index is not
/// included.
#[derive(Debug, Default)]
pub(crate) struct InFlightWrites {
    written: VecDeque<PendingWrite>,
    /// The newest Ready with a term or a vote.
    last_ballot: u64,
    /// Messages that may be sent with the next Ready.
    released: Vec<Message>,
}

impl InFlightWrites {
    /// Adds a Ready that must be durable.
    pub(crate) fn begin(&mut self, number: u64, ballot: bool, write: &Write) {
        if ballot {
            self.last_ballot = number;
        }
        let end = LogEnd {
            point: write.point.as_ref().map(|point| point.index.0),
            last_entry: write.entries.last().map(|entry| (entry.index, entry.term)),
        };
        let payload_bytes = write.entries.iter().map(|entry| entry.data.len()).sum();
        self.written.push_back(PendingWrite { number, ballot, end, payload_bytes, held: Vec::new() });
    }

    /// Whether no write is in flight.
    pub(crate) fn is_empty(&self) -> bool {
        self.written.is_empty()
    }

    /// Whether the writes in flight are within these limits.
    pub(crate) fn is_within(&self, writes: usize, payload_bytes: usize) -> bool {
        self.written.len() <= writes
            && self.written.iter().map(|written| written.payload_bytes).sum::<usize>() <= payload_bytes
    }

    /// Whether a snapshot is in flight.
    pub(crate) fn has_point(&self) -> bool {
        self.written.iter().any(|written| written.end.point.is_some())
    }

    /// The oldest Ready that is not durable.
    pub(crate) fn oldest(&self) -> Option<u64> {
        self.written.front().map(|written| written.number)
    }

    /// Queues the messages of the newest Ready, and returns how many must wait. `at_once` means that they
    /// need not wait for log entries, as for a leader. All messages wait for a pending term or vote: a sole
    /// voter leads before its term is on disk, and would reuse that term after a crash.
    pub(crate) fn send(&mut self, messages: Vec<Message>, at_once: bool) -> u32 {
        // A leader whose disk pauses has thousands of writes in flight, so it must not search them.
        if at_once && self.oldest().is_none_or(|oldest| oldest > self.last_ballot) {
            move_all(messages, &mut self.released);
            return 0;
        }
        let waits_for = self.written.iter_mut().rfind(|written| written.ballot || !at_once);
        match waits_for {
            Some(written) => {
                let held = messages.len() as u32;
                move_all(messages, &mut written.held);
                held
            }
            None => {
                move_all(messages, &mut self.released);
                0
            }
        }
    }

    /// Marks everything up to `number` as durable. Returns how far that takes the log.
    pub(crate) fn complete(&mut self, number: u64) -> LogEnd {
        let mut end = LogEnd::default();
        while self.oldest().is_some_and(|oldest| oldest <= number) {
            let written = self.written.pop_front().expect("just seen");
            // A snapshot discards the entries before it.
            match written.end.point {
                Some(_) => end = written.end,
                None => end.last_entry = written.end.last_entry.or(end.last_entry),
            }
            move_all(written.held, &mut self.released);
        }
        if self.written.is_empty() {
            self.written.shrink_to(4);
        }
        end
    }

    /// Whether any message may be sent.
    pub(crate) fn has_released(&self) -> bool {
        !self.released.is_empty()
    }

    /// Takes the messages that may be sent now.
    pub(crate) fn take_released(&mut self) -> Vec<Message> {
        std::mem::take(&mut self.released)
    }
}

/// An empty list takes over their vector, which saves an allocation.
fn move_all(mut messages: Vec<Message>, to: &mut Vec<Message>) {
    if to.is_empty() { *to = messages } else { to.append(&mut messages) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Entry, EntryKind, SnapshotPoint};

    fn message(to: u64) -> Message {
        Message::new(raft::eraftpb::Message { to, ..Default::default() })
    }

    fn out(in_flight: &mut InFlightWrites) -> Vec<u64> {
        in_flight.take_released().iter().map(|m| m.to().0).collect()
    }

    #[test]
    fn a_followers_message_waits_for_every_write_before_it() {
        let mut in_flight = InFlightWrites::default();
        in_flight.begin(1, false, &Write::default());
        in_flight.begin(2, false, &Write::default());
        in_flight.send(vec![message(7)], false);
        in_flight.complete(1);
        assert!(!in_flight.has_released());
        in_flight.complete(2);
        assert_eq!(out(&mut in_flight), [7]);
    }

    #[test]
    fn a_leaders_message_waits_for_terms_and_votes_only() {
        let mut in_flight = InFlightWrites::default();
        in_flight.begin(1, true, &Write::default());
        in_flight.begin(2, false, &Write::default());
        in_flight.send(vec![message(7)], true);
        assert!(!in_flight.has_released());
        in_flight.complete(1);
        assert_eq!(out(&mut in_flight), [7]);
        in_flight.send(vec![message(8)], true);
        assert_eq!(out(&mut in_flight), [8], "entries in flight do not delay a leader's message");
    }

    #[test]
    fn the_log_ends_at_the_last_durable_entry_after_the_last_durable_snapshot() {
        let entry = |index| {
            let data = bytes::Bytes::new();
            let entry = Entry { index: Index(index), term: Term(1), kind: EntryKind::Noop, data };
            Write { entries: vec![entry], ..Write::default() }
        };
        let point = Some(SnapshotPoint { index: Index(20), ..SnapshotPoint::default() });
        let writes = [entry(5), Write::default(), entry(6), Write { point, ..Write::default() }, entry(21)];
        let end_after = |number| {
            let mut in_flight = InFlightWrites::default();
            (1..).zip(&writes).for_each(|(number, write)| in_flight.begin(number, false, write));
            let LogEnd { point, last_entry } = in_flight.complete(number);
            (point, last_entry.map(|(index, _)| index.0))
        };
        let ends = [(None, Some(5)), (None, Some(6)), (Some(20), None), (Some(20), Some(21))];
        assert_eq!([2, 3, 4, 5].map(end_after), ends);
    }

    #[test]
    fn with_nothing_in_flight_messages_are_released_at_once() {
        let mut in_flight = InFlightWrites::default();
        in_flight.send(vec![message(7)], false);
        assert_eq!(out(&mut in_flight), [7]);
    }
}
