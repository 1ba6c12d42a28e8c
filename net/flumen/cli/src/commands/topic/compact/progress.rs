//! The progress of `flumen topic compact`: each replica's report compared with its partition's target. No
//! I/O.

use crate::commands::topic::compaction_state::{Replica, State, is_held};
use crate::print::units;
use flumen_model::{NodeId, Offset, PartitionNumber};
use flumen_wire::node::{CompactionTarget, ReplicaCompaction};
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::ops::Range;

/// The most partitions or replicas that the text lists.
const LISTED_MAX: usize = 20;

#[derive(Default)]
struct PartitionProgress {
    /// The first target that a leader accepted, or else the latest error. A later target would never be
    /// reached while producers write.
    target: Option<CompactionTarget>,
    replicas: Vec<ReplicaCompaction>,
    /// The size of the largest replica before the request. A follower may not have the newest records yet.
    bytes_before: u64,
    /// The nodes that were seen cleaning.
    started: BTreeSet<NodeId>,
    /// Those that were seen held afterwards. They retry forever, so their further attempts are not progress.
    failed: BTreeSet<NodeId>,
}

impl PartitionProgress {
    fn accepted(&self) -> Option<&CompactionTarget> {
        self.target.as_ref().filter(|target| target.error.is_empty())
    }

    fn is_ordered(&self) -> bool {
        self.accepted()
            .is_some_and(|target| self.replicas.iter().any(|one| one.report.ordered_up_to >= target.up_to))
    }

    fn state(&self, replica: &ReplicaCompaction) -> State {
        let state = State::of(replica);
        let report = &replica.report;
        let Some(target) = self.accepted().filter(|_| state != State::Offline) else {
            return if state == State::Idle { State::Waiting } else { state };
        };
        // A request may only raise the horizon, and followers receive that order after the leader.
        let has_newest_order =
            self.replicas.iter().all(|other| other.report.ordered_horizon <= report.ordered_horizon);
        let is_past_order = report.ordered_up_to > target.up_to || (!report.is_pending && has_newest_order);
        match state {
            // A batch that has to stay whole keeps the cleaned offset low.
            State::Held if report.cleaned < target.up_to => State::Held,
            _ if report.passed >= target.up_to && is_past_order => State::Done,
            State::Cleaning if is_held(report) && self.failed.contains(&replica.node) => State::Held,
            State::Idle => State::Waiting,
            state => state,
        }
    }
}

/// What is known about the compaction of one topic.
pub(super) struct Progress(Vec<PartitionProgress>);

impl Progress {
    /// Starts with the reports from before the request.
    pub(super) fn new(partitions: usize, before: Vec<ReplicaCompaction>) -> Progress {
        let mut progress = Progress((0..partitions).map(|_| PartitionProgress::default()).collect());
        progress.update(before);
        for partition in &mut progress.0 {
            partition.bytes_before = partition.replicas.iter().map(|one| one.report.bytes).max().unwrap_or(0);
        }
        progress
    }

    /// The partitions for which no replica has a compaction order up to the target.
    pub(super) fn unordered(&self) -> Vec<PartitionNumber> {
        (0..)
            .zip(&self.0)
            .filter(|(_, one)| !one.is_ordered())
            .map(|(number, _)| PartitionNumber(number))
            .collect()
    }

    pub(super) fn add_targets(&mut self, targets: Vec<CompactionTarget>) {
        for target in targets {
            if let Some(partition) =
                self.0.get_mut(target.partition.0 as usize).filter(|one| one.accepted().is_none())
            {
                partition.target = Some(target);
            }
        }
    }

    pub(super) fn update(&mut self, replicas: Vec<ReplicaCompaction>) {
        self.0.iter_mut().for_each(|partition| partition.replicas.clear());
        for replica in replicas {
            if let Some(partition) = self.0.get_mut(replica.partition.0 as usize) {
                match State::of(&replica) {
                    State::Cleaning => drop(partition.started.insert(replica.node)),
                    State::Held => partition.failed.extend(partition.started.get(&replica.node)),
                    _ => {}
                }
                partition.replicas.push(replica);
            }
        }
    }

    fn replicas(&self) -> impl Iterator<Item = (&ReplicaCompaction, State)> {
        self.0.iter().flat_map(|partition| partition.replicas.iter().map(|one| (one, partition.state(one))))
    }

    /// Whether the leaders of all partitions have accepted the request.
    pub(super) fn is_accepted(&self) -> bool {
        self.0.iter().all(|partition| partition.accepted().is_some())
    }

    /// Whether every replica that responds is done.
    pub(super) fn is_settled(&self) -> bool {
        self.is_accepted() && self.replicas().all(|(_, state)| matches!(state, State::Done | State::Offline))
    }

    /// Whether a replica that is not done has a pass queued or running.
    pub(super) fn is_active(&self) -> bool {
        self.replicas().any(|(one, state)| {
            state == State::Cleaning || (state == State::Waiting && one.report.is_pending)
        })
    }

    /// The share of the work that the responding replicas have done, weighted by their size.
    pub(super) fn fraction(&self) -> f64 {
        let mut done = 0.0;
        let mut total = 0.0;
        for partition in &self.0 {
            for replica in partition.replicas.iter().filter(|one| one.error.is_empty()) {
                let report = &replica.report;
                let weight = 1.0 + partition.bytes_before as f64;
                let share = match partition.state(replica) {
                    State::Done => 1.0,
                    _ => (report.pass_bytes_done as f64 / report.pass_bytes_total.max(1) as f64).min(1.0),
                };
                done += share * weight;
                total += weight;
            }
        }
        done / f64::max(total, 1.0)
    }

    pub(super) fn summary(&self) -> String {
        let done = self.replicas().filter(|(_, state)| *state == State::Done).count();
        format!("{done} of {} done", units::counted(self.replicas().count() as u64, "replica"))
    }

    pub(super) fn result(&self, name: &str) -> CompactResult {
        let partition = |(partition, one): (u32, &PartitionProgress)| {
            let replicas: Vec<_> =
                one.replicas.iter().map(|replica| Replica::new(replica, one.state(replica))).collect();
            // Sizes are those of one replica, as in `topic describe`.
            let sized = replicas
                .iter()
                .filter(|one| one.state != State::Offline)
                .min_by_key(|one| one.state != State::Done);
            PartitionResult {
                partition,
                up_to: one.accepted().map(|target| target.up_to.0),
                high_watermark: one.accepted().map(|target| target.high_watermark.0),
                bytes_before: one.bytes_before,
                bytes: sized.map_or(0, |replica| replica.bytes),
                error: one
                    .target
                    .as_ref()
                    .map(|target| target.error.clone())
                    .filter(|error| !error.is_empty()),
                obstacle: None,
                replicas,
            }
        };
        CompactResult {
            name: name.to_owned(),
            done: self.is_accepted() && self.replicas().all(|(_, state)| state == State::Done),
            partitions: (0..).zip(&self.0).map(partition).collect(),
        }
    }
}

/// The result of `flumen topic compact`.
#[derive(Serialize)]
pub(super) struct CompactResult {
    name: String,
    pub(super) done: bool,
    partitions: Vec<PartitionResult>,
}

#[derive(Serialize)]
struct PartitionResult {
    partition: u32,
    up_to: Option<u64>,
    high_watermark: Option<u64>,
    bytes_before: u64,
    bytes: u64,
    /// Why no leader accepted the request.
    error: Option<String>,
    /// Why deleted values may remain even after the pass.
    obstacle: Option<String>,
    replicas: Vec<Replica>,
}

impl CompactResult {
    /// Calls `find` with each partition's number and the offsets that its pass leaves out.
    pub(super) fn add_obstacles(&mut self, mut find: impl FnMut(usize, Range<Offset>) -> Option<String>) {
        for (number, one) in self.partitions.iter_mut().enumerate() {
            one.obstacle = one
                .up_to
                .zip(one.high_watermark)
                .and_then(|(from, to)| find(number, Offset(from)..Offset(to)));
        }
        self.done &= !self.has_obstacles();
    }

    pub(super) fn has_obstacles(&self) -> bool {
        self.partitions.iter().any(|one| one.obstacle.is_some())
    }

    /// The number of offsets that the passes leave out.
    pub(super) fn left_out(&self) -> u64 {
        self.partitions.iter().filter_map(|one| one.high_watermark?.checked_sub(one.up_to?)).sum()
    }

    pub(super) fn text(&self) -> String {
        let name = &self.name;
        let replicas = || self.partitions.iter().flat_map(|partition| &partition.replicas);
        let sum = |of: fn(&PartitionResult) -> u64| self.partitions.iter().map(of).sum::<u64>();
        let done = replicas().filter(|replica| replica.state == State::Done).count();
        let mut text = match self.done {
            true => format!("compacted {name}"),
            false if self.has_obstacles() => format!("{name} is only partly compacted"),
            false => format!(
                "{name} is compacted on {done} of {}",
                units::counted(replicas().count() as u64, "replica")
            ),
        };
        if done > 0 {
            let _ = write!(
                text,
                ": {} before, {} now",
                units::bytes(sum(|one| one.bytes_before)),
                units::bytes(sum(|one| one.bytes))
            );
        }
        let errors = self.partitions.iter().filter_map(|one| {
            Some(format!("partition {} was not started: {}", one.partition, one.error.as_ref()?))
        });
        let unfinished = replicas().filter(|replica| replica.state != State::Done);
        let unfinished = unfinished
            .map(|one| format!("{name}/{} on node {}: {}", one.partition, one.node, one.state_text()));
        let obstacles = self
            .partitions
            .iter()
            .filter_map(|one| Some(format!("{name}/{}: {}", one.partition, one.obstacle.as_ref()?)));
        let lines: Vec<String> = errors.chain(obstacles).chain(unfinished).collect();
        lines.iter().take(LISTED_MAX).for_each(|line| text += &format!("\n  {line}"));
        if lines.len() > LISTED_MAX {
            let _ = write!(text, "\n  and {} more", lines.len() - LISTED_MAX);
        }
        let too_young = self.left_out();
        if too_young > 0 {
            let _ = write!(
                text,
                "\nan open transaction or min.compaction.lag.ms keeps {} out of this pass",
                units::counted(too_young, "record")
            );
        }
        text + "\n"
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_model::node::compaction_report::CompactionReport;

    /// A replica that has carried out an order up to `offset`.
    fn at(offset: u64) -> CompactionReport {
        let (offset, bytes) = (Offset(offset), 1000 - offset);
        CompactionReport {
            ordered_up_to: offset,
            passed: offset,
            cleaned: offset,
            bytes,
            ..Default::default()
        }
    }

    /// The reports of nodes 1 and up. `None` is offline.
    fn replicas(reports: &[Option<CompactionReport>]) -> Vec<ReplicaCompaction> {
        let replica = |(node, report): (u32, &Option<CompactionReport>)| ReplicaCompaction {
            partition: PartitionNumber(0),
            node: NodeId(node),
            error: if report.is_some() { String::new() } else { format!("node {node} is offline") },
            report: report.clone().unwrap_or_default(),
        };
        (1..).zip(reports).map(replica).collect()
    }

    fn target(up_to: u64, error: &str) -> Vec<CompactionTarget> {
        let partition = PartitionNumber(0);
        let error = error.to_owned();
        vec![CompactionTarget { partition, error, up_to: Offset(up_to), high_watermark: Offset(100) }]
    }

    fn requested(up_to: u64, reports: &[Option<CompactionReport>]) -> Progress {
        let mut progress = Progress::new(1, replicas(&[Some(CompactionReport::default()), Some(at(0))]));
        progress.add_targets(target(up_to, ""));
        progress.update(replicas(reports));
        progress
    }

    fn states(progress: &Progress) -> Vec<State> {
        progress.replicas().map(|(_, state)| state).collect()
    }

    #[test]
    fn an_offline_replica_ends_the_wait_and_is_reported() {
        let progress = requested(100, &[Some(at(100)), None]);
        assert!(progress.is_settled() && !progress.result("t").done);
        assert_eq!(
            progress.result("t").text(),
            "t is compacted on 1 of 2 replicas: 1000 B before, 900 B now\n  t/0 on node 2: node 2 is \
             offline\n"
        );
    }

    #[test]
    fn only_a_queued_or_running_pass_keeps_the_command_waiting() {
        let queued = CompactionReport { ordered_up_to: Offset(100), is_pending: true, ..at(0) };
        let running = CompactionReport { pass_bytes_done: 1, pass_bytes_total: 4, ..queued.clone() };
        let held = |hold: &str| CompactionReport { hold: hold.to_owned(), ..queued.clone() };
        for (report, state, is_active) in [
            (at(0), State::Waiting, false),
            (queued.clone(), State::Waiting, true),
            (held("min_lag"), State::Waiting, true),
            (running, State::Cleaning, true),
            (held("disk_full"), State::Held, false),
            (
                CompactionReport { passed: Offset(100), is_pending: false, ..held("bad_batch") },
                State::Held,
                false,
            ),
        ] {
            let progress = requested(100, &[Some(report)]);
            assert_eq!((states(&progress), progress.is_active()), (vec![state], is_active));
            assert!(!progress.is_settled() && progress.fraction() <= 0.25);
        }
    }

    #[test]
    fn the_retries_of_a_pass_that_keeps_failing_do_not_keep_the_command_waiting() {
        let held = CompactionReport { hold: "disk_full".to_owned(), is_pending: true, ..at(0) };
        let retrying = CompactionReport { pass_bytes_total: 4, ..held.clone() };
        let recovered = CompactionReport { hold: String::new(), ..retrying.clone() };
        let mut progress = requested(100, &[]);
        let seen = [&held, &retrying, &held, &retrying, &recovered].map(|report| {
            progress.update(replicas(&[Some(report.clone())]));
            progress.is_active()
        });
        assert_eq!(seen, [false, true, false, false, true]);
    }

    #[test]
    fn a_follower_is_not_done_before_it_has_the_order_that_raises_the_horizon() {
        let leader = CompactionReport { ordered_horizon: Offset(99), ..at(100) };
        assert_eq!(states(&requested(100, &[Some(leader), Some(at(100))])), [State::Done, State::Waiting]);
    }

    #[test]
    fn later_records_and_passes_do_not_prolong_the_wait() {
        let mut progress = requested(90, &[Some(at(0))]);
        assert_eq!(progress.unordered(), [PartitionNumber(0)]);
        progress.add_targets(target(100, ""));
        progress.update(replicas(&[Some(CompactionReport {
            ordered_up_to: Offset(100),
            is_pending: true,
            ..at(90)
        })]));
        let result = progress.result("t");
        assert!(result.done && progress.unordered().is_empty());
        assert!(result.text().ends_with(" min.compaction.lag.ms keeps 10 records out of this pass\n"));
    }

    #[test]
    fn a_partition_without_a_leader_is_not_done_and_is_requested_again() {
        let mut progress = Progress::new(1, replicas(&[Some(at(0)), None]));
        progress.add_targets(target(0, "no leader"));
        assert!(!progress.is_settled() && !progress.is_active() && progress.unordered().len() == 1);
        assert!(progress.result("t").text().contains("partition 0 was not started: no leader"));
        progress.add_targets(target(0, ""));
        assert!(progress.is_settled());
    }
}
