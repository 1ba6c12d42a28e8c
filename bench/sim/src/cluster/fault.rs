//! The faults of a cluster's machines and links, and how each is injected and ended. The target may be chosen
//! by role, such as the current leader.

use super::context::ClusterContext;
use super::hardware;
use super::partition_client::next_leader;
use super::sim_node::SimNode;
use flumen_io::IoBackend;
use flumen_io::mem::{DiskTrigger, Frequency, Link, Rate};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

/// The free space of a full disk.
const FREE_BYTES: u64 = 64 << 10;
/// The maximum number of bits that flip on a machine's disk in one seed.
const FLIPPED_BITS_MAX: u64 = 12;
/// Path fragments of journal files and topic files.
const JOURNAL: &str = "/journal/";
const TOPICS: &str = "/t/";

/// The kinds of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// The process is killed.
    Kill,
    /// The process is killed shortly after a matching disk change.
    KillAtChange,
    /// The process shuts down cleanly.
    Stop,
    /// The process is paused.
    Pause,
    /// The node reaches clients but no other node, and runs only briefly between short pauses.
    Starve,
    /// The machine loses power.
    Power,
    /// The machine loses power shortly after a matching disk change.
    PowerAtChange,
    /// All machines lose power at once.
    Blackout,
    /// The machine's disk is replaced with an empty one.
    NewDisk,
    /// The machine is cut off from all nodes and clients.
    Isolate,
    /// The machine is cut off from the other nodes, but clients reach all nodes.
    CutFromPeers,
    /// Traffic from other nodes to the machine is dropped.
    DropInbound,
    /// Traffic from the machine to other nodes is dropped.
    DropOutbound,
    /// The link between two nodes is cut.
    Cut,
    /// The link between two nodes is slow.
    SlowLink,
    /// The connections between two nodes are reset.
    Reset,
    /// Many disk operations have high latency.
    SlowDisk,
    /// No disk operation completes.
    HangingDisk,
    /// The disk has no free space.
    FullDisk,
    /// Bits on the disk flip. Only one machine per seed is affected.
    BitRot,
    /// The wall clock jumps, and runs too fast or too slowly.
    WallClock,
    /// Timers fire late, cores stall briefly, and messages between cores are delayed.
    Jitter,
    /// Reads, writes and fsyncs fail. The process is restarted afterwards.
    DiskErrors,
    /// The process is killed during its next segment replacement.
    KillInPass,
    /// The machine loses power during its next segment replacement.
    PowerInPass,
    /// A bit flips in a segment of the compacted topic. Only one machine per seed is affected.
    CorruptSegment,
    /// Every disk operation takes 5 to 45 ms.
    LaggingDisk,
    /// The disk pauses for 150 ms every second.
    PausingDisk,
    /// All writes to the second drive fail, until an operator replaces or repairs it.
    FailedDrive,
    /// Two processes are killed at once.
    KillTwo,
}

impl FaultKind {
    /// The kinds that the mixed scenarios draw from. None causes permanent loss.
    pub const ALL: [FaultKind; 18] = [
        FaultKind::Kill,
        FaultKind::KillAtChange,
        FaultKind::Stop,
        FaultKind::Pause,
        FaultKind::Power,
        FaultKind::PowerAtChange,
        FaultKind::Isolate,
        FaultKind::CutFromPeers,
        FaultKind::DropInbound,
        FaultKind::DropOutbound,
        FaultKind::Cut,
        FaultKind::SlowLink,
        FaultKind::Reset,
        FaultKind::SlowDisk,
        FaultKind::HangingDisk,
        FaultKind::FullDisk,
        FaultKind::WallClock,
        FaultKind::Jitter,
    ];
}

/// The target of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The node that acked last.
    Leader,
    /// The group coordinator.
    Coordinator,
    /// The node that last delivered queue records.
    QueueLeader,
    /// The node that acked last for the compacted topic.
    CompactedLeader,
    /// The node with this index.
    Node(usize),
    /// The next leader, as soon as it is elected and before it has committed anything.
    Next,
    /// A node that voted for the next leader, at that same moment.
    Voter,
}

/// One scheduled fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterFault {
    /// The delay after the previous fault.
    pub after: Duration,
    /// The kind of fault.
    pub kind: FaultKind,
    /// The affected node.
    pub target: Target,
    /// For faults between two nodes: the distance from the target's index to the other node's.
    pub other: usize,
    /// How long the fault lasts.
    pub duration: Duration,
    /// For faults that wait for a disk change: which change.
    pub trigger: DiskTrigger,
    /// The severity in thousandths, for faults that have one.
    pub severity: u32,
}

impl ClusterFault {
    /// Injects the fault, and ends it after its duration.
    pub(super) async fn inject(self, context: Rc<ClusterContext>) {
        let before = context.leader();
        let at = match self.target {
            _ if matches!(self.kind, FaultKind::BitRot | FaultKind::CorruptSegment) => {
                context.plan.bit_rot_node
            }
            Target::Leader => before,
            Target::Coordinator => context.coordinator(),
            Target::QueueLeader => context.queue_leader.get(),
            Target::CompactedLeader => context.compacted().leader(),
            Target::Node(node) => node,
            Target::Next | Target::Voter => {
                let Some(next) = next_leader(&context, before).await else { return };
                let voter = (0..context.plan.nodes).find(|node| ![before, next].contains(node));
                if self.target == Target::Next { next } else { voter.unwrap_or(next) }
            }
        };
        let other = (at + self.other) % context.plan.nodes;
        context.log(|| format!("FAULT: {}", FaultDescription(&self, at, other)));
        context.count(&format!("cluster fault: {:?}", self.kind), 1);
        let sim_node = context.sim_nodes[at].clone();
        let duration = self.duration;
        match self.kind {
            FaultKind::Kill => sim_node.kill(duration),
            FaultKind::KillTwo => [at, other].iter().for_each(|node| context.sim_nodes[*node].kill(duration)),
            FaultKind::FailedDrive => hardware::fail_drive(&context, &sim_node, &self).await,
            FaultKind::LaggingDisk | FaultKind::PausingDisk => self.delay_disk(&context, &sim_node).await,
            FaultKind::KillAtChange => sim_node.at_change(self.trigger, duration, false),
            FaultKind::Power => sim_node.cut_power(duration),
            FaultKind::Blackout => context.sim_nodes.iter().for_each(|sim_node| sim_node.cut_power(duration)),
            FaultKind::NewDisk => sim_node.replace_disk(duration),
            FaultKind::PowerAtChange => sim_node.at_change(self.trigger, duration, true),
            FaultKind::Stop => sim_node.stop(duration),
            FaultKind::KillInPass | FaultKind::PowerInPass => context.compacted().crash_in_pass(at, self),
            FaultKind::CorruptSegment => context.compacted().corrupt_segment(at, &self),
            FaultKind::Pause => {
                let process = sim_node.process();
                process.pause();
                sim_node.set_silent(true);
                context.backend.sleep(duration).await;
                process.resume();
                // Another process may be running on the machine by now.
                sim_node.set_silent(sim_node.process().exit().is_some());
            }
            FaultKind::Isolate
            | FaultKind::CutFromPeers
            | FaultKind::Starve
            | FaultKind::DropInbound
            | FaultKind::DropOutbound
            | FaultKind::Cut
            | FaultKind::SlowLink
            | FaultKind::Reset => self.inject_link_fault(&context, at, other).await,
            _ => self.inject_machine_fault(&context, &sim_node).await,
        }
    }

    async fn inject_link_fault(&self, context: &ClusterContext, at: usize, other: usize) {
        let machine = &context.sim_nodes[at].machine;
        let peer = &context.sim_nodes[other].machine;
        let duration = self.duration;
        let others = || {
            context.sim_nodes.iter().map(|sim_node| &sim_node.machine).filter(|one| one.ip() != machine.ip())
        };
        match self.kind {
            FaultKind::Isolate => {
                context.cluster.isolate(machine);
                context.backend.sleep(duration).await;
                others().for_each(|one| context.cluster.set_links(machine, one, context.link()));
                context.cluster.set_links(machine, &context.cluster.outside(), Link::default());
            }
            FaultKind::CutFromPeers => {
                others().for_each(|one| context.cluster.set_links(machine, one, Link::CUT));
                context.backend.sleep(duration).await;
                others().for_each(|one| context.cluster.set_links(machine, one, context.link()));
            }
            FaultKind::Starve => {
                others().for_each(|one| context.cluster.set_links(machine, one, Link::CUT));
                self.starve(context, &context.sim_nodes[at]).await;
                others().for_each(|one| context.cluster.set_links(machine, one, context.link()));
            }
            FaultKind::DropInbound => {
                others().for_each(|one| context.cluster.set_link(one, machine, Link::CUT));
                context.backend.sleep(duration).await;
                others().for_each(|one| context.cluster.set_link(one, machine, context.link()));
            }
            FaultKind::DropOutbound => {
                others().for_each(|one| context.cluster.set_link(machine, one, Link::CUT));
                context.backend.sleep(duration).await;
                others().for_each(|one| context.cluster.set_link(machine, one, context.link()));
            }
            FaultKind::Cut | FaultKind::SlowLink => {
                let slow = Duration::from_millis(60);
                let slow = Link { delay: slow, spread: slow, bytes_per_second: 200_000, ..Link::default() };
                let link = if self.kind == FaultKind::Cut { Link::CUT } else { slow };
                context.cluster.set_links(machine, peer, link);
                context.backend.sleep(duration).await;
                context.cluster.set_links(machine, peer, context.link());
            }
            FaultKind::Reset => context.cluster.reset_connections(machine, peer),
            _ => unreachable!("{:?} is not a link fault", self.kind),
        }
    }

    /// Pauses the process repeatedly for 100 to 300 ms, each too short for the node to detect as a stall.
    async fn starve(&self, context: &ClusterContext, sim_node: &SimNode) {
        let process = sim_node.process();
        let until = context.backend.now().plus(self.duration);
        while context.backend.now() < until {
            process.pause();
            context.backend.sleep(Duration::from_millis(100 + u64::from(self.severity) / 5)).await;
            process.resume();
            context.backend.sleep(Duration::from_millis(10)).await;
        }
    }

    async fn delay_disk(&self, context: &ClusterContext, sim_node: &SimNode) {
        let disk = sim_node.machine.world();
        let until = context.backend.now().plus(self.duration);
        while context.backend.now() < until {
            match self.kind {
                FaultKind::PausingDisk => disk.hang_disk(Duration::from_millis(150)),
                _ => disk.set_disk_lag(Duration::from_millis(5 + u64::from(self.severity) / 25)),
            }
            context.backend.sleep(Duration::from_secs(1)).await;
        }
        disk.set_disk_lag(Duration::ZERO);
    }

    async fn inject_machine_fault(&self, context: &ClusterContext, sim_node: &SimNode) {
        let machine = &sim_node.machine;
        let duration = self.duration;
        match self.kind {
            FaultKind::SlowDisk => {
                sim_node.set_slow(true);
                context.backend.sleep(duration).await;
                sim_node.set_slow(context.plan.has_slow_disks);
            }
            FaultKind::BitRot => {
                sim_node.inject_bit_rot();
                sim_node.change_faults(|faults| {
                    faults.disk.bit_rot = Frequency::every(duration / 8).at_most(FLIPPED_BITS_MAX);
                    faults.disk.bit_rot_paths =
                        vec![if self.trigger.path == JOURNAL { JOURNAL } else { TOPICS }.to_string()];
                });
                context.backend.sleep(duration).await;
                sim_node.change_faults(|faults| faults.disk.bit_rot = Frequency::default());
            }
            FaultKind::WallClock => {
                machine
                    .world()
                    .set_wall_clock(self.wall_error_ms(sim_node.number), i64::from(self.severity) * 100);
                context.backend.sleep(duration).await;
                // The first node's clock stays wrong until all faults end, because retention needs two
                // periods to act on it.
                if sim_node.number != 0 {
                    machine.world().set_wall_clock(0, 0);
                }
            }
            FaultKind::Jitter => {
                sim_node.change_faults(|faults| {
                    faults.clock.late_timer = Rate::per_million(100 * self.severity);
                    faults.clock.late_timer_max = Duration::from_millis(400);
                    faults.cores.stall = Rate::per_million(self.severity);
                    faults.cores.stall_max = Duration::from_millis(400);
                    faults.cores.late_message = Rate::per_million(20 * self.severity);
                    faults.cores.late_message_max = Duration::from_millis(200);
                });
                context.backend.sleep(duration).await;
                sim_node.change_faults(|faults| (faults.clock, faults.cores) = Default::default());
            }
            FaultKind::HangingDisk => machine.world().hang_disk(duration),
            FaultKind::DiskErrors => {
                let rate = |per_million| Rate::per_million(per_million * self.severity).into();
                sim_node.inject_disk_errors();
                sim_node.change_faults(|faults| {
                    faults.disk.read_error = rate(30);
                    faults.disk.write_error = rate(10);
                    faults.disk.flush_error = rate(100);
                    faults.disk.dir_flush_error = rate(100);
                });
                context.backend.sleep(duration).await;
                sim_node.change_faults(|faults| faults.disk = Default::default());
                sim_node.kill(Duration::ZERO);
            }
            FaultKind::FullDisk => {
                sim_node.set_may_fail(true);
                machine.world().set_free_space(Some(FREE_BYTES));
                context.backend.sleep(duration).await;
                machine.world().set_free_space(None);
                sim_node.set_may_fail(false);
            }
            _ => unreachable!("{:?} is not a machine fault", self.kind),
        }
    }
}

impl ClusterFault {
    /// Up to 50 minutes, but up to 50 days on the first node, which exceeds every topic's retention. If a
    /// majority of clocks were that wrong, deleting would be correct.
    fn wall_error_ms(&self, node: usize) -> i64 {
        (i64::from(self.severity) - 500) * 6_000 * if node == 0 { 24 * 60 } else { 1 }
    }
}

/// Formats a fault with the 0-based indexes of the affected nodes.
struct FaultDescription<'a>(&'a ClusterFault, usize, usize);

impl fmt::Display for FaultDescription<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FaultDescription(fault, at, other) = self;
        let at = at + 1;
        let other = other + 1;
        let duration = fault.duration;
        let trigger = || format!("after {} changes of {}", fault.trigger.changes, fault.trigger.path);
        match fault.kind {
            FaultKind::Kill => write!(f, "node {at} is killed, for {duration:?}"),
            FaultKind::KillAtChange => write!(f, "node {at} will be killed {}, for {duration:?}", trigger()),
            FaultKind::Stop => write!(f, "node {at} is stopped, for {duration:?}"),
            FaultKind::Pause => write!(f, "node {at} is paused for {duration:?}"),
            FaultKind::Starve => {
                write!(f, "node {at} reaches no other node and gets little CPU for {duration:?}")
            }
            FaultKind::Power => write!(f, "node {at} loses power, for {duration:?}"),
            FaultKind::PowerAtChange => {
                write!(f, "node {at} will lose power {}, for {duration:?}", trigger())
            }
            FaultKind::Blackout => write!(f, "all nodes lose power, for {duration:?}"),
            FaultKind::NewDisk => {
                write!(f, "node {at} loses its disk and gets an empty one, {duration:?} later")
            }
            FaultKind::Isolate => {
                write!(f, "node {at} is cut off from all nodes and clients for {duration:?}")
            }
            FaultKind::CutFromPeers => {
                write!(f, "node {at} reaches clients and no other node for {duration:?}")
            }
            FaultKind::DropInbound => {
                write!(f, "node {at} receives nothing from other nodes for {duration:?}")
            }
            FaultKind::DropOutbound => {
                write!(f, "other nodes receive nothing from node {at} for {duration:?}")
            }
            FaultKind::Cut => write!(f, "nodes {at} and {other} do not reach each other for {duration:?}"),
            FaultKind::SlowLink => {
                write!(f, "the link between nodes {at} and {other} is slow for {duration:?}")
            }
            FaultKind::Reset => write!(f, "the connections of nodes {at} and {other} are reset"),
            FaultKind::SlowDisk => write!(f, "the disk of node {at} is slow for {duration:?}"),
            FaultKind::HangingDisk => write!(f, "the disk of node {at} hangs for {duration:?}"),
            FaultKind::LaggingDisk => write!(f, "the disk of node {at} lags for {duration:?}"),
            FaultKind::PausingDisk => write!(f, "the disk of node {at} keeps pausing for {duration:?}"),
            FaultKind::FailedDrive => write!(f, "the second drive of node {at} fails, for {duration:?}"),
            FaultKind::KillTwo => write!(f, "nodes {at} and {other} are killed, for {duration:?}"),
            FaultKind::FullDisk => write!(f, "the disk of node {at} is full for {duration:?}"),
            FaultKind::BitRot => write!(f, "the disk of node {at} suffers bit rot for {duration:?}"),
            FaultKind::DiskErrors => write!(f, "the disk of node {at} returns errors for {duration:?}"),
            FaultKind::KillInPass => write!(f, "node {at} will be killed in a pass, for {duration:?}"),
            FaultKind::PowerInPass => write!(f, "node {at} will lose power in a pass, for {duration:?}"),
            FaultKind::CorruptSegment => write!(f, "a segment of node {at} is corrupted"),
            FaultKind::WallClock => {
                write!(
                    f,
                    "the wall clock of node {at} is wrong by {} ms for {duration:?}",
                    fault.wall_error_ms(self.1)
                )
            }
            FaultKind::Jitter => {
                write!(f, "timers and cores of node {at} are intermittently late for {duration:?}")
            }
        }
    }
}
