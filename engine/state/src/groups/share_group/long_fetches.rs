//! The coordinator's notes on members of ordered queues that may be running a long fetch. The nodes that keep a
//! member's locks request them every second and remember them, so a note is short-lived.

use crate::shares::Member;
use flumen_model::Mono;
use std::collections::BTreeMap;
use std::time::Duration;

const KEPT_FOR: Duration = Duration::from_secs(60);
/// Every clean exit adds a note too.
const NOTES_MAX: usize = 100_000;

/// The facts about one member.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Note {
    pub(super) has_left: bool,
    /// The latest time until which one of its sessions may need its locks.
    pub(super) needs_until: Mono,
    expires_at: Mono,
}

#[derive(Debug, Default)]
pub(super) struct LongFetches {
    /// Member ids are unique across groups.
    notes: BTreeMap<Member, Note>,
    /// Until when the members that have left but are connected count as alive, by group and id.
    connected: BTreeMap<Box<str>, BTreeMap<Box<str>, Mono>>,
}

impl LongFetches {
    pub(super) fn record_leave(&mut self, id: &str, now: Mono) {
        if let Some(note) = self.note_of(id, now) {
            (note.has_left, note.expires_at) = (true, now.plus(KEPT_FOR));
        }
    }

    pub(super) fn record_join(&mut self, id: &str) {
        if let Some(note) = self.notes.get_mut(&Member::of_kafka_id(id)) {
            note.has_left = false;
        }
    }

    /// Notes that a session may need its locks until then, and returns all that is known of its member.
    pub(super) fn record_need(&mut self, id: &str, until: Mono, now: Mono) -> Note {
        let Some(note) = self.note_of(id, now) else { return Note::default() };
        note.needs_until = until.max(note.needs_until);
        *note
    }

    pub(super) fn record_connected(&mut self, group: &str, id: &str, alive_until: Mono, now: Mono) {
        // A new coordinator has not seen it leave.
        self.record_leave(id, now);
        self.connected.entry(group.into()).or_default().insert(id.into(), alive_until);
    }

    /// The members of a group that have left but are connected, with the time until which each counts as alive.
    pub(super) fn connected(&self, group: &str) -> Option<&BTreeMap<Box<str>, Mono>> {
        self.connected.get(group)
    }

    pub(super) fn sweep(&mut self, now: Mono) {
        self.connected.retain(|_, members| {
            members.retain(|_, alive_until| *alive_until > now);
            !members.is_empty()
        });
        self.notes.retain(|_, note| note.expires_at > now);
    }

    fn note_of(&mut self, id: &str, now: Mono) -> Option<&mut Note> {
        let member = Member::of_kafka_id(id);
        if self.notes.len() >= NOTES_MAX {
            return self.notes.get_mut(&member);
        }
        Some(self.notes.entry(member).or_insert(Note { expires_at: now.plus(KEPT_FOR), ..Note::default() }))
    }
}
