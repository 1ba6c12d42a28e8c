//! The times at which nodes applied each version of the security tables. From then on, a user whose rights
//! that version lacks must get nothing new from the node.

use std::collections::BTreeMap;

/// A node's index, and the time at which its process started. A new process counts separately, because a
/// power loss may take a change from a node that had applied it before its own copy was durable.
pub(in crate::cluster) type Process = (usize, u64);

/// What the nodes have reported.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Revocations {
    /// For each process, the first time at which all of its shards were seen with each version.
    applied: BTreeMap<Process, BTreeMap<u64, u64>>,
}

impl Revocations {
    /// Records that all shards of a process had at least this version at time `at`.
    pub(in crate::cluster) fn applied(&mut self, process: Process, version: u64, at: u64) {
        self.applied.entry(process).or_default().entry(version).or_insert(at);
    }

    /// The time since which a process is known to have applied a version.
    pub(in crate::cluster) fn applied_at(&self, process: Process, version: u64) -> Option<u64> {
        self.applied.get(&process)?.range(version..).map(|(_, at)| *at).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_counts_as_applied_from_the_first_report_of_it_or_a_later_one() {
        let mut revocations = Revocations::default();
        [(3, 10), (5, 20), (5, 30)]
            .into_iter()
            .for_each(|(version, at)| revocations.applied((0, 1), version, at));
        let applied_at = |version| revocations.applied_at((0, 1), version);
        assert_eq!([3, 4, 5, 6].map(applied_at), [Some(10), Some(20), Some(20), None]);
        assert_eq!(revocations.applied_at((0, 40), 3), None);
    }
}
