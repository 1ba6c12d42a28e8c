//! A committed position is the one that was committed last: it survives every crash, and never moves by itself. Commits
//! of several members may be under way at once, and some never get an answer; so a position is right when any order of
//! what overlapped leads to it.

use super::super::invariant::{Findings, Invariant};
use super::super::partition::PartitionKey;
use super::PartitionName;
use std::collections::BTreeMap;

/// No question for positions is under way for longer, in nanoseconds.
const REQUEST_DURATION_MAX: u64 = 60_000_000_000;

/// A commit's name, never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommitId(u64);

/// One position of a commit.
#[derive(Debug)]
struct Commit {
    id: CommitId,
    offset: u64,
    requested_at: u64,
    /// When it was acked, and of which life of the topic, where that is certain.
    acked: Option<(PartitionKey, u64)>,
    /// It has been carried out by then, or never is.
    over_at: Option<u64>,
}

/// A partition of one life of its topic's name.
pub(super) struct Part {
    pub(super) key: PartitionKey,
    pub(super) name: PartitionName,
    pub(super) created_at: u64,
}

/// All commits of a group that a position may come from.
#[derive(Debug, Default)]
pub(super) struct Commits {
    count: u64,
    /// When anything was last asked or acked.
    latest: u64,
    of: BTreeMap<PartitionName, Vec<Commit>>,
}

impl Commits {
    pub(super) fn requested(&mut self, offsets: &[(PartitionName, u64)], now: u64) -> CommitId {
        (self.count, self.latest) = (self.count + 1, now);
        let id = CommitId(self.count);
        for (name, offset) in offsets {
            let commit = Commit { id, offset: *offset, requested_at: now, acked: None, over_at: None };
            self.of.entry(name.clone()).or_default().push(commit);
        }
        id
    }

    pub(super) fn refused(&mut self, id: CommitId) {
        self.of.values_mut().for_each(|commits| commits.retain(|commit| commit.id != id));
    }

    pub(super) fn acked(
        &mut self,
        id: CommitId,
        now: u64,
        incarnation: impl Fn(&PartitionName) -> Option<PartitionKey>,
    ) {
        self.latest = now;
        for (name, commits) in &mut self.of {
            if let Some(commit) = commits.iter_mut().find(|commit| commit.id == id) {
                commit.acked = incarnation(name).map(|key| (key, now));
                commit.over_at = Some(now);
                forget(commits, now.saturating_sub(REQUEST_DURATION_MAX));
            }
        }
    }

    /// Nothing that was asked is under way any more. The end of a process is known less exactly than its last answers.
    pub(super) fn end_all(&mut self, now: u64) {
        let now = now.max(self.latest);
        for commit in self.of.values_mut().flatten() {
            commit.over_at.get_or_insert(now);
        }
    }

    /// What is committed for a partition was told, for a question that was under way in this window.
    pub(super) fn found(
        &self,
        group: &str,
        part: &Part,
        found: Option<u64>,
        (requested_at, now): (u64, u64),
        findings: &mut Findings,
    ) {
        let commits = self.of.get(&part.name).map_or(&[][..], Vec::as_slice);
        let settled = |commit: &&Commit| {
            commit.acked.is_some_and(|(key, acked_at)| key == part.key && acked_at <= requested_at)
        };
        let is_replaced = |one: &Commit| {
            one.over_at.is_some_and(|over| {
                over < part.created_at
                    || commits.iter().filter(settled).any(|newer| over <= newer.requested_at)
            })
        };
        let may_be = |commit: &&Commit| {
            commit.requested_at <= now
                && commit.acked.is_none_or(|(key, _)| key == part.key)
                && !is_replaced(commit)
        };
        let fits = match found {
            Some(offset) => commits.iter().filter(may_be).any(|commit| commit.offset == offset),
            None => !commits.iter().any(|commit| settled(&commit)),
        };
        if !fits {
            let wanted: Vec<_> = commits.iter().filter(may_be).map(|commit| commit.offset).collect();
            let what =
                format!("{group} has {found:?} committed for {}; it may be one of {wanted:?}", part.key);
            findings.report(Invariant::GroupOffsetKept, what);
        }
    }
}

/// Forgets what no question that is under way can be answered with.
fn forget(commits: &mut Vec<Commit>, before: u64) {
    let settled = commits.iter().filter(|commit| commit.acked.is_some_and(|(_, at)| at <= before));
    let newest = settled.map(|commit| commit.requested_at).max().unwrap_or(0);
    commits.retain(|commit| commit.over_at.is_none_or(|over| over > newest));
}
