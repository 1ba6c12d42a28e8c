//! What a cluster's seed is like: how large its nodes are, who writes, and which troubles come when. A plan follows from seed
//! and scenario; shrinking takes something away and changes nothing else.

use super::fault::{ClusterFault, FaultKind, Target};
use super::targeted::{AdjustPlan, TARGETED};
use super::topology::{Change, TOPOLOGY_SCENARIOS};
use super::{NODES, REQUEST_TIMEOUT};
use crate::chance::Chance;
use crate::oracle::Invariant;
use flumen_io::mem::DiskTrigger;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// A seed has so many troubles at most.
const FAULTS_MAX: u64 = 8;
/// The longest quiet between the beginnings of two.
const QUIET_MS_MAX: u64 = 1_500;
/// How long a node may be gone, unless the caller says otherwise.
pub const OUTAGE_MAX: Duration = Duration::from_secs(4);
/// Some clients ask again soon, and others wait for long.
const SHORT_TIMEOUT: Duration = Duration::from_millis(250);
const LONG_TIMEOUT: Duration = Duration::from_secs(8);

/// A mix of troubles with a name.
#[derive(Clone, Copy, Debug)]
pub struct ClusterScenario {
    /// Its name.
    pub name: &'static str,
    /// What it is, for the list.
    pub about: &'static str,
    /// What may happen.
    pub kinds: &'static [FaultKind],
    /// What must come together in every seed.
    pub(super) adjust: Option<AdjustPlan>,
}

const fn mix(name: &'static str, about: &'static str, kinds: &'static [FaultKind]) -> ClusterScenario {
    ClusterScenario { name, about, kinds, adjust: None }
}

/// Those that mix what may happen.
const MIXES: [ClusterScenario; 7] = [
    mix("calm", "Nothing breaks.", &[]),
    mix(
        "kills",
        "Processes are killed, told to end, and paused.",
        &[FaultKind::Kill, FaultKind::KillAtChange, FaultKind::Stop, FaultKind::Pause],
    ),
    mix(
        "power",
        "Machines lose their power, and with it what is not durable.",
        &[FaultKind::Power, FaultKind::PowerAtChange],
    ),
    mix(
        "links",
        "Links are cut one way or both ways, slow, or reset.",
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
        "Clocks are wrong, timers and cores late.",
        &[FaultKind::WallClock, FaultKind::Jitter, FaultKind::Kill],
    ),
    mix("everything", "All of it but rot.", &FaultKind::ALL),
];

/// All of them, the mixed ones first.
pub fn scenarios() -> impl Iterator<Item = &'static ClusterScenario> {
    MIXES.iter().chain(&TARGETED).chain(&TOPOLOGY_SCENARIOS)
}

impl ClusterScenario {
    /// The scenario that a seed draws.
    pub fn drawn(seed: u64) -> &'static ClusterScenario {
        let drawn = Chance::of(seed, 0xc5ce).below(scenarios().count() as u64);
        scenarios().nth(drawn as usize).expect("there are as many")
    }
}

impl FromStr for &'static ClusterScenario {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        scenarios().find(|scenario| scenario.name == name).ok_or_else(|| {
            let names: Vec<_> = scenarios().map(|scenario| scenario.name).collect();
            format!("a cluster has no scenario {name}; there are {}", names.join(", "))
        })
    }
}

/// How slow a slow disk is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slowness {
    /// Files whose path contains this.
    pub files: &'static str,
    /// So many operations of a million take long.
    pub per_million: u32,
    /// And so long at most.
    pub most: Duration,
}

impl Slowness {
    /// A fifth of all operations.
    const ANY: Slowness = Slowness { files: "", per_million: 200_000, most: Duration::from_millis(300) };
}

/// A seed's plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterPlan {
    /// Everything is drawn from it.
    pub seed: u64,
    /// The mix of troubles.
    pub scenario: &'static str,
    /// Machines.
    pub nodes: usize,
    /// So many of them begin the cluster, where the others join later.
    pub initial_nodes: Option<usize>,
    /// What is done to its shape, in this order, beside the troubles.
    pub changes: Vec<Change>,
    /// Cores of each node, and shards.
    pub cores: usize,
    /// The nodes begin with empty disks, else with formatted ones, which is much faster.
    pub is_new: bool,
    /// Partitions of the topic.
    pub partitions: u32,
    /// Producers of each partition.
    pub producers: u32,
    /// Percent of batches with a large record.
    pub large: u64,
    /// All records are large, and one partition has hardly any.
    pub is_heavy: bool,
    /// Members of a consumer group.
    pub members: u32,
    /// Somebody makes and deletes topics, and deletes records.
    pub has_operator: bool,
    /// The topic's `min.insync.replicas`.
    pub replicas_min: u32,
    /// The machine whose disk may rot.
    pub bit_rot_node: usize,
    /// One trouble after the other, each for long: the other nodes must go on meanwhile.
    pub is_one_by_one: bool,
    /// So long everything takes from one node to another, beside what it always takes.
    pub link_delay: Duration,
    /// All disks are slow now and then.
    pub has_slow_disks: bool,
    /// What is slow of a slow disk.
    pub slowness: Slowness,
    /// Readers and committers go from node to node, hardly wait, and soon give up.
    pub has_aggressive_clients: bool,
    /// Every second producer rests for long now and then.
    pub has_idle_producers: bool,
    /// Consumer groups that somebody commits to without being a member.
    pub committers: u32,
    /// Troubles come when the operator has just asked for something.
    pub sync_with_operator: bool,
    /// Then only when a new topic of one partition has just taken its first records.
    pub sync_with_first_records: bool,
    /// They come when a member of the consumer group has just been told its share.
    pub sync_with_members: bool,
    /// Somebody reads everything from the start again and again.
    pub has_rereader: bool,
    /// Producers send again to the node that acked last, until it leads again.
    pub has_sticky_producers: bool,
    /// Workers at a queue beside the topic.
    pub workers: u32,
    /// What happens, in this order.
    pub faults: Vec<ClusterFault>,
    /// Promises that are known to be broken, and not looked at.
    pub except: Vec<Invariant>,
}

impl ClusterPlan {
    /// The plan of a seed. No node is gone for longer than `outage_max` at once.
    pub fn of(seed: u64, scenario: &'static ClusterScenario, outage_max: Duration) -> ClusterPlan {
        let mut rng = Chance::of(seed, 0xc91a);
        let cores = [1, 1, 1, 2, 2, 3, 4][rng.below(7) as usize];
        let (partitions, producers) = (1 + rng.below(3) as u32, 1 + rng.below(2) as u32);
        let large = [0, 0, 5, 20][rng.below(4) as usize];
        let count = if scenario.kinds.is_empty() { 0 } else { rng.between(1, FAULTS_MAX) };
        let faults = (0..count).map(|_| trouble(&mut rng, scenario.kinds, outage_max)).collect();
        let mut plan = ClusterPlan {
            seed,
            scenario: scenario.name,
            nodes: NODES,
            initial_nodes: None,
            changes: Vec::new(),
            cores,
            is_new: rng.one_in(1, 12),
            partitions,
            producers,
            large,
            is_heavy: false,
            members: if rng.one_in(1, 2) { rng.between(1, 3) as u32 } else { 0 },
            has_operator: rng.one_in(1, 2),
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
            faults,
            except: Vec::new(),
        };
        scenario.adjust.into_iter().for_each(|adjust| adjust(&mut rng, &mut plan));
        // With one node in trouble nobody could write.
        plan.replicas_min = if plan.is_one_by_one { plan.replicas_min.min(2) } else { plan.replicas_min };
        plan
    }
}

impl ClusterPlan {
    /// The machines that run from the start.
    pub(super) fn first_nodes(&self) -> usize {
        self.initial_nodes.unwrap_or(self.nodes)
    }

    /// Whom a client asks when the node that it is `at` has named somebody, or nobody. It distrusts one that names itself; but not
    /// where it is judged how soon it is served, since the next node may be the dead one.
    pub(super) fn next_node(&self, at: usize, named: Option<usize>) -> usize {
        named.filter(|node| *node != at || self.is_one_by_one).unwrap_or((at + 1) % self.nodes)
    }

    /// How long a client waits for an answer. Kafka's wait for 30 s, unless they are told otherwise.
    pub(super) fn request_timeout(&self, client: u32) -> Duration {
        let drawn = Chance::of(self.seed, 0xca1f + u64::from(client)).below(8);
        match (self.is_one_by_one, self.has_aggressive_clients) {
            (true, _) => REQUEST_TIMEOUT,
            (_, true) if client.is_multiple_of(2) => SHORT_TIMEOUT,
            (_, true) => LONG_TIMEOUT,
            _ => [SHORT_TIMEOUT, LONG_TIMEOUT].get(drawn as usize).copied().unwrap_or(REQUEST_TIMEOUT),
        }
    }
}

pub(super) fn trouble(rng: &mut Chance, kinds: &[FaultKind], outage_max: Duration) -> ClusterFault {
    let kind = *rng.pick(kinds).expect("a scenario with troubles has kinds of them");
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
            "seed {seed} scenario {scenario}: {nodes} nodes of {cores} cores, {partitions} partitions, {producers} producers each, \
             {members} members of a group, {operator}, {} troubles",
            faults.len()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_draws_one_plan_and_keeps_to_its_scenario() {
        for seed in 0..200 {
            let scenario = ClusterScenario::drawn(seed);
            let plan = ClusterPlan::of(seed, scenario, OUTAGE_MAX);
            assert_eq!(plan, ClusterPlan::of(seed, scenario, OUTAGE_MAX));
            assert!(plan.faults.iter().all(|trouble| scenario.kinds.contains(&trouble.kind)));
        }
    }
}
