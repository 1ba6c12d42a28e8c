//! Consumer groups as their members observe them, with one file per invariant. The oracle knows only what
//! members report, and allows every history that is consistent with those reports.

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

/// A partition by topic name and number, as groups refer to it, regardless of the topic's incarnation.
pub type PartitionName = (String, u32);

/// The identity that a member sends with its requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Credentials {
    /// The generation id.
    pub generation: i32,
    /// The member id.
    pub member: String,
    /// The `group.instance.id` of a static member.
    pub instance: Option<String>,
}

impl Credentials {
    /// The member's identity across client restarts: the instance id if it is static, else the member id.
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

    /// The node is starting: all sessions restart, no earlier than `now`.
    pub fn node_starts(&mut self, now: u64) {
        self.0.values_mut().for_each(|group| group.rebalances.node_starts(now));
    }

    /// The node's process is gone, and with it all requests in flight.
    pub fn process_gone(&mut self, now: u64) {
        for group in self.0.values_mut() {
            group.commits.end_all(now);
            group.fences.process_gone();
            group.rebalances.process_gone(now);
        }
    }

    /// A join or leave is being sent, which may trigger a rebalance. `returning` is the instance id of a
    /// static member that joins without a member id.
    pub fn membership_request(&mut self, group: &str, returning: Option<&str>) {
        self.group(group).rebalances.membership_request(returning);
    }

    /// A join or leave has ended. `generation` is set if the member joined one.
    pub fn membership_response(&mut self, group: &str, returning: Option<&str>, generation: Option<i32>) {
        self.group(group).rebalances.membership_response(returning, generation);
    }

    /// A join or leave got no response: it may still take effect for as long as the node runs.
    pub fn membership_response_lost(&mut self, group: &str) {
        self.group(group).rebalances.membership_response_lost();
    }

    /// A member's leave succeeded.
    pub fn left(&mut self, group: &str, member: &str, now: u64) {
        self.group(group).fences.left(member, now);
    }

    /// The group leader received the member list of a generation. Generation ids restart if the group was
    /// deleted after all members had left.
    pub fn formed(
        &mut self,
        group: &str,
        generation: i32,
        members: impl IntoIterator<Item = String>,
        now: u64,
    ) {
        let of = self.group(group);
        if of.rebalances.is_recreated(generation, now) {
            of.owners = Owners::default();
            of.fences = Fences::default();
        }
        of.rebalances.formed(generation, members);
    }

    /// A request that a member sent at `requested_at` succeeded, which renewed its session.
    pub fn contact(&mut self, group: &str, by: &Credentials, requested_at: u64) {
        self.group(group).rebalances.contact(by, requested_at);
    }

    /// A commit is being sent.
    pub fn commits(&mut self, group: &str, offsets: &[(PartitionName, u64)], now: u64) -> CommitId {
        self.group(group).commits.requested(offsets, now)
    }

    /// The node refused a commit.
    pub fn commit_refused(&mut self, group: &str, id: CommitId) {
        self.group(group).commits.refused(id);
    }
}

impl Oracle {
    /// A member received its assignment for a request sent at `requested_at`. `session` is its session
    /// timeout in nanoseconds.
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

    /// A live member was told to rejoin, or that it is unknown.
    pub fn told_to_rejoin(&mut self, group: &str, member: &Credentials, now: u64) {
        self.groups.group(group).rebalances.told_to_rejoin(group, member, now, &mut self.findings);
    }

    /// A commit sent at `requested_at` was acked.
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

    /// Checks a committed offset that was fetched, through either protocol, by a request sent at
    /// `requested_at`.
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

    /// Checks the committed offsets of all partitions, given by Raft group.
    pub fn all_committed_found(&mut self, group: &str, found: &BTreeMap<u64, u64>, window: (u64, u64)) {
        let live = self.topics.live().flat_map(|run| run.keys().zip(&run.raft_groups));
        let parts: Vec<_> = live.map(|(key, (native, _))| (key, found.get(native).copied())).collect();
        for (key, found) in parts {
            self.committed_found(group, key, found, window);
        }
    }

    /// Checks a group's progress after all faults have ended. `left` describes what it has not consumed.
    pub fn final_progress(&mut self, group: &str, left: Option<String>) {
        liveness::check(group, left, &mut self.findings);
    }
}
