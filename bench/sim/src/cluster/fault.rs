//! What may happen to the machines of a cluster and to what lies between them, and how it is done and undone. Whom it meets
//! may be whoever leads at that moment.

use super::context::ClusterContext;
use super::partition_client::next_leader;
use super::sim_node::SimNode;
use flumen_io::IoBackend;
use flumen_io::mem::{DiskTrigger, Frequency, Link, Rate};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

/// What a full disk still has.
const FREE_BYTES: u64 = 64 << 10;
/// Bits of a machine's disk that rot in a seed, at most.
const FLIPPED_BITS_MAX: u64 = 12;
/// Where journals and topics lie.
const JOURNAL: &str = "/journal/";
const TOPICS: &str = "/t/";

/// Kinds of troubles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// The process is killed.
    Kill,
    /// It is killed soon after a certain change of its disk.
    KillAtChange,
    /// It is told to end.
    Stop,
    /// It stands still.
    Pause,
    /// It reaches clients and no other node, and runs only for moments between short pauses.
    Starve,
    /// Its machine loses its power.
    Power,
    /// The same, soon after a certain change of its disk.
    PowerAtChange,
    /// All machines lose their power at once.
    Blackout,
    /// Its machine gets an empty disk in the place of the old one.
    NewDisk,
    /// Nobody reaches the machine, and it reaches nobody.
    Isolate,
    /// The machine and the other nodes do not reach each other, and clients reach all.
    CutFromPeers,
    /// The machine hears no other node any more, and they hear it.
    DropInbound,
    /// No other node hears the machine any more, and it hears them.
    DropOutbound,
    /// Two nodes do not reach each other.
    Cut,
    /// Two nodes reach each other slowly.
    SlowLink,
    /// The connections between two nodes are reset.
    Reset,
    /// Many writes take long.
    SlowDisk,
    /// Nothing that the disk is asked for gets done.
    HangingDisk,
    /// There is no room.
    FullDisk,
    /// Bits of the disk flip; of one machine's only, ever.
    BitRot,
    /// The wall clock jumps, and runs too fast or too slowly.
    WallClock,
    /// Timers fire late, cores stand still for a moment, and what one tells another takes long.
    Jitter,
}

impl FaultKind {
    /// Those that mixed scenarios draw from. None leaves anything broken behind.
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

/// Whom it meets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The node that acked last.
    Leader,
    /// The node that coordinates the consumer groups.
    Coordinator,
    /// The node that lent records of the queue last.
    QueueLeader,
    /// This one.
    Node(usize),
    /// Whoever leads next, as soon as it does: it has votes, and nothing else yet.
    Next,
    /// Whoever gave it one, at the same moment.
    Voter,
}

/// Something that happens once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterFault {
    /// So long after the one before.
    pub after: Duration,
    /// What.
    pub kind: FaultKind,
    /// To whom.
    pub target: Target,
    /// With two nodes, how many places further the other one is.
    pub other: usize,
    /// For how long.
    pub duration: Duration,
    /// With a change of the disk, which.
    pub trigger: DiskTrigger,
    /// How bad it is where that has a measure, in thousandths.
    pub severity: u32,
}

impl ClusterFault {
    /// Does it, and undoes it when its time is over.
    pub(super) async fn inject(self, context: Rc<ClusterContext>) {
        let before = context.leader();
        let at = match self.target {
            _ if self.kind == FaultKind::BitRot => context.plan.bit_rot_node,
            Target::Leader => before,
            Target::Coordinator => context.coordinator(),
            Target::QueueLeader => context.queue_leader.get(),
            Target::Node(node) => node,
            Target::Next | Target::Voter => {
                let Some(next) = next_leader(&context, before).await else { return };
                let voter = (0..context.plan.nodes).find(|node| ![before, next].contains(node));
                if self.target == Target::Next { next } else { voter.unwrap_or(next) }
            }
        };
        let other = (at + self.other) % context.plan.nodes;
        context.log(|| format!("TROUBLE: {}", FaultDescription(&self, at, other)));
        context.count(&format!("trouble: {:?}", self.kind), 1);
        let (sim_node, duration) = (context.sim_nodes[at].clone(), self.duration);
        match self.kind {
            FaultKind::Kill => sim_node.kill(duration),
            FaultKind::KillAtChange => sim_node.at_change(self.trigger, duration, false),
            FaultKind::Power => sim_node.cut_power(duration),
            FaultKind::Blackout => context.sim_nodes.iter().for_each(|sim_node| sim_node.cut_power(duration)),
            FaultKind::NewDisk => sim_node.replace_disk(duration),
            FaultKind::PowerAtChange => sim_node.at_change(self.trigger, duration, true),
            FaultKind::Stop => sim_node.stop(duration),
            FaultKind::Pause => {
                let process = sim_node.process();
                process.pause();
                sim_node.set_silent(true);
                context.backend.sleep(duration).await;
                process.resume();
                // Another one may run there by now.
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
        let (machine, peer, duration) =
            (&context.sim_nodes[at].machine, &context.sim_nodes[other].machine, self.duration);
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
            _ => unreachable!("{:?} is no trouble of links", self.kind),
        }
    }

    /// Pauses of 100 to 300 ms: each too short to count as a standstill.
    async fn starve(&self, context: &ClusterContext, sim_node: &SimNode) {
        let (process, until) = (sim_node.process(), context.backend.now().plus(self.duration));
        while context.backend.now() < until {
            process.pause();
            context.backend.sleep(Duration::from_millis(100 + u64::from(self.severity) / 5)).await;
            process.resume();
            context.backend.sleep(Duration::from_millis(10)).await;
        }
    }

    async fn inject_machine_fault(&self, context: &ClusterContext, sim_node: &SimNode) {
        let (machine, duration) = (&sim_node.machine, self.duration);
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
                // The first node's stays wrong until all troubles end: retention needs two periods to act on it.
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
            FaultKind::FullDisk => {
                sim_node.set_may_fail(true);
                machine.world().set_free_space(Some(FREE_BYTES));
                context.backend.sleep(duration).await;
                machine.world().set_free_space(None);
                sim_node.set_may_fail(false);
            }
            _ => unreachable!("{:?} is no trouble of a machine's", self.kind),
        }
    }
}

impl ClusterFault {
    /// Up to 50 minutes; on the first node up to 50 days, which is beyond every topic's retention. A majority of such clocks
    /// would be right to delete.
    fn wall_error_ms(&self, node: usize) -> i64 {
        (i64::from(self.severity) - 500) * 6_000 * if node == 0 { 24 * 60 } else { 1 }
    }
}

/// A trouble with the nodes that it meets, counted from 0.
struct FaultDescription<'a>(&'a ClusterFault, usize, usize);

impl fmt::Display for FaultDescription<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FaultDescription(fault, at, other) = self;
        let (at, other, duration) = (at + 1, other + 1, fault.duration);
        let trigger = || format!("{} changes of {} later", fault.trigger.changes, fault.trigger.path);
        match fault.kind {
            FaultKind::Kill => write!(f, "node {at} is killed, for {duration:?}"),
            FaultKind::KillAtChange => write!(f, "node {at} will be killed {}, for {duration:?}", trigger()),
            FaultKind::Stop => write!(f, "node {at} is told to end, for {duration:?}"),
            FaultKind::Pause => write!(f, "node {at} stands still for {duration:?}"),
            FaultKind::Starve => {
                write!(f, "node {at} reaches no other node and gets little CPU for {duration:?}")
            }
            FaultKind::Power => write!(f, "node {at} loses its power, for {duration:?}"),
            FaultKind::PowerAtChange => {
                write!(f, "node {at} will lose its power {}, for {duration:?}", trigger())
            }
            FaultKind::Blackout => write!(f, "all nodes lose their power, for {duration:?}"),
            FaultKind::NewDisk => {
                write!(f, "node {at} loses its disk and gets an empty one, {duration:?} later")
            }
            FaultKind::Isolate => write!(f, "node {at} is cut off from everybody for {duration:?}"),
            FaultKind::CutFromPeers => {
                write!(f, "node {at} reaches clients and no other node for {duration:?}")
            }
            FaultKind::DropInbound => write!(f, "node {at} does not hear the other nodes for {duration:?}"),
            FaultKind::DropOutbound => {
                write!(f, "node {at} is not heard by the other nodes for {duration:?}")
            }
            FaultKind::Cut => write!(f, "nodes {at} and {other} do not reach each other for {duration:?}"),
            FaultKind::SlowLink => {
                write!(f, "nodes {at} and {other} reach each other slowly for {duration:?}")
            }
            FaultKind::Reset => write!(f, "the connections of nodes {at} and {other} are reset"),
            FaultKind::SlowDisk => write!(f, "the disk of node {at} is slow for {duration:?}"),
            FaultKind::HangingDisk => write!(f, "the disk of node {at} does nothing for {duration:?}"),
            FaultKind::FullDisk => write!(f, "the disk of node {at} is full for {duration:?}"),
            FaultKind::BitRot => write!(f, "the disk of node {at} rots for {duration:?}"),
            FaultKind::WallClock => {
                write!(
                    f,
                    "the wall clock of node {at} is wrong by {} ms for {duration:?}",
                    fault.wall_error_ms(self.1)
                )
            }
            FaultKind::Jitter => write!(f, "node {at} is late with everything now and then for {duration:?}"),
        }
    }
}
