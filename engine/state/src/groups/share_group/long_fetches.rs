//! The coordinator's notes on members of ordered queues that may be running a long fetch. The nodes that keep a
//! member's locks request them every second and remember them, so a note is short-lived.

use super::Departure;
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

/// The last report on each member of a group that has left, and until when it holds.
type Departures = BTreeMap<Box<str>, (Departure, Mono)>;

#[derive(Debug, Default)]
pub(super) struct LongFetches {
    /// Member ids are unique across groups.
    notes: BTreeMap<Member, Note>,
    departed: BTreeMap<Box<str>, Departures>,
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

    pub(super) fn record_departure(&mut self, group: &str, id: &str, report: (Departure, Mono), now: Mono) {
        // A new coordinator has not seen it leave.
        self.record_leave(id, now);
        self.departed.entry(group.into()).or_default().insert(id.into(), report);
    }

    pub(super) fn departed(&self, group: &str) -> Option<&Departures> {
        self.departed.get(group)
    }

    pub(super) fn sweep(&mut self, now: Mono) {
        self.departed.retain(|_, members| {
            members.retain(|_, (_, until)| *until > now);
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
