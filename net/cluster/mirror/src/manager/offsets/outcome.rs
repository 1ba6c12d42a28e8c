//! The outcome of a round over the source's groups, and what it means for a promotion.

use super::UnmatchedGroups;
use crate::api::{GroupKind, GroupState, GroupStatus};
use flumen_model::{Error, Result};
use std::collections::BTreeSet;

#[derive(Clone)]
pub(in crate::manager) struct GroupOutcome {
    pub(in crate::manager) status: GroupStatus,
    /// The mirrored topics in which it has offsets. A failed group without any may have them in all.
    pub(super) topics: BTreeSet<String>,
    /// The mirrored topics in which the group's offsets here are not known to be final.
    pub(super) unsettled: BTreeSet<String>,
    /// How its consumers would miss records after a promotion.
    pub(super) loss: Option<String>,
    /// The note on an offset that is lower here, because the source's is beyond the end of its partition.
    pub(super) capped: Option<String>,
}

impl GroupOutcome {
    pub(super) fn new(name: &str, kind: GroupKind) -> Self {
        let status = GroupStatus { name: format!("{name:.255}"), kind, ..GroupStatus::default() };
        GroupOutcome { status, topics: BTreeSet::new(), unsettled: BTreeSet::new(), loss: None, capped: None }
    }

    /// The most serious state stays.
    pub(super) fn set(&mut self, state: GroupState) {
        self.status.state = self.status.state.min(state);
    }

    pub(super) fn note(&mut self, note: String) {
        self.status.notes.push(note);
    }

    pub(super) fn fail(&mut self, error: Error) {
        self.set(GroupState::Failed);
        self.status.notes.insert(0, error.message);
    }

    pub(in crate::manager) fn title(&self) -> String {
        let kind = match self.status.kind {
            GroupKind::Consumer => "group",
            GroupKind::Share => "share group",
            GroupKind::Queue => "queue",
        };
        format!("{kind} {}", self.status.name)
    }

    /// Why it blocks the promotion of some topics, apart from their own lag.
    pub(in crate::manager) fn blocker(&self) -> Option<String> {
        match self.status.state {
            GroupState::Failed => {
                Some(format!("failed to copy the offsets of {}: {}", self.title(), self.status.notes[0]))
            }
            GroupState::Active | GroupState::Behind => Some(self.unsettled_cause()),
            _ => None,
        }
    }

    fn unsettled_cause(&self) -> String {
        let cause = match self.status.state {
            GroupState::Behind => "are not copied yet; retry",
            _ => "still move at the source; stop its consumers there",
        };
        format!("the offsets of {} {cause}", self.title())
    }
}

#[derive(Default)]
pub(in crate::manager) struct Outcome {
    /// False until a controller has finished its first round.
    pub(in crate::manager) is_read: bool,
    /// Why some groups may be missing.
    pub(in crate::manager) failure: Option<String>,
    /// The outcome of each group, starting with the groups that need attention.
    pub(in crate::manager) groups: Vec<GroupOutcome>,
    pub(in crate::manager) warnings: Vec<String>,
    /// Notices that only a promotion shows.
    pub(super) remarks: Vec<String>,
    pub(in crate::manager) unmatched: UnmatchedGroups,
    /// Notes on the groups that have consumed only in this cluster, if the round has looked for them.
    pub(in crate::manager) not_compared: Vec<String>,
}

impl Outcome {
    pub(super) fn note(&mut self, result: Result<()>) {
        if let (None, Err(error)) = (&self.failure, result) {
            self.failure = Some(format!("failed to copy the offsets of the groups: {}", error.message));
        }
    }

    pub(in crate::manager) fn has_failed(&self) -> bool {
        self.failure.is_some() || self.groups.iter().any(|group| group.status.state == GroupState::Failed)
    }

    /// Whether waiting may change the offsets in a topic, or show that they are final.
    pub(in crate::manager) fn is_unsettled(&self, topic: &str) -> bool {
        self.groups.iter().any(|group| group.unsettled.contains(topic))
    }

    /// Why a topic's committed offsets are not known to be copied.
    pub(in crate::manager) fn blocker(&self, topic: &str, must_be_final: bool) -> Option<String> {
        let of_copied = self.failure.clone().or_else(|| {
            self.groups.iter().find_map(|group| match group.status.state {
                GroupState::Failed if group.topics.is_empty() || group.topics.contains(topic) => {
                    group.blocker()
                }
                _ => (must_be_final && group.unsettled.contains(topic)).then(|| group.unsettled_cause()),
            })
        });
        // Such groups lose no record, so they cause no gap in a forced promotion.
        of_copied.or_else(|| self.unmatched.blocker(|name| name == topic).filter(|_| must_be_final))
    }

    /// The groups that would miss records after a promotion.
    pub(in crate::manager) fn losses(&self) -> impl Iterator<Item = String> {
        self.groups.iter().filter_map(|group| Some(format!("{}: {}", group.title(), group.loss.as_ref()?)))
    }

    /// The groups with an offset that the copy cannot have.
    pub(in crate::manager) fn capped(&self) -> impl Iterator<Item = String> {
        self.groups.iter().filter_map(|group| Some(format!("{}: {}", group.title(), group.capped.as_ref()?)))
    }

    /// What applications will notice after a promotion.
    pub(in crate::manager) fn notices(&self) -> Vec<String> {
        let groups = self.groups.iter().filter(|group| group.status.state != GroupState::Failed);
        let notes = groups
            .flat_map(|group| group.status.notes.iter().map(|note| format!("{}: {note}", group.title())));
        self.losses()
            .chain(self.warnings.clone())
            .chain(self.capped())
            .chain(notes)
            .chain(self.remarks.clone())
            .collect()
    }
}
