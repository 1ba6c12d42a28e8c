//! What is done to the nodes while they are loaded, and how. Which node, when and for how long is drawn. A new fault gets
//! a name in the table and its arm in [`Conductor::strike`].

use super::chance::Chance;
use super::context::{Phase, RunContext};
use super::fleet::Fleet;
use super::node_status::NodeStatus;
use super::proxy::PeerProxies;
use super::report::Round;
use super::small_disk::SmallDisk;
use super::{NODES, Origin};
use flumen_model::error::{Code, Error, Result};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

const MAJORITY: usize = 2;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// An election takes one to two seconds.
const LONGER_THAN_AN_ELECTION: Duration = Duration::from_millis(2500);
/// All has to be well within this time once all nodes run and reach each other.
const TIMEOUT: Duration = Duration::from_secs(120);

macro_rules! faults {
    ($($(#[$doc:meta])* $name:ident = $text:literal;)*) => {
        /// Something that can happen to nodes.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(super) enum Fault { $($(#[$doc])* $name,)* }

        impl Fault {
            const ALL: &[Fault] = &[$(Fault::$name,)*];

            /// Its name for people, in reports and in `--only`.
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
    /// kill -9 of a leader and another node: nobody can write.
    KillTwo = "kill_two";
    /// kill -9 of all nodes.
    KillAll = "kill_all";
    /// A leader stands still for longer than an election takes, and goes on as if nothing had been.
    Pause = "pause";
    /// A leader does not reach another node, which reaches it.
    CutOneWay = "cut_one_way";
    /// Two nodes do not reach each other.
    Cut = "cut";
    /// A leader and the other two do not reach each other.
    Isolate = "isolate";
    /// All nodes one after the other end as they are told to, and come back.
    Rolling = "rolling";
    /// Somebody else takes all that is left of a node's disk, and gives it back later.
    Fill = "fill";
    /// kill -9 of a node whose disk is lost with it: it comes back with an empty one.
    Wipe = "wipe";
    /// All nodes go from an earlier release to this one.
    Upgrade = "upgrade";
    /// The way back to the earlier release is closed.
    Finalize = "finalize";
    /// A machine joins with an empty directory, and takes its share.
    Join = "join";
    /// A node is removed.
    Leave = "leave";
    /// kill -9 of a node for good: the others make its replicas anew.
    Die = "die";
    /// A node is drained, with kill -9 of any node on the way, and gets its share back.
    Drain = "drain";
}

impl Fault {
    /// Why it cannot befall a cluster of this origin.
    fn unavailable_because(self, origin: Origin<'_>) -> Option<&'static str> {
        match (self, origin) {
            (Fault::Finalize, _) => Some("ends each run with 'upgrade': name that"),
            (Fault::Upgrade, Origin::Formed | Origin::Alone) => {
                Some("needs the program of an earlier release: name it with --previous")
            }
            (_, Origin::Alone) => {
                (self < Fault::Join).then_some("is for three nodes that stay: leave --grow out")
            }
            _ => (self >= Fault::Join).then_some("is for a cluster that changes its shape: say --grow"),
        }
    }

    /// Those of these names; without names all that there can be.
    pub(super) fn named(names: &[String], origin: Origin<'_>) -> Result<Vec<Fault>> {
        let find = |name: &String| {
            let names = || Fault::ALL.iter().map(|fault| fault.name()).collect::<Vec<_>>().join(", ");
            let found = Fault::ALL.iter().find(|fault| fault.name() == name).copied();
            if let Some(why) = found.and_then(|fault| fault.unavailable_because(origin)) {
                return Err(Error::new(Code::InvalidSetting, format!("'{name}' {why}")));
            }
            found.ok_or_else(|| {
                let text = format!("bench cluster knows no fault '{name}'; there are: {}", names());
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

/// Breaks nodes and heals them.
pub(super) struct FaultInjector {
    pub(super) fleet: Fleet,
    pub(super) proxies: PeerProxies,
    pub(super) context: Arc<RunContext>,
    pub(super) rng: Chance,
    /// The disk that can be filled, below one of the nodes; it has to outlive them.
    pub(super) disk: Option<SmallDisk>,
}

impl FaultInjector {
    /// One fault: how long writes stopped, and everything as before at the end.
    pub(super) fn round(&mut self, fault: Fault, calm: Duration) -> Result<Round> {
        let before = self.rng.between(calm / 4, calm);
        self.wait(before)?;
        self.context.pauses().take_longest();
        let at_ms = self.context.now();
        let what = self.inject(fault)?;
        self.wait_until_healthy()?;
        let stopped_ms = self.context.pauses().take_longest();
        self.wait(calm.saturating_sub(before))?;
        Ok(Round { at_ms, fault: fault.name(), what, stopped_ms })
    }

    fn inject(&mut self, fault: Fault) -> Result<String> {
        let partition = self.rng.below(self.context.partitions.len());
        let leader = self.context.leader(partition).unwrap_or(0);
        let other = (leader + 1 + self.rng.below(NODES - 1)) % NODES;
        let third = (0..NODES).find(|node| ![leader, other].contains(node)).expect("there are three");
        let leads = format!("node {}, which led {}", leader + 1, self.context.partitions[partition].name());
        let short = self.rng.between(Duration::from_millis(50), Duration::from_secs(3));
        let long = short + LONGER_THAN_AN_ELECTION;
        match fault {
            Fault::KillLeader => self.kill(&[leader], short, &leads),
            Fault::KillFollower => self.kill(&[other], short, &format!("node {}", other + 1)),
            Fault::KillTwo => self.kill(&[leader, other], short, &format!("{leads}, and node {}", other + 1)),
            Fault::KillAll => self.kill(&[leader, other, third], short, "all nodes"),
            Fault::Pause => self.pause(leader, long, &leads),
            Fault::CutOneWay => {
                self.cut(vec![(leader, other)], long, &format!("{leads}, does not reach node {}", other + 1))
            }
            Fault::Cut => {
                let cuts = vec![(leader, other), (other, leader)];
                self.cut(cuts, long, &format!("{leads}, and node {} do not reach each other", other + 1))
            }
            Fault::Isolate => {
                let cuts = vec![(leader, other), (other, leader), (leader, third), (third, leader)];
                self.cut(cuts, long, &format!("{leads}, and the others do not reach each other"))
            }
            Fault::Rolling => self.rolling_restart(),
            Fault::Fill => self.fill(long),
            Fault::Wipe => self.wipe(other, short),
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

    /// Starts nodes and waits until they serve.
    pub(super) fn start(&mut self, nodes: &[usize]) -> Result<()> {
        nodes.iter().try_for_each(|node| self.fleet.start(*node))?;
        if nodes.len() >= MAJORITY {
            self.context.pauses().count_from(self.context.now());
        }
        let names: Vec<String> = nodes.iter().map(|node| (node + 1).to_string()).collect();
        self.context.log_action(format!("start of node {}", names.join(", ")));
        for node in nodes {
            self.fleet.wait_ready(*node)?;
            self.context.log_action(format!("node {} serves", node + 1));
        }
        Ok(())
    }

    fn pause(&mut self, node: usize, still: Duration, subject: &str) -> Result<String> {
        self.context.log_action(format!("SIGSTOP for {subject}"));
        self.fleet.set_paused(node, true)?;
        let waited = self.wait(still);
        self.fleet.set_paused(node, false)?;
        self.context.log_action(format!("SIGCONT for node {}", node + 1));
        waited.map(|()| format!("{subject}, stood still for {}", seconds(still)))
    }

    fn cut(&mut self, cuts: Vec<(usize, usize)>, closed: Duration, what: &str) -> Result<String> {
        self.context.log_action(what.to_owned());
        self.proxies.cut(cuts);
        let waited = self.wait(closed);
        self.proxies.cut(Vec::new());
        self.context.log_action("all nodes reach each other".to_owned());
        waited.map(|()| format!("{what} for {}", seconds(closed)))
    }

    fn rolling_restart(&mut self) -> Result<String> {
        for node in self.rng.shuffled((0..NODES).collect()) {
            self.context.log_action(format!("SIGTERM for node {}", node + 1));
            self.fleet.terminate(&[node])?;
            self.start(&[node])?;
            self.wait_until_healthy()?;
        }
        Ok("all nodes ended as they were told to and came back, one after the other".to_owned())
    }

    /// The others go on, whether the node only stands there with its full disk or even starts on it.
    fn fill(&mut self, full: Duration) -> Result<String> {
        let disk = self.disk.take().expect("without such a disk the fault is left out");
        let (node, subject) = (disk.node, format!("the disk of node {}", disk.node + 1));
        let filled = self.hold_full(&disk, full);
        // The nodes that still run need it, whatever was found.
        self.disk = Some(disk);
        let how = filled?;
        self.context.log_action(format!("{subject} has room again"));
        self.wait_until_caught_up(node)?;
        Ok(format!("{subject} was full for {}{how}", seconds(full)))
    }

    fn hold_full(&mut self, disk: &SmallDisk, full: Duration) -> Result<&'static str> {
        let node = disk.node;
        self.context.log_action(format!("the disk of node {} is full", node + 1));
        disk.fill()?;
        let since = self.context.now();
        let is_killed = self.rng.below(2) == 0;
        if is_killed {
            self.context.log_action(format!("kill -9 of node {}", node + 1));
            self.fleet.kill(node)?;
            self.start(&[node])?;
        }
        self.wait(full)?;
        self.wait_while(|this| {
            // What the node leads may wait for room.
            let leads = |at: &usize| this.context.leader(*at) == Some(node);
            let silent = this.context.pauses().silent_since(since).find(|at| !leads(at))?;
            Some(format!("no record was acked in {}", this.context.partitions[silent].name()))
        })?;
        self.wait_while(|this| match NodeStatus::fetch(&this.fleet.natives(), node) {
            Ok(NodeStatus { is_full: true, .. }) => None,
            _ => Some(format!("the disk of node {} is full, and it did not say so", node + 1)),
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
        // Until then another lost disk would be one too many.
        self.wait_until_caught_up(node)?;
        Ok(format!("kill -9 of {subject}, which lost its disk; started again after {}", seconds(down)))
    }

    /// Lets the load go on for a while. No node may end meanwhile.
    pub(super) fn wait(&mut self, time: Duration) -> Result<()> {
        let until = Instant::now() + time;
        loop {
            self.fleet.check_alive()?;
            if self.context.is(Phase::Over) {
                return Err(Error::new(Code::LogFailed, "the load has ended before it was told to"));
            }
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(());
            }
            thread::sleep(left.min(POLL_INTERVAL));
        }
    }

    /// Every partition has to take records again, and every node to name all others to its clients.
    pub(super) fn wait_until_healthy(&mut self) -> Result<()> {
        self.wait_for_acks()?;
        self.wait_while(|this| {
            let unaware = this.context.routes.borrow().node_with_stale_brokers(&this.fleet.running())?;
            Some(format!("node {} does not name all nodes to its clients", unaware + 1))
        })
    }

    /// Every partition has to take records from now on.
    pub(super) fn wait_for_acks(&mut self) -> Result<()> {
        let since = self.context.now();
        self.wait_while(|this| {
            let silent = this.context.pauses().silent_since(since).next()?;
            Some(format!("no record was acked in {}", this.context.partitions[silent].name()))
        })
    }

    /// Others have to lead what a dead node has led.
    pub(super) fn wait_for_new_leaders(&mut self, without: usize) -> Result<()> {
        self.wait_while(|this| {
            let mut places = this.context.partitions.iter().enumerate();
            let (_, orphan) = places.find(|(at, _)| this.context.leader(*at) == Some(without))?;
            Some(format!("nobody but the dead node leads {}", orphan.name()))
        })
    }

    /// A node has to have room, and everything that the others have.
    fn wait_until_caught_up(&mut self, node: usize) -> Result<()> {
        self.wait_while(|this| match NodeStatus::fetch(&this.fleet.natives(), node) {
            Ok(NodeStatus { is_full: false, is_behind: false, .. }) => None,
            Ok(NodeStatus { is_full: true, .. }) => Some(format!("node {} takes no records", node + 1)),
            Ok(_) => Some(format!("node {} lacks what the others have", node + 1)),
            Err(error) => Some(format!("a node does not say how it is: {error}")),
        })
    }

    /// Waits while something is wrong, which may not last.
    pub(super) fn wait_while(&mut self, wrong: impl Fn(&FaultInjector) -> Option<String>) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        while let Some(what) = wrong(self) {
            if Instant::now() > deadline {
                let text =
                    format!("{what} for {} s, with most nodes running and connected", TIMEOUT.as_secs());
                return Err(Error::new(Code::Timeout, text));
            }
            self.wait(POLL_INTERVAL)?;
        }
        Ok(())
    }
}

fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}
