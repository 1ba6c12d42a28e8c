//! What may happen to the machines of a cluster and to what lies between them, and how it is done and undone. Whom it meets
//! may be whoever leads at that moment.

use super::guide::next_leader;
use super::scene::Scene;
use super::site::Site;
use flumen_io::IoBackend;
use flumen_io::mem::{Aim, Link, Pace, Rate};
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
pub enum Kind {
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
    Alone,
    /// The machine hears no other node any more, and they hear it.
    Deaf,
    /// No other node hears the machine any more, and it hears them.
    Mute,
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

impl Kind {
    /// Those that mixed scenarios draw from. None leaves anything broken behind.
    pub const ALL: [Kind; 18] = [
        Kind::Kill,
        Kind::KillAtChange,
        Kind::Stop,
        Kind::Pause,
        Kind::Power,
        Kind::PowerAtChange,
        Kind::Isolate,
        Kind::Alone,
        Kind::Deaf,
        Kind::Mute,
        Kind::Cut,
        Kind::SlowLink,
        Kind::Reset,
        Kind::SlowDisk,
        Kind::HangingDisk,
        Kind::FullDisk,
        Kind::WallClock,
        Kind::Jitter,
    ];
}

/// Whom it meets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whom {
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
pub struct Trouble {
    /// So long after the one before.
    pub after: Duration,
    /// What.
    pub kind: Kind,
    /// To whom.
    pub whom: Whom,
    /// With two nodes, how many places further the other one is.
    pub other: usize,
    /// For how long.
    pub lasts: Duration,
    /// With a change of the disk, which.
    pub aim: Aim,
    /// How bad it is where that has a measure, in thousandths.
    pub degree: u32,
}

impl Trouble {
    /// Does it, and undoes it when its time is over.
    pub(super) async fn befall(self, scene: Rc<Scene>) {
        let before = scene.leader();
        let at = match self.whom {
            _ if self.kind == Kind::BitRot => scene.plan.bit_rot_node,
            Whom::Leader => before,
            Whom::Coordinator => scene.coordinator(),
            Whom::QueueLeader => scene.queue_leader.get(),
            Whom::Node(node) => node,
            Whom::Next | Whom::Voter => {
                let Some(next) = next_leader(&scene, before).await else { return };
                let voter = (0..scene.plan.nodes).find(|node| ![before, next].contains(node));
                if self.whom == Whom::Next { next } else { voter.unwrap_or(next) }
            }
        };
        let other = (at + self.other) % scene.plan.nodes;
        scene.log(|| format!("TROUBLE: {}", FaultDescription(&self, at, other)));
        scene.count(&format!("trouble: {:?}", self.kind), 1);
        let (site, lasts) = (scene.sites[at].clone(), self.lasts);
        match self.kind {
            Kind::Kill => site.kill(lasts),
            Kind::KillAtChange => site.at_change(self.aim, lasts, false),
            Kind::Power => site.cut_power(lasts),
            Kind::Blackout => scene.sites.iter().for_each(|site| site.cut_power(lasts)),
            Kind::NewDisk => site.replace_disk(lasts),
            Kind::PowerAtChange => site.at_change(self.aim, lasts, true),
            Kind::Stop => site.stop(lasts),
            Kind::Pause => {
                let process = site.process();
                process.pause();
                site.set_silent(true);
                scene.backend.sleep(lasts).await;
                process.resume();
                // Another one may run there by now.
                site.set_silent(site.process().exit().is_some());
            }
            Kind::Isolate
            | Kind::Alone
            | Kind::Starve
            | Kind::Deaf
            | Kind::Mute
            | Kind::Cut
            | Kind::SlowLink
            | Kind::Reset => self.befall_links(&scene, at, other).await,
            _ => self.befall_machine(&scene, &site).await,
        }
    }

    async fn befall_links(&self, scene: &Scene, at: usize, other: usize) {
        let (machine, peer, lasts) = (&scene.sites[at].machine, &scene.sites[other].machine, self.lasts);
        let others = || scene.sites.iter().map(|site| &site.machine).filter(|one| one.ip() != machine.ip());
        match self.kind {
            Kind::Isolate => {
                scene.cluster.isolate(machine);
                scene.backend.sleep(lasts).await;
                others().for_each(|one| scene.cluster.set_links(machine, one, scene.link()));
                scene.cluster.set_links(machine, &scene.cluster.outside(), Link::default());
            }
            Kind::Alone => {
                others().for_each(|one| scene.cluster.set_links(machine, one, Link::CUT));
                scene.backend.sleep(lasts).await;
                others().for_each(|one| scene.cluster.set_links(machine, one, scene.link()));
            }
            Kind::Starve => {
                others().for_each(|one| scene.cluster.set_links(machine, one, Link::CUT));
                self.starve(scene, &scene.sites[at]).await;
                others().for_each(|one| scene.cluster.set_links(machine, one, scene.link()));
            }
            Kind::Deaf => {
                others().for_each(|one| scene.cluster.set_link(one, machine, Link::CUT));
                scene.backend.sleep(lasts).await;
                others().for_each(|one| scene.cluster.set_link(one, machine, scene.link()));
            }
            Kind::Mute => {
                others().for_each(|one| scene.cluster.set_link(machine, one, Link::CUT));
                scene.backend.sleep(lasts).await;
                others().for_each(|one| scene.cluster.set_link(machine, one, scene.link()));
            }
            Kind::Cut | Kind::SlowLink => {
                let slow = Duration::from_millis(60);
                let slow = Link { delay: slow, spread: slow, bytes_per_second: 200_000, ..Link::default() };
                let link = if self.kind == Kind::Cut { Link::CUT } else { slow };
                scene.cluster.set_links(machine, peer, link);
                scene.backend.sleep(lasts).await;
                scene.cluster.set_links(machine, peer, scene.link());
            }
            Kind::Reset => scene.cluster.reset_connections(machine, peer),
            _ => unreachable!("{:?} is no trouble of links", self.kind),
        }
    }

    /// Pauses of 100 to 300 ms: each too short to count as a standstill.
    async fn starve(&self, scene: &Scene, site: &Site) {
        let (process, until) = (site.process(), scene.backend.now().plus(self.lasts));
        while scene.backend.now() < until {
            process.pause();
            scene.backend.sleep(Duration::from_millis(100 + u64::from(self.degree) / 5)).await;
            process.resume();
            scene.backend.sleep(Duration::from_millis(10)).await;
        }
    }

    async fn befall_machine(&self, scene: &Scene, site: &Site) {
        let (machine, lasts) = (&site.machine, self.lasts);
        match self.kind {
            Kind::SlowDisk => {
                site.set_slow(true);
                scene.backend.sleep(lasts).await;
                site.set_slow(scene.plan.are_slow);
            }
            Kind::BitRot => {
                site.inject_bit_rot();
                site.change_faults(|faults| {
                    faults.disk.bit_rot = Pace::every(lasts / 8).at_most(FLIPPED_BITS_MAX);
                    faults.disk.bit_rot_paths =
                        vec![if self.aim.path == JOURNAL { JOURNAL } else { TOPICS }.to_string()];
                });
                scene.backend.sleep(lasts).await;
                site.change_faults(|faults| faults.disk.bit_rot = Pace::default());
            }
            Kind::WallClock => {
                machine.world().set_wall_clock(self.wall_error_ms(site.number), i64::from(self.degree) * 100);
                scene.backend.sleep(lasts).await;
                // The first node's stays wrong until all troubles end: retention needs two periods to act on it.
                if site.number != 0 {
                    machine.world().set_wall_clock(0, 0);
                }
            }
            Kind::Jitter => {
                site.change_faults(|faults| {
                    faults.clock.late_timer = Rate::per_million(100 * self.degree);
                    faults.clock.late_timer_most = Duration::from_millis(400);
                    faults.cores.stall = Rate::per_million(self.degree);
                    faults.cores.stall_most = Duration::from_millis(400);
                    faults.cores.late_message = Rate::per_million(20 * self.degree);
                    faults.cores.late_message_most = Duration::from_millis(200);
                });
                scene.backend.sleep(lasts).await;
                site.change_faults(|faults| (faults.clock, faults.cores) = Default::default());
            }
            Kind::HangingDisk => machine.world().hang_disk(lasts),
            Kind::FullDisk => {
                site.excuse(true);
                machine.world().set_free_space(Some(FREE_BYTES));
                scene.backend.sleep(lasts).await;
                machine.world().set_free_space(None);
                site.excuse(false);
            }
            _ => unreachable!("{:?} is no trouble of a machine's", self.kind),
        }
    }
}

impl Trouble {
    /// Up to 50 minutes; on the first node up to 50 days, which is beyond every topic's retention. A majority of such clocks
    /// would be right to delete.
    fn wall_error_ms(&self, node: usize) -> i64 {
        (i64::from(self.degree) - 500) * 6_000 * if node == 0 { 24 * 60 } else { 1 }
    }
}

/// A trouble with the nodes that it meets, counted from 0.
struct FaultDescription<'a>(&'a Trouble, usize, usize);

impl fmt::Display for FaultDescription<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let FaultDescription(trouble, at, other) = self;
        let (at, other, lasts) = (at + 1, other + 1, trouble.lasts);
        let aim = || format!("{} changes of {} later", trouble.aim.changes, trouble.aim.path);
        match trouble.kind {
            Kind::Kill => write!(f, "node {at} is killed, for {lasts:?}"),
            Kind::KillAtChange => write!(f, "node {at} will be killed {}, for {lasts:?}", aim()),
            Kind::Stop => write!(f, "node {at} is told to end, for {lasts:?}"),
            Kind::Pause => write!(f, "node {at} stands still for {lasts:?}"),
            Kind::Starve => write!(f, "node {at} reaches no other node and gets little CPU for {lasts:?}"),
            Kind::Power => write!(f, "node {at} loses its power, for {lasts:?}"),
            Kind::PowerAtChange => write!(f, "node {at} will lose its power {}, for {lasts:?}", aim()),
            Kind::Blackout => write!(f, "all nodes lose their power, for {lasts:?}"),
            Kind::NewDisk => write!(f, "node {at} loses its disk and gets an empty one, {lasts:?} later"),
            Kind::Isolate => write!(f, "node {at} is cut off from everybody for {lasts:?}"),
            Kind::Alone => write!(f, "node {at} reaches clients and no other node for {lasts:?}"),
            Kind::Deaf => write!(f, "node {at} does not hear the other nodes for {lasts:?}"),
            Kind::Mute => write!(f, "node {at} is not heard by the other nodes for {lasts:?}"),
            Kind::Cut => write!(f, "nodes {at} and {other} do not reach each other for {lasts:?}"),
            Kind::SlowLink => write!(f, "nodes {at} and {other} reach each other slowly for {lasts:?}"),
            Kind::Reset => write!(f, "the connections of nodes {at} and {other} are reset"),
            Kind::SlowDisk => write!(f, "the disk of node {at} is slow for {lasts:?}"),
            Kind::HangingDisk => write!(f, "the disk of node {at} does nothing for {lasts:?}"),
            Kind::FullDisk => write!(f, "the disk of node {at} is full for {lasts:?}"),
            Kind::BitRot => write!(f, "the disk of node {at} rots for {lasts:?}"),
            Kind::WallClock => {
                write!(
                    f,
                    "the wall clock of node {at} is wrong by {} ms for {lasts:?}",
                    trouble.wall_error_ms(self.1)
                )
            }
            Kind::Jitter => write!(f, "node {at} is late with everything now and then for {lasts:?}"),
        }
    }
}
