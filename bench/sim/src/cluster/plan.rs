//! The plan of a cluster seed: node sizes, clients, and the schedule of faults. It is derived from seed and
//! scenario. Shrinking removes parts of a plan and leaves the rest unchanged.

use super::combined::{self, Feature};
use super::compaction::{self, CompactionPlan};
use super::fault::{ClusterFault, FaultKind, Target};
use super::native_workers;
use super::sequenced::{self, Writers};
use super::targeted::{AdjustPlan, TARGETED};
use super::topology::{Change, TOPOLOGY_SCENARIOS};
use super::transactions::{self, TransactionPlan};
use super::{NODES, REPLICAS, REQUEST_TIMEOUT, hardware, security};
use crate::oracle::Invariant;
use crate::rng::{self, Rng};
use flumen_io::mem::DiskTrigger;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// The seeds that must find the injected bugs. They never draw a scenario with an additional topic.
const INJECTED_BUG_SEEDS: u64 = 1_000;
/// The maximum number of faults per seed.
const FAULTS_MAX: u64 = 8;
/// The maximum interval between the starts of two faults.
const QUIET_MS_MAX: u64 = 1_500;
/// The default maximum duration of a node outage.
pub const OUTAGE_MAX: Duration = Duration::from_secs(4);
/// Some clients use a short request timeout, and others a long one.
const SHORT_TIMEOUT: Duration = Duration::from_millis(250);
const LONG_TIMEOUT: Duration = Duration::from_secs(8);

/// A named mix of faults.
#[derive(Clone, Copy, Debug)]
pub struct ClusterScenario {
    /// The name on the command line.
    pub name: &'static str,
    /// The description for `--scenario list`.
    pub about: &'static str,
    /// The kinds of fault to draw from.
    pub kinds: &'static [FaultKind],
    /// Forces the conditions that every seed of the scenario must have.
    pub(super) adjust: Option<AdjustPlan>,
}

const fn mix(name: &'static str, about: &'static str, kinds: &'static [FaultKind]) -> ClusterScenario {
    ClusterScenario { name, about, kinds, adjust: None }
}

/// The scenarios that draw their faults freely.
const MIXES: [ClusterScenario; 7] = [
    mix("calm", "No faults.", &[]),
    mix(
        "kills",
        "Processes are killed, stopped and paused.",
        &[FaultKind::Kill, FaultKind::KillAtChange, FaultKind::Stop, FaultKind::Pause],
    ),
    mix(
        "power",
        "Machines lose power, and with it all data that is not durable.",
        &[FaultKind::Power, FaultKind::PowerAtChange],
    ),
    mix(
        "links",
        "Links are cut in one or both directions, slow, or reset.",
        &[
            FaultKind::Isolate,
            FaultKind::CutFromPeers,
            FaultKind::DropInbound,
            FaultKind::DropOutbound,
            FaultKind::Cut,
            FaultKind::SlowLink,
            FaultKind::Reset,
        ],
    ),
    mix(
        "disks",
        "Disks are slow, hang, or are full.",
        &[FaultKind::SlowDisk, FaultKind::HangingDisk, FaultKind::FullDisk],
    ),
    mix(
        "clocks",
        "Wall clocks are wrong; timers and cores are late.",
        &[FaultKind::WallClock, FaultKind::Jitter, FaultKind::Kill],
    ),
    mix("everything", "All faults except bit rot.", &FaultKind::ALL),
];

/// All scenarios, the mixed ones first.
pub fn scenarios() -> impl Iterator<Item = &'static ClusterScenario> {
    basic_scenarios()
        .chain(&compaction::SCENARIOS)
        .chain(&transactions::SCENARIOS)
        .chain(&sequenced::SCENARIOS)
        .chain([&native_workers::SCENARIO, &combined::SCENARIO, &super::standby::SCENARIO])
        .chain(&hardware::SCENARIOS)
        .chain([&super::tiering::SCENARIO, &super::impatient::SCENARIO, &super::idle::SCENARIO])
        .chain([&super::connections::SCENARIO])
}

fn basic_scenarios() -> impl Iterator<Item = &'static ClusterScenario> {
    MIXES.iter().chain(&TARGETED).chain(&TOPOLOGY_SCENARIOS).chain([&security::SCENARIO])
}

impl ClusterScenario {
    /// The scenario that a seed draws.
    pub fn drawn(seed: u64) -> &'static ClusterScenario {
        if seed > INJECTED_BUG_SEEDS && rng::stream(seed, 0xc5d1).one_in(4) {
            return &combined::SCENARIO;
        }
        if seed > INJECTED_BUG_SEEDS && rng::stream(seed, 0xc5d3).one_in(10) {
            return &super::standby::SCENARIO;
        }
        if seed > INJECTED_BUG_SEEDS && rng::stream(seed, 0xc5d4).one_in(8) {
            return &super::tiering::SCENARIO;
        }
        if seed > INJECTED_BUG_SEEDS && rng::stream(seed, 0xc5d5).one_in(8) {
            return &super::impatient::SCENARIO;
        }
        if seed > INJECTED_BUG_SEEDS && rng::stream(seed, 0xc5d6).one_in(8) {
            return &super::idle::SCENARIO;
        }
        if seed > INJECTED_BUG_SEEDS && rng::stream(seed, 0xc5d7).one_in(8) {
            return &super::connections::SCENARIO;
        }
        let mut rng = rng::stream(seed, 0xc5d2);
        if seed > INJECTED_BUG_SEEDS && rng.one_in(5) {
            return &hardware::SCENARIOS[rng.index(hardware::SCENARIOS.len())];
        }
        let mut rng = rng::stream(seed, 0xc5d0);
        if seed > INJECTED_BUG_SEEDS && rng.one_in(5) {
            return &compaction::SCENARIOS[rng.index(compaction::SCENARIOS.len())];
        }
        if seed > INJECTED_BUG_SEEDS && rng.one_in(4) {
            return &transactions::SCENARIOS[rng.index(transactions::SCENARIOS.len())];
        }
        if seed > INJECTED_BUG_SEEDS && rng.one_in(6) {
            return &sequenced::SCENARIOS[rng.index(sequenced::SCENARIOS.len())];
        }
        if seed > INJECTED_BUG_SEEDS && rng.one_in(20) {
            return &native_workers::SCENARIO;
        }
        let count = basic_scenarios().count() as u64;
        // The last scenario has a draw of its own, so that the seeds which do not get it keep their scenario.
        let drawn = match rng::stream(seed, 0xc5cf).one_in(count) {
            true => count - 1,
            false => rng::stream(seed, 0xc5ce).below(count - 1),
        };
        scenarios().nth(drawn as usize).expect("the index is below the count")
    }
}

impl FromStr for &'static ClusterScenario {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        scenarios().find(|scenario| scenario.name == name).ok_or_else(|| {
            let names: Vec<_> = scenarios().map(|scenario| scenario.name).collect();
            format!("unknown cluster scenario {name}; the scenarios are {}", names.join(", "))
        })
    }
}

/// The parameters of a slow disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slowness {
    /// Only files whose path contains this are slow.
    pub files: &'static str,
    /// The number of slow operations per million.
    pub per_million: u32,
    /// The maximum extra latency.
    pub most: Duration,
}

impl Slowness {
    /// A fifth of all operations.
    const ANY: Slowness = Slowness { files: "", per_million: 200_000, most: Duration::from_millis(300) };
}

/// The plan of one seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterPlan {
    /// The seed of all random choices.
    pub seed: u64,
    /// The scenario's name.
    pub scenario: &'static str,
    /// The number of machines.
    pub nodes: usize,
    /// The number of initial cluster members, if the others join later.
    pub initial_nodes: Option<usize>,
    /// The topology changes, in order. They run concurrently with the faults.
    pub changes: Vec<Change>,
    /// The number of cores and of shards per node.
    pub cores: usize,
    /// The number of data directories per node.
    pub drives: usize,
    /// The replication factor of all topics, and the number of metadata voters.
    pub replicas: usize,
    /// Consumers fetch from followers, and an operator moves the leaders.
    pub has_racks: bool,
    /// The nodes start with empty disks. Otherwise the disks are preformatted, which is much faster.
    pub is_new: bool,
    /// The number of partitions of the main topic.
    pub partitions: u32,
    /// The number of producers per partition.
    pub producers: u32,
    /// The percentage of batches with a large record.
    pub large: u64,
    /// All records are large, and one partition is nearly idle.
    pub is_heavy: bool,
    /// The number of consumer group members.
    pub members: u32,
    /// An operator creates and deletes topics, and deletes records.
    pub has_operator: bool,
    /// The topic's `min.insync.replicas`.
    pub replicas_min: u32,
    /// The only machine whose disk may suffer bit rot.
    pub bit_rot_node: usize,
    /// Faults are long and do not overlap; the other nodes must keep serving during each.
    pub is_one_by_one: bool,
    /// Extra latency on every link between nodes.
    pub link_delay: Duration,
    /// All disks are intermittently slow.
    pub has_slow_disks: bool,
    /// The parameters of a slow disk.
    pub slowness: Slowness,
    /// Readers and committers switch nodes often, pause little, and time out quickly.
    pub has_aggressive_clients: bool,
    /// Every second producer has long idle periods.
    pub has_idle_producers: bool,
    /// The number of consumer groups that a non-member commits to.
    pub committers: u32,
    /// Faults start right after a request of the operator.
    pub sync_with_operator: bool,
    /// With `sync_with_operator`: only right after a new single-partition topic has acked its first records.
    pub sync_with_first_records: bool,
    /// Faults start right after a consumer group member has received its assignment.
    pub sync_with_members: bool,
    /// A client repeatedly reads everything from the start.
    pub has_rereader: bool,
    /// Producers keep retrying on the node that acked last, until it is the leader again.
    pub has_sticky_producers: bool,
    /// The number of workers on an additional queue.
    pub workers: u32,
    /// The nodes enforce security, and an operator grants and revokes rights.
    pub has_security: bool,
    /// The parameters of an additional compacted topic.
    pub compaction: Option<CompactionPlan>,
    /// The parameters of an additional topic with transactions.
    pub transactions: Option<TransactionPlan>,
    /// The writers of an additional topic that allows memory acks.
    pub sequenced: Option<Writers>,
    /// Whether a further queue has native workers.
    pub has_native_workers: bool,
    /// Whether a second cluster mirrors this one.
    pub has_standby: bool,
    /// The features that the scenario `combined` has chosen.
    pub features: Vec<Feature>,
    /// The seeds of the commands in the scenario `impatient`, and of the faults in `idle`.
    pub commands: Vec<u64>,
    /// The faults, in order.
    pub faults: Vec<ClusterFault>,
    /// Invariants that are known to be violated, and are ignored.
    pub except: Vec<Invariant>,
}

impl ClusterPlan {
    /// Derives the plan of a seed. No outage lasts longer than `outage_max`.
    pub fn of(seed: u64, scenario: &'static ClusterScenario, outage_max: Duration) -> ClusterPlan {
        let mut rng = rng::stream(seed, 0xc91a);
        let cores = [1, 1, 1, 2, 2, 3, 4][rng.below(7) as usize];
        let partitions = 1 + rng.below(3) as u32;
        let producers = 1 + rng.below(2) as u32;
        let large = [0, 0, 5, 20][rng.below(4) as usize];
        let count = if scenario.kinds.is_empty() { 0 } else { rng.between(1, FAULTS_MAX) };
        let faults = (0..count).map(|_| draw_fault(&mut rng, scenario.kinds, outage_max)).collect();
        let mut plan = ClusterPlan {
            seed,
            scenario: scenario.name,
            nodes: NODES,
            initial_nodes: None,
            changes: Vec::new(),
            cores,
            drives: 1,
            replicas: REPLICAS,
            has_racks: false,
            is_new: rng.one_in(12),
            partitions,
            producers,
            large,
            is_heavy: false,
            members: if rng.one_in(2) { rng.between(1, 3) as u32 } else { 0 },
            has_operator: rng.one_in(2),
            replicas_min: [1, 2, 2, 3][rng.below(4) as usize],
            bit_rot_node: rng.below(NODES as u64) as usize,
            is_one_by_one: false,
            link_delay: Duration::ZERO,
            has_slow_disks: false,
            slowness: Slowness::ANY,
            has_aggressive_clients: false,
            has_idle_producers: false,
            committers: 1,
            sync_with_operator: false,
            sync_with_first_records: false,
            sync_with_members: false,
            has_rereader: false,
            has_sticky_producers: false,
            workers: 0,
            has_security: false,
            compaction: None,
            transactions: None,
            sequenced: None,
            has_native_workers: false,
            has_standby: false,
            features: Vec::new(),
            commands: Vec::new(),
            faults,
            except: Vec::new(),
        };
        scenario.adjust.into_iter().for_each(|adjust| adjust(&mut rng, &mut plan));
        // With `min.insync.replicas=3`, no producer could write while one node is faulty.
        plan.replicas_min = if plan.is_one_by_one { plan.replicas_min.min(2) } else { plan.replicas_min };
        plan
    }
}

impl ClusterPlan {
    /// The number of machines that run from the start.
    pub(super) fn first_nodes(&self) -> usize {
        self.initial_nodes.unwrap_or(self.nodes)
    }

    /// The node that a client tries next, after node `at` has named a leader or none. A node that names
    /// itself is skipped, except while failover time is being checked, because the next node may be the dead
    /// one.
    pub(super) fn next_node(&self, at: usize, named: Option<usize>) -> usize {
        named.filter(|node| *node != at || self.is_one_by_one).unwrap_or((at + 1) % self.nodes)
    }

    /// A client's request timeout. Kafka's clients default to 30 s.
    pub(super) fn request_timeout(&self, client: u32) -> Duration {
        let drawn = rng::stream(self.seed, 0xca1f + u64::from(client)).below(8);
        match (self.is_one_by_one, self.has_aggressive_clients) {
            (true, _) => REQUEST_TIMEOUT,
            (_, true) if client.is_multiple_of(2) => SHORT_TIMEOUT,
            (_, true) => LONG_TIMEOUT,
            _ => [SHORT_TIMEOUT, LONG_TIMEOUT].get(drawn as usize).copied().unwrap_or(REQUEST_TIMEOUT),
        }
    }
}

pub(super) fn draw_fault(rng: &mut Rng, kinds: &[FaultKind], outage_max: Duration) -> ClusterFault {
    let kind = *rng.pick(kinds).expect("a scenario with faults lists their kinds");
    let target = match rng.below(8) {
        0..4 => Target::Leader,
        4 => Target::Coordinator,
        _ => Target::Node(rng.below(NODES as u64) as usize),
    };
    let path = ["/journal/", "/journal/", "/t/", "super"][rng.below(4) as usize].to_string();
    let trigger = DiskTrigger { path, changes: rng.skewed(1, 100), polls: rng.skewed(1, 200) };
    ClusterFault {
        after: Duration::from_millis(rng.skewed(1, QUIET_MS_MAX)),
        kind,
        target,
        other: 1 + rng.below(NODES as u64 - 1) as usize,
        duration: Duration::from_millis(rng.skewed(20, outage_max.as_millis() as u64)),
        trigger,
        severity: rng.below(1_000) as u32,
    }
}

impl fmt::Display for ClusterPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ClusterPlan { seed, scenario, nodes, cores, partitions, producers, members, faults, .. } = self;
        let operator = if self.has_operator { "an operator" } else { "no operator" };
        write!(
            f,
            "seed {seed} scenario {scenario}: {nodes} nodes of {cores} cores, {partitions} partitions, \
             {producers} producers each, {members} group members, {operator}, {} faults",
            faults.len()
        )?;
        self.features.iter().try_for_each(|feature| write!(f, ", {feature:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_is_deterministic_and_uses_only_its_scenarios_faults() {
        for seed in 0..200 {
            let scenario = ClusterScenario::drawn(seed);
            let plan = ClusterPlan::of(seed, scenario, OUTAGE_MAX);
            assert_eq!(plan, ClusterPlan::of(seed, scenario, OUTAGE_MAX));
            assert!(plan.faults.iter().all(|draw_fault| scenario.kinds.contains(&draw_fault.kind)));
        }
    }
}
