//! Fault injection for a cluster under load. The node, the time and the duration of each fault are random. A
//! new fault needs an entry in the table and an arm in [`FaultInjector::inject`].

use super::context::{Phase, RunContext};
use super::drive_faults::FaultyDisks;
use super::fleet::Fleet;
use super::node_status::NodeStatus;
use super::proxy::PeerProxies;
use super::report::Round;
use super::small_disk::SmallDisk;
use super::{NODES, Origin};
use flumen_io::rng::Rng;
use flumen_model::error::{Code, Error, Result};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

const MAJORITY: usize = 2;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// An election takes one to two seconds.
const LONGER_THAN_AN_ELECTION: Duration = Duration::from_millis(2500);
/// The cluster must be healthy within this time once all nodes run and are connected.
const TIMEOUT: Duration = Duration::from_secs(120);

macro_rules! faults {
    ($($(#[$doc:meta])* $name:ident = $text:literal;)*) => {
        /// A fault that can be injected.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(super) enum Fault { $($(#[$doc])* $name,)* }

        impl Fault {
            const ALL: &[Fault] = &[$(Fault::$name,)*];

            /// The name used in reports and in `--only`.
            pub(super) fn name(self) -> &'static str {
                match self { $(Fault::$name => $text,)* }
            }
        }
    };
}

faults! {
    /// kill -9 of a partition's leader.
    KillLeader = "kill_leader";
    /// kill -9 of another node.
    KillFollower = "kill_follower";
    /// kill -9 of a leader and one other node, which leaves no majority.
    KillTwo = "kill_two";
    /// kill -9 of all nodes.
    KillAll = "kill_all";
    /// A leader is paused for longer than an election takes, and then resumed.
    Pause = "pause";
    /// A one-way network partition from a leader to another node.
    CutOneWay = "cut_one_way";
    /// A network partition between two nodes.
    Cut = "cut";
    /// A network partition between a leader and both other nodes.
    Isolate = "isolate";
    /// A rolling restart with SIGTERM.
    Rolling = "rolling";
    /// Another file fills a node's disk, and is deleted later.
    Fill = "fill";
    /// kill -9 of a node, which restarts with an empty disk.
    Wipe = "wipe";
    /// A disk's writes wait for up to 40 ms.
    SlowDisk = "slow_disk";
    /// A disk pauses for 150 ms every second.
    PauseDisk = "pause_disk";
    /// A disk hangs for longer than an election takes.
    HangDisk = "hang_disk";
    /// A node's second drive fails. The node restarts without it, and then with a replacement.
    FailDrive = "fail_drive";
    /// A rolling upgrade from an earlier release to this one.
    Upgrade = "upgrade";
    /// Finalizes the upgrade, which prevents a downgrade.
    Finalize = "finalize";
    /// A machine joins with an empty directory and receives its share of replicas.
    Join = "join";
    /// A node is removed.
    Leave = "leave";
    /// kill -9 of a node that never returns, so its replicas are re-replicated.
    Die = "die";
    /// A node is drained and undrained, with kill -9 of a random node in between.
    Drain = "drain";
}

impl Fault {
    pub(super) fn needs_mount(self) -> bool {
        matches!(self, Fault::Fill | Fault::SlowDisk | Fault::PauseDisk | Fault::HangDisk | Fault::FailDrive)
    }

    /// The reason why this fault does not apply to a cluster of this origin, if any.
    fn unavailable_because(self, origin: Origin<'_>) -> Option<&'static str> {
        match (self, origin) {
            (Fault::Finalize, _) => Some("runs at the end of 'upgrade'; select that fault instead"),
            (Fault::Upgrade, Origin::Formed | Origin::Alone) => {
                Some("needs the binary of an earlier release; pass it with --previous")
            }
            (Fault::FailDrive, Origin::Earlier(_)) => {
                Some("needs this release on all nodes; omit --previous")
            }
            (_, Origin::Alone) => {
                (self < Fault::Join).then_some("needs a fixed cluster of three nodes; omit --grow")
            }
            _ => (self >= Fault::Join).then_some("needs a cluster whose membership changes; pass --grow"),
        }
    }

    /// The faults with these names, or all applicable faults if `names` is empty.
    pub(super) fn named(names: &[String], origin: Origin<'_>) -> Result<Vec<Fault>> {
        let find = |name: &String| {
            let names = || Fault::ALL.iter().map(|fault| fault.name()).collect::<Vec<_>>().join(", ");
            let found = Fault::ALL.iter().find(|fault| fault.name() == name).copied();
            if let Some(why) = found.and_then(|fault| fault.unavailable_because(origin)) {
                return Err(Error::new(Code::InvalidSetting, format!("'{name}' {why}")));
            }
            found.ok_or_else(|| {
                let text = format!("bench cluster has no fault '{name}'; available faults: {}", names());
                Error::new(Code::InvalidSetting, text)
            })
        };
        match names.is_empty() {
            true => {
                let all = Fault::ALL.iter().copied();
                Ok(all.filter(|fault| fault.unavailable_because(origin).is_none()).collect())
            }
            false => names.iter().map(find).collect(),
        }
    }
}

/// Injects faults into the nodes and heals them.
pub(super) struct FaultInjector {
    pub(super) fleet: Fleet,
    pub(super) proxies: PeerProxies,
    pub(super) context: Arc<RunContext>,
    pub(super) rng: Rng,
    pub(super) disks: Arc<FaultyDisks>,
}

impl FaultInjector {
    /// Injects one fault, waits for the cluster to recover, and reports how long writes stopped.
    pub(super) fn round(&mut self, fault: Fault, quiet_period: Duration) -> Result<Round> {
        let before = quiet_period / 4 + self.rng.duration_below(quiet_period * 3 / 4);
        self.wait(before)?;
        self.context.pauses().take_longest();
        let at_ms = self.context.now();
        let what = self.inject(fault)?;
        self.wait_until_healthy()?;
        let stopped_ms = self.context.pauses().take_longest();
        self.wait(quiet_period.saturating_sub(before))?;
        Ok(Round { at_ms, fault: fault.name(), what, stopped_ms })
    }

    fn inject(&mut self, fault: Fault) -> Result<String> {
        let partition = self.rng.index(self.context.partitions.len());
        let leader = self.context.leader(partition).unwrap_or(0);
        let other = (leader + 1 + self.rng.index(NODES - 1)) % NODES;
        let third = (0..NODES).find(|node| ![leader, other].contains(node)).expect("there are three");
        let leads = format!("node {}, which led {}", leader + 1, self.context.partitions[partition].name());
        let short = Duration::from_millis(self.rng.between(50, 3_000));
        let long = short + LONGER_THAN_AN_ELECTION;
        match fault {
            Fault::KillLeader => self.kill(&[leader], short, &leads),
            Fault::KillFollower => self.kill(&[other], short, &format!("node {}", other + 1)),
            Fault::KillTwo => self.kill(&[leader, other], short, &format!("{leads}, and node {}", other + 1)),
            Fault::KillAll => self.kill(&[leader, other, third], short, "all nodes"),
            Fault::Pause => self.pause(leader, long, &leads),
            Fault::CutOneWay => {
                self.cut(vec![(leader, other)], long, &format!("{leads}, cannot reach node {}", other + 1))
            }
            Fault::Cut => {
                let cuts = vec![(leader, other), (other, leader)];
                self.cut(cuts, long, &format!("{leads}, and node {} cannot reach each other", other + 1))
            }
            Fault::Isolate => {
                let cuts = vec![(leader, other), (other, leader), (leader, third), (third, leader)];
                self.cut(cuts, long, &format!("{leads}, is isolated from the other nodes"))
            }
            Fault::Rolling => self.rolling_restart(),
            Fault::Fill => self.fill(long),
            Fault::Wipe => self.wipe(other, short),
            Fault::SlowDisk => self.freeze(Duration::from_millis(40), Some(Duration::ZERO)),
            Fault::PauseDisk => self.freeze(Duration::from_millis(150), Some(Duration::from_millis(850))),
            Fault::HangDisk => self.freeze(long, None),
            Fault::FailDrive => self.fail_drive(long),
            Fault::Upgrade => self.upgrade(short),
            Fault::Finalize => self.finalize(),
            Fault::Join => self.join(),
            Fault::Leave => self.leave(),
            Fault::Die => self.die(),
            Fault::Drain => self.drain(short),
        }
    }

    pub(super) fn kill(&mut self, nodes: &[usize], down: Duration, subject: &str) -> Result<String> {
        self.context.log_action(format!("kill -9 of {subject}"));
        nodes.iter().try_for_each(|node| self.fleet.kill(*node))?;
        self.wait(down)?;
        self.start(nodes)?;
        Ok(format!("kill -9 of {subject}; started again after {}", seconds(down)))
    }

    /// Starts nodes and waits until they are ready.
    pub(super) fn start(&mut self, nodes: &[usize]) -> Result<()> {
        nodes.iter().try_for_each(|node| self.fleet.start(*node))?;
        if nodes.len() >= MAJORITY {
            self.context.pauses().count_from(self.context.now());
        }
        let names: Vec<String> = nodes.iter().map(|node| (node + 1).to_string()).collect();
        self.context.log_action(format!("start of node {}", names.join(", ")));
        for node in nodes {
            self.fleet.wait_ready(*node)?;
            self.context.log_action(format!("node {} is ready", node + 1));
        }
        Ok(())
    }

    fn pause(&mut self, node: usize, still: Duration, subject: &str) -> Result<String> {
        self.context.log_action(format!("SIGSTOP for {subject}"));
        self.fleet.set_paused(node, true)?;
        let waited = self.wait(still);
        self.fleet.set_paused(node, false)?;
        self.context.log_action(format!("SIGCONT for node {}", node + 1));
        waited.map(|()| format!("{subject}, was paused for {}", seconds(still)))
    }

    fn cut(&mut self, cuts: Vec<(usize, usize)>, closed: Duration, what: &str) -> Result<String> {
        self.context.log_action(what.to_owned());
        self.proxies.cut(cuts);
        let waited = self.wait(closed);
        self.proxies.cut(Vec::new());
        self.context.log_action("all nodes are connected again".to_owned());
        waited.map(|()| format!("{what} for {}", seconds(closed)))
    }

    fn rolling_restart(&mut self) -> Result<String> {
        for node in self.rng.shuffled((0..NODES).collect()) {
            self.context.log_action(format!("SIGTERM for node {}", node + 1));
            self.fleet.terminate(&[node])?;
            self.start(&[node])?;
            self.wait_until_healthy()?;
        }
        Ok("rolling restart of all nodes with SIGTERM".to_owned())
    }

    /// Fills one node's disk. The other nodes must keep working, whether that node keeps running or restarts
    /// on the full disk.
    fn fill(&mut self, full: Duration) -> Result<String> {
        let disks = self.disks.clone();
        let disk = disks.only.as_ref().expect("the fault is skipped without a small disk");
        let (node, subject) = (disk.node, format!("the disk of node {}", disk.node + 1));
        let how = self.hold_full(disk, full)?;
        self.context.log_action(format!("{subject} has free space again"));
        self.wait_until_caught_up(node)?;
        Ok(format!("{subject} was full for {}{how}", seconds(full)))
    }

    fn hold_full(&mut self, disk: &SmallDisk, full: Duration) -> Result<&'static str> {
        let node = disk.node;
        self.context.log_action(format!("the disk of node {} is full", node + 1));
        disk.fill()?;
        let since = self.context.now();
        let is_killed = self.rng.coin();
        if is_killed {
            self.context.log_action(format!("kill -9 of node {}", node + 1));
            self.fleet.kill(node)?;
            self.start(&[node])?;
        }
        self.wait(full)?;
        self.wait_while(|this| {
            // Partitions that this node leads may wait for free space.
            let leads = |at: &usize| this.context.leader(*at) == Some(node);
            let silent = this.context.pauses().silent_since(since).find(|at| !leads(at))?;
            Some(format!("no record was acked in {}", this.context.partitions[silent].name()))
        })?;
        self.wait_while(|this| match NodeStatus::fetch(&this.fleet.natives(), node) {
            Ok(NodeStatus { is_full: true, .. }) => None,
            _ => Some(format!("node {} did not report its full disk", node + 1)),
        })?;
        disk.free()?;
        Ok(if is_killed { ", and it was killed and started meanwhile" } else { "" })
    }

    fn wipe(&mut self, node: usize, down: Duration) -> Result<String> {
        let subject = format!("node {}", node + 1);
        self.context.log_action(format!("kill -9 of {subject}, and its disk is lost"));
        self.fleet.kill(node)?;
        self.fleet.wipe(node)?;
        self.wait(down)?;
        self.start(&[node])?;
        // Until the node has caught up, losing another disk would lose data.
        self.wait_until_caught_up(node)?;
        Ok(format!("kill -9 of {subject}, which lost its disk; started again after {}", seconds(down)))
    }

    /// Lets the load run for `time`. Fails if a node exits meanwhile.
    pub(super) fn wait(&mut self, time: Duration) -> Result<()> {
        let until = Instant::now() + time;
        loop {
            self.fleet.check_alive()?;
            if self.context.is(Phase::Over) {
                return Err(Error::new(Code::LogFailed, "the load ended unexpectedly"));
            }
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(());
            }
            thread::sleep(left.min(POLL_INTERVAL));
        }
    }

    /// Waits until every partition accepts writes and every node lists all brokers in its metadata.
    pub(super) fn wait_until_healthy(&mut self) -> Result<()> {
        self.wait_for_acks()?;
        self.wait_while(|this| {
            let unaware = this.context.routes.borrow().node_with_stale_brokers(&this.fleet.running())?;
            Some(format!("node {} does not list all brokers in its metadata", unaware + 1))
        })
    }

    /// Waits for a new ack in every partition.
    pub(super) fn wait_for_acks(&mut self) -> Result<()> {
        let since = self.context.now();
        self.wait_while(|this| {
            let silent = this.context.pauses().silent_since(since).next()?;
            Some(format!("no record was acked in {}", this.context.partitions[silent].name()))
        })
    }

    /// Waits until other nodes lead all partitions of the dead node.
    pub(super) fn wait_for_new_leaders(&mut self, without: usize) -> Result<()> {
        self.wait_while(|this| {
            let mut places = this.context.partitions.iter().enumerate();
            let (_, orphan) = places.find(|(at, _)| this.context.leader(*at) == Some(without))?;
            Some(format!("the dead node is still the leader of {}", orphan.name()))
        })
    }

    /// Waits until the node has free space and has caught up.
    pub(super) fn wait_until_caught_up(&mut self, node: usize) -> Result<()> {
        self.wait_while(|this| match NodeStatus::fetch(&this.fleet.natives(), node) {
            Ok(NodeStatus { is_full: false, is_behind: false, .. }) => None,
            Ok(NodeStatus { is_full: true, .. }) => Some(format!("node {} rejects writes", node + 1)),
            Ok(_) => Some(format!("node {} has not caught up", node + 1)),
            Err(error) => Some(format!("failed to get a node's status: {error}")),
        })
    }

    /// Waits while `wrong` reports a problem, and fails with that problem after the timeout.
    pub(super) fn wait_while(&mut self, wrong: impl Fn(&FaultInjector) -> Option<String>) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        while let Some(what) = wrong(self) {
            if Instant::now() > deadline {
                let text = format!(
                    "{what} for {} s, although a majority of the nodes is running and connected",
                    TIMEOUT.as_secs()
                );
                return Err(Error::new(Code::Timeout, text));
            }
            self.wait(POLL_INTERVAL)?;
        }
        Ok(())
    }
}

pub(super) fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}
