//! Consumer groups as their members see them: who asked for what, who was told what. Each promise of groups has a file
//! here. Nothing is known but what members tell; where several things may have happened, all of them are allowed.

mod committed;
mod fenced;
mod liveness;
mod owner;
mod rebalances;

pub use committed::CommitId;

use super::{Oracle, PartitionKey, TopicState};
use committed::Commits;
use fenced::Fences;
use owner::Owners;
use rebalances::RebalanceCauses;
use std::collections::BTreeMap;

/// A partition as groups name it, whatever life its topic's name is in.
pub type PartitionName = (String, u32);

/// Who speaks for a member.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Credentials {
    /// The generation that it belongs to.
    pub generation: i32,
    /// The id that the node gave it.
    pub member: String,
    /// The name of a static member.
    pub instance: Option<String>,
}

impl Credentials {
    /// The member, however often its process was started anew: a static one is known by its name.
    pub fn who(&self) -> &str {
        self.instance.as_ref().unwrap_or(&self.member)
    }
}

#[derive(Debug, Default)]
struct Group {
    owners: Owners,
    fences: Fences,
    commits: Commits,
    rebalances: RebalanceCauses,
}

/// All groups.
#[derive(Debug, Default)]
pub struct Groups(BTreeMap<String, Group>);

impl Groups {
    fn group(&mut self, name: &str) -> &mut Group {
        self.0.entry(name.to_string()).or_default()
    }

    /// The names of all groups.
    pub fn names(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    /// A node begins to start: the sessions of its groups begin anew, later than now.
    pub fn node_starts(&mut self, now: u64) {
        self.0.values_mut().for_each(|group| group.rebalances.node_starts(now));
    }

    /// The process is gone, and with it everything that was under way.
    pub fn process_gone(&mut self, now: u64) {
        for group in self.0.values_mut() {
            group.commits.end_all(now);
            group.fences.process_gone();
            group.rebalances.process_gone(now);
        }
    }

    /// Something is asked that may make the group rebalance: a join, or a member's leave. `returning` is the name of a
    /// static member that joins without an id.
    pub fn membership_request(&mut self, group: &str, returning: Option<&str>) {
        self.group(group).rebalances.membership_request(returning);
    }

    /// That has ended: with the generation that the member joined, or with anything else.
    pub fn membership_response(&mut self, group: &str, returning: Option<&str>, generation: Option<i32>) {
        self.group(group).rebalances.membership_response(returning, generation);
    }

    /// No answer came to a join or a leave: it may be carried out as long as the node lives.
    pub fn membership_response_lost(&mut self, group: &str) {
        self.group(group).rebalances.membership_response_lost();
    }

    /// A member left, and was told so.
    pub fn left(&mut self, group: &str, member: &str, now: u64) {
        self.group(group).fences.left(member, now);
    }

    /// The leader of a generation was told who belongs to it. Generations begin anew after a group that everybody had
    /// left was deleted.
    pub fn formed(
        &mut self,
        group: &str,
        generation: i32,
        members: impl IntoIterator<Item = String>,
        now: u64,
    ) {
        let of = self.group(group);
        if of.rebalances.is_recreated(generation, now) {
            (of.owners, of.fences) = (Owners::default(), Fences::default());
        }
        of.rebalances.formed(generation, members);
    }

    /// A member asked something at `asked_at` that was granted as to a living one.
    pub fn contact(&mut self, group: &str, by: &Credentials, requested_at: u64) {
        self.group(group).rebalances.contact(by, requested_at);
    }

    /// Positions are to be committed.
    pub fn commits(&mut self, group: &str, offsets: &[(PartitionName, u64)], now: u64) -> CommitId {
        self.group(group).commits.requested(offsets, now)
    }

    /// The node refused to commit them.
    pub fn commit_refused(&mut self, group: &str, id: CommitId) {
        self.group(group).commits.refused(id);
    }
}

impl Oracle {
    /// A member was told its assignment, for a question of `asked_at`; its session lasts so many nanoseconds.
    pub fn assigned(
        &mut self,
        group: &str,
        to: &Credentials,
        partitions: &[PartitionName],
        (requested_at, now): (u64, u64),
        session: u64,
    ) {
        let of = self.groups.group(group);
        of.owners.assigned(group, to, partitions, &mut self.findings);
        of.fences.assigned(to, now);
        of.rebalances.assigned(to, requested_at, session);
    }

    /// A living member was told that it must join again, or that it is none.
    pub fn told_to_rejoin(&mut self, group: &str, member: &Credentials, now: u64) {
        self.groups.group(group).rebalances.told_to_rejoin(group, member, now, &mut self.findings);
    }

    /// Positions that were asked for at `asked_at` are committed.
    pub fn committed(&mut self, group: &str, id: CommitId, by: &Credentials, requested_at: u64, now: u64) {
        let topics = &self.topics;
        let of = self.groups.group(group);
        of.fences.committed(group, by, requested_at, &mut self.findings);
        of.commits.acked(id, now, |(name, number)| {
            match topics.candidates(name, *number, requested_at, now)[..] {
                [key] => Some(key),
                _ => None,
            }
        });
    }

    /// Somebody asked at `asked_at` what is committed for a partition, through whichever protocol.
    pub fn committed_found(
        &mut self,
        group: &str,
        key: PartitionKey,
        found: Option<u64>,
        (requested_at, now): (u64, u64),
    ) {
        let run = self.topics.run(key.topic);
        if run.state == TopicState::Live {
            let part =
                committed::Part { key, name: (run.name.clone(), key.number), created_at: run.requested_at };
            let commits = &self.groups.group(group).commits;
            commits.found(group, &part, found, (requested_at, now), &mut self.findings);
        }
    }

    /// What is committed for all partitions, by native group.
    pub fn all_committed_found(&mut self, group: &str, found: &BTreeMap<u64, u64>, window: (u64, u64)) {
        let live = self.topics.live().flat_map(|run| run.keys().zip(&run.raft_groups));
        let parts: Vec<_> = live.map(|(key, (native, _))| (key, found.get(native).copied())).collect();
        for (key, found) in parts {
            self.committed_found(group, key, found, window);
        }
    }

    /// A group was left alone when all faults had ended; `left` says what it has not come to.
    pub fn final_progress(&mut self, group: &str, left: Option<String>) {
        liveness::check(group, left, &mut self.findings);
    }
}
