//! The driver's output: Readys for the disk and the network, and committed entries for the state machine. No
//! message is released before the state that it depends on is durable, and no entry is delivered twice.
//!
//! The output comes straight from Raft's log, and `RawNode::ready` must never be called. Its Ready would copy
//! every entry twice, and cost more than all the rest of Raft's work for an append.

use super::Driver;
use crate::cause::LeaderChangeCause;
use crate::change;
use crate::conf::Conf;
use crate::entry::{Entry, EntryKind};
use crate::ids::{Index, Term};
use crate::in_flight::LogEnd;
use crate::ready::{Ready, Write};
use crate::state::{HardState, SnapshotPoint};
use crate::term_ids::TermIds;
use raft::{Unstable, eraftpb};
use std::ops::Range;

/// An empty buffer with a larger capacity is freed.
const IDLE_CAPACITY: usize = 16;

impl Driver {
    /// Takes all pending disk and network work, if any. Call it after each input, or once after several:
    /// batching them produces fewer journal groups.
    pub fn take_ready(&mut self) -> Option<Ready> {
        self.pump();
        // A leader stores the commit of batches with its next entries, or at its next tick. One without other
        // members needs no tick, since recovery commits all its durable entries.
        let writes =
            !self.backlog.is_empty() && (self.backlog.must_sync || self.is_commit_due || !self.is_leader());
        if !writes && !self.in_flight.has_released() {
            return None;
        }
        self.given = self.number;
        self.is_commit_due = false;
        let write = if writes { std::mem::take(&mut self.backlog) } else { Write::default() };
        Some(Ready { number: self.number, write, send: self.in_flight.take_released() })
    }

    /// Takes back the vector of a write's entries, for the next write.
    pub fn reuse(&mut self, mut entries: Vec<Entry>) {
        if (1..=IDLE_CAPACITY).contains(&entries.capacity()) {
            entries.clear();
            self.spare = entries;
        }
    }

    /// Moves Raft's pending output into the caller's queues.
    fn pump(&mut self) {
        loop {
            self.try_campaign();
            self.identify_term();
            if std::mem::take(&mut self.broadcast) && self.is_leader() && !self.is_alone() {
                self.raw.raft.bcast_append();
            }
            self.announce_commit();
            if !self.has_changes() {
                return self.post();
            }
            self.absorb();
        }
    }

    /// Whether there is anything to write or to apply.
    fn has_changes(&self) -> bool {
        let unstable = &self.raw.raft.raft_log.unstable;
        !unstable.entries.is_empty()
            || unstable.snapshot.is_some()
            || HardState::of(&self.raw.raft) != self.hard_state
            || !self.applicable().is_empty()
    }

    /// The entries that are committed and durable here, and not applied yet. A snapshot replaces those up to
    /// the log start.
    fn applicable(&self) -> Range<u64> {
        let log = &self.raw.raft.raft_log;
        log.applied.max(self.start().index.0) + 1..log.committed.min(log.persisted) + 1
    }

    /// Turns Raft's changes into the next Ready.
    fn absorb(&mut self) {
        self.number += 1;
        let state = HardState::of(&self.raw.raft);
        let before = std::mem::replace(&mut self.hard_state, state);
        let new_ballot = (state.term, state.vote) != (before.term, before.vote);
        let unstable = &mut self.raw.raft.raft_log.unstable;
        let point = unstable.snapshot.take().as_ref().and_then(point_of);
        let entries = take_entries(unstable, &mut self.spare);
        let write = Write {
            must_sync: new_ballot || point.is_some() || !entries.is_empty(),
            point,
            hard_state: (state != before).then_some(state),
            entries,
        };

        // Raft now looks for these in the log view.
        if let Some(point) = &write.point {
            self.committed.clear();
            self.raw.mut_store().install(point.clone());
            self.restore_term_ids(TermIds::default());
        }
        self.history.note_write(&write.entries);
        self.raw.mut_store().append(&write.entries);

        if write.must_sync {
            self.in_flight.begin(self.number, new_ballot, &write);
        }
        self.post();
        self.backlog.merge(write);
        self.apply();
    }

    /// Queues Raft's messages. Only a leader's precede its writes.
    #[inline]
    fn post(&mut self) {
        if !self.raw.raft.msgs.is_empty() {
            let messages = std::mem::take(&mut self.raw.raft.msgs);
            self.post_messages(messages, self.is_leader());
        }
    }

    fn post_messages(&mut self, messages: Vec<eraftpb::Message>, at_once: bool) {
        let mut parts = Vec::with_capacity(messages.len());
        for mut message in messages.into_iter().map(crate::Message::new) {
            if !is_consistent(&message.0) {
                self.counters.messages_malformed += 1;
                continue;
            } else if message.is_snapshot() {
                self.snapshots.retain(|(id, _)| *id != message.to());
                self.snapshots.push((message.to(), self.now_ticks));
            } else if message.is_heartbeat() {
                self.hints.reported = self.own_state();
                message.describe_sender(self.hints.reported);
                self.quiescence()
                    .inspect(|basis| message.mark_quiesced(*basis, !self.members().all_have_log()));
            }

            // The lease rests on these stamps. See `docs/development/safety.md`.
            let is_quiesced = self.is_quiesced();
            self.lease.stamp(&mut message, self.responses.ticks, is_quiesced);
            self.promise.stamp(&mut message);
            if self.members().needs_full_follower() {
                message.mark_for_quorum();
            }

            parts.pop_if(|earlier| message.supersedes(earlier));
            message.split(self.config.message_bytes_max, &mut parts);
        }

        // Each part names the term id before its own first entry, so this follows the split.
        parts.iter_mut().for_each(|part| self.history.identify(part));
        self.send_receipt(&parts);
        self.counters.messages_held += self.in_flight.send(parts, at_once);
    }

    /// Applies configuration changes in order, then reports the applied index to Raft.
    fn apply(&mut self) {
        let indexes = self.applicable();
        let Some(last) = indexes.clone().next_back() else { return };
        self.history.note_commit();
        let log_end = self.last_index();
        let taken = self.taken_early;
        for index in indexes {
            let entry = self.release_capacity(Index(index));
            if entry.index <= taken {
                continue;
            }
            if entry.kind == EntryKind::Conf {
                self.apply_conf(&entry);
            }
            self.is_commit_due |= entry.kind != EntryKind::Batch;
            self.committed.push(entry);
        }
        self.raw.advance_apply_to(last);
        // Raft appends the entry that leaves a joint configuration by itself, but does not broadcast it.
        self.broadcast |= self.last_index() > log_end;
    }

    /// Returns a committed entry, which then no longer counts toward Raft's limit on uncommitted bytes.
    fn release_capacity(&mut self, index: Index) -> Entry {
        let entry = self.raw.store().unapplied(index).clone();
        let counted = eraftpb::Entry { index: index.0, data: entry.data, ..Default::default() };
        self.raw.raft.reduce_uncommitted_size(std::slice::from_ref(&counted));
        Entry { data: counted.data, ..entry }
    }

    /// A change that Raft rejects here is rejected on every replica, and is applied as a no-op.
    fn apply_conf(&mut self, entry: &Entry) {
        let Ok(state) = self.raw.apply_conf_change(&change::decode(entry)) else { return };
        let conf = Conf::from_raft(&state);
        let votes = conf.is_voter(self.config.id);
        self.raw.mut_store().note_conf(entry.index, conf);
        if self.is_leader() && !votes {
            // Raft would keep it as the leader, and panic at its next commit.
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, 0);
            self.leader_change_cause = LeaderChangeCause::Reassignment;
            self.counters.step_downs += 1;
        }
        if !self.is_leader() {
            self.raw.raft.maybe_free_inflight_buffers();
        }
    }

    /// Reports that all Readys up to this number are durable. The messages and commits that waited for them
    /// come with the next [`Driver::take_ready`].
    ///
    /// # Panics
    /// If no such Ready was handed out.
    pub fn persisted(&mut self, number: u64) {
        assert!(number <= self.given, "only what was given can be durable");
        let LogEnd { point, last_entry } = self.in_flight.complete(number);
        if let Some(index) = point {
            self.raw.raft.on_persist_snap(index);
            // Raft does not advance its applied index by itself, and would look for entries that are gone.
            self.raw.advance_apply_to(index);
            self.applied = self.applied.max(Index(index));
        }
        if let Some((index, term)) = last_entry {
            self.raw.raft.on_persist_entries(index.0, term.raft());
        }
    }

    /// Moves the entries that are newly committed and durable here to `out`, in order and exactly once.
    /// Configuration changes among them are already applied.
    #[inline]
    pub fn take_committed(&mut self, out: &mut Vec<Entry>) {
        self.pump();
        out.append(&mut self.committed);
        shrink_idle(&mut self.committed);
    }

    /// Moves the log start to `to`, which must be durable as the start. The entries up to it are never
    /// requested again. Does nothing if the log already starts there or later, or if `to` is so far only
    /// applied early.
    ///
    /// # Panics
    /// If `to` is not applied, or differs from what [`Driver::point_at`] returns.
    pub fn compact(&mut self, to: SnapshotPoint) {
        assert!(to.index <= self.applied, "only what is applied can be cut off");
        if to.index > self.start().index && to.index <= self.applied_durably() {
            let known = self.raw.mut_store().compact(to.index);
            assert_eq!(known, to, "a start has the term and configuration that were in force there");
        }
    }

    /// The start of a log that is compacted at `index`: its term, and the configuration in effect **at that
    /// index**. `None` if the log does not contain it.
    pub fn point_at(&self, index: Index) -> Option<SnapshotPoint> {
        self.raw.store().point_at(index)
    }
}

/// Moves out the entries that Raft has appended since the last call.
fn take_entries(unstable: &mut Unstable, spare: &mut Vec<Entry>) -> Vec<Entry> {
    if unstable.entries.is_empty() {
        return Vec::new();
    }
    let mut entries = std::mem::take(spare);
    entries.reserve_exact(unstable.entries.len());
    entries.extend(unstable.entries.drain(..).map(Entry::from_raft));
    unstable.offset += entries.len() as u64;
    unstable.entries_size = 0;
    shrink_idle(&mut unstable.entries);
    entries
}

/// Detects a bug of the `raft` crate. It batches new entries into a pending message to the same follower. If
/// that message has no entries yet, it checks neither that they follow the message's index nor that the term
/// is current, so the follower would acknowledge indexes that it does not have. Such a message is dropped;
/// Raft treats that as network loss and resends.
fn is_consistent(m: &eraftpb::Message) -> bool {
    match (m.entries.first(), m.entries.last()) {
        (Some(first), Some(last)) => {
            let dense = last.index == m.index + m.entries.len() as u64;
            first.index == m.index + 1 && dense && last.term <= m.term
        }
        _ => true,
    }
}

/// Keeps ten thousand idle Raft groups from each retaining the memory of their largest burst.
fn shrink_idle<T>(buffer: &mut Vec<T>) {
    if buffer.is_empty() && buffer.capacity() > IDLE_CAPACITY {
        *buffer = Vec::new();
    }
}

fn point_of(snapshot: &eraftpb::Snapshot) -> Option<SnapshotPoint> {
    if snapshot.is_empty() {
        return None;
    }
    let metadata = snapshot.get_metadata();
    Some(SnapshotPoint {
        index: Index(metadata.index),
        term: Term::from_raft(metadata.term),
        conf: Conf::from_raft(metadata.get_conf_state()),
    })
}
