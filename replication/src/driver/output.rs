//! The driver's output: Readys for the disk and the network, and committed entries for the state machine. No
//! message is released before the state that it depends on is durable, and no entry is delivered twice.

use super::Driver;
use crate::cause::LeaderChangeCause;
use crate::change;
use crate::conf::Conf;
use crate::entry::{Entry, EntryKind};
use crate::ids::Index;
use crate::ready::{Ready, Write};
use crate::state::{HardState, SnapshotPoint};
use crate::term_ids::TermIds;
use raft::eraftpb;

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
            let messages = std::mem::take(&mut self.raw.raft.msgs);
            if !self.raw.has_ready() {
                // Messages alone need no Ready, which is expensive. As there, only a leader's precede its
                // writes.
                if !messages.is_empty() {
                    self.post(messages, self.is_leader());
                }
                return;
            }
            self.raw.raft.msgs = messages;
            self.absorb();
        }
    }

    /// Processes one Ready of the `raft` crate.
    fn absorb(&mut self) {
        let mut ready = self.raw.ready();
        self.number = ready.number();
        let committed = ready.take_committed_entries();
        let write = Write {
            point: point_of(ready.snapshot()),
            hard_state: ready.hs().map(HardState::from_raft),
            entries: convert(ready.take_entries(), &mut self.spare),
            must_sync: ready.must_sync(),
        };
        let at_once = !ready.messages().is_empty();
        let messages = if at_once { ready.take_messages() } else { ready.take_persisted_messages() };
        // Raft expects the log view to contain whatever it hands out here.
        if let Some(point) = &write.point {
            self.committed.clear();
            self.raw.mut_store().install(point.clone());
            self.restore_term_ids(TermIds::default());
        }
        self.history.note_write(&write.entries);
        self.raw.mut_store().append(&write.entries);
        self.raw.advance_append_async(ready);
        shrink_idle(&mut self.raw.raft.raft_log.unstable.entries);
        self.begin_write(&write);
        self.post(messages, at_once);
        self.backlog.merge(write);
        self.apply(committed);
    }

    fn begin_write(&mut self, write: &Write) {
        let ballot = write.hard_state.map_or(self.ballot, |state| (state.term, state.vote));
        let new_ballot = std::mem::replace(&mut self.ballot, ballot) != ballot;
        if write.must_sync {
            let point = write.point.as_ref().map(|point| point.index.0);
            let payload_bytes = write.entries.iter().map(|entry| entry.data.len()).sum();
            self.in_flight.begin(self.number, new_ballot, point, payload_bytes);
        } else if self.in_flight.is_empty() {
            // There is nothing to wait for, but Raft must be notified or it would track this Ready forever.
            self.raw.on_persist_ready(self.number);
        }
    }

    fn post(&mut self, messages: Vec<eraftpb::Message>, at_once: bool) {
        if messages.is_empty() {
            return;
        }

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
    fn apply(&mut self, entries: Vec<eraftpb::Entry>) {
        let Some(last) = entries.last().map(|entry| entry.index) else { return };
        self.history.note_commit();
        let log_end = self.last_index();
        let taken = self.taken_early;
        for entry in entries.into_iter().filter(|entry| entry.index > taken.0) {
            let entry = Entry::from_raft(entry);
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
        let point = self.in_flight.complete(number);
        // The Readys between two pending writes had nothing to write.
        let done = self.in_flight.oldest().map_or(self.number, |oldest| oldest - 1);
        self.raw.on_persist_ready(done);
        if let Some(index) = point {
            // Raft does not advance its applied index by itself, and would look for entries that are gone.
            self.raw.advance_apply_to(index);
            self.applied = self.applied.max(Index(index));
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

fn convert(appended: Vec<eraftpb::Entry>, spare: &mut Vec<Entry>) -> Vec<Entry> {
    let mut entries = if appended.is_empty() { Vec::new() } else { std::mem::take(spare) };
    entries.reserve_exact(appended.len());
    entries.extend(appended.into_iter().map(Entry::from_raft));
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
        term: crate::ids::Term::from_raft(metadata.term),
        conf: Conf::from_raft(metadata.get_conf_state()),
    })
}
