//! The core of the Raft simulator: one Raft group in one process, with simulated disks that write journal
//! groups atomically, an unordered network, and an oracle that records everything.
#![allow(dead_code, reason = "each test program uses its own part")]

pub(crate) mod disk;
pub(crate) mod notes;
pub(crate) mod oracle;
pub(crate) mod replica;

use bytes::Bytes;
use disk::Disk;
use flumen_replication::{
    Conf, ConfChange, Config, Driver, EntryKind, Index, Leave, Message, ProposeError, ReplicaId, Restored,
    Role, SnapshotPoint, Term,
};
use notes::{Kind, Recorder};
use oracle::Oracle;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng};
use replica::{Behavior, Environment, Replica};
use std::collections::BTreeMap;

/// The seeded RNG. This crate cannot use `flumen_io::rng`, because it depends on no workspace crate.
pub(crate) struct Rng(SplitMix64);

impl Rng {
    pub(crate) fn new(seed: u64) -> Rng {
        Rng(SplitMix64::seed_from_u64(seed))
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    pub(crate) fn below(&mut self, end: usize) -> usize {
        (self.next() % end as u64) as usize
    }

    pub(crate) fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }
}

/// The initial point of every Raft group in the tests.
pub(crate) const BOOTSTRAP: (Index, Term) = (Index(5), Term(1));

pub(crate) fn id(n: u64) -> ReplicaId {
    ReplicaId(n)
}

pub(crate) fn ids(range: impl IntoIterator<Item = u64>) -> Vec<ReplicaId> {
    range.into_iter().map(ReplicaId).collect()
}

pub(crate) fn bootstrap(voters: impl IntoIterator<Item = u64>) -> Restored {
    flumen_replication::Driver::bootstrap(SnapshotPoint {
        index: BOOTSTRAP.0,
        term: BOOTSTRAP.1,
        conf: Conf::of_voters(ids(voters)),
    })
}

/// Settings that are small enough for every limit to be reached.
pub(crate) fn config(id: ReplicaId) -> Config {
    Config {
        election_ticks: 10,
        heartbeat_ticks: 2,
        rank: (id.0 % 4) as u32,
        message_bytes_max: 256,
        messages_in_flight_max: 4,
        uncommitted_bytes_max: 4096,
        uncommitted_entries_max: 60,
        kept_bytes_max: 1024,
        ..Config::new(id, 42)
    }
}

/// What a caller takes from a driver after each call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum DrainMode {
    /// Everything.
    All,
    /// Only committed entries; Readys wait.
    Committed,
    /// Nothing, so that several calls are batched.
    Nothing,
}

fn note_leader(driver: &Driver, notes: &mut Recorder) {
    notes.count(Kind::Elected);
    notes.count_times(Kind::ElectedSole, driver.is_sole_voter().into());
    notes.count_times(Kind::ElectedJoint, driver.conf().is_joint().into());
    if notes.transfer_to.take() == Some(driver.id()) {
        notes.count(Kind::ElectedByTransfer);
    }
    notes.crash_hint = Some(driver.id());
    notes.tell(|| format!("    {} leads in term {}", driver.id(), driver.term()));
}

/// One simulated Raft group.
pub(crate) struct Simulator {
    pub(crate) replicas: BTreeMap<ReplicaId, Replica>,
    pub(crate) wire: Vec<Message>,
    pub(crate) oracle: Oracle,
    pub(crate) notes: Recorder,
    pub(crate) now: u64,
    pub(crate) drain_mode: DrainMode,
    /// The behavior of replicas that are created from now on.
    pub(crate) behavior: Behavior,
    written: u64,
}

impl Simulator {
    /// Makes replica 3 of a new Raft group that 1 leads campaign at once. The request is from a twin of that
    /// leader, because one that has sent it starts a new term when the transfer fails.
    pub(crate) fn make_third_campaign(&mut self) {
        let mut twin = Simulator::new(3);
        twin.elect_this(1);
        twin.write();
        twin.wire.clear();
        twin.driver(1).transfer_leader(id(3));
        twin.drain(id(1));
        self.wire.append(&mut twin.wire);
        self.deliver_to(3);
    }

    /// A new Raft group with this many voters.
    pub(crate) fn new(voters: u64) -> Simulator {
        Simulator::with_habits(voters, Behavior::default())
    }

    /// The same, with the given replica behavior.
    pub(crate) fn with_habits(voters: u64, behavior: Behavior) -> Simulator {
        let mut sim = Simulator {
            replicas: BTreeMap::new(),
            wire: Vec::new(),
            oracle: Oracle::default(),
            notes: Recorder::default(),
            now: 0,
            drain_mode: DrainMode::All,
            behavior,
            written: 0,
        };
        for n in 1..=voters {
            sim.create(id(n), bootstrap(1..=voters));
        }
        sim
    }

    /// Creates a replica, as the controller would. A message never creates one.
    pub(crate) fn create(&mut self, id: ReplicaId, restored: Restored) {
        let now = self.now;
        let behavior = self.behavior;
        let rank = if behavior.rivals { 0 } else { config(id).rank };
        let (_, mut env) = self.env();
        let config = Config { rank, ..config(id) };
        let replica = Replica::boot(config, behavior, Disk::new(restored), &mut env, now);
        assert!(self.replicas.insert(id, replica).is_none(), "a replica id is never used again");
    }

    /// The replicas, and what they share.
    fn env(&mut self) -> (&mut BTreeMap<ReplicaId, Replica>, Environment<'_>) {
        let Simulator { replicas, wire, oracle, notes, drain_mode, .. } = self;
        (replicas, Environment { wire, oracle, notes, drain_mode: *drain_mode })
    }

    pub(crate) fn at(&mut self, n: u64) -> &mut Replica {
        self.replicas.get_mut(&id(n)).expect("that replica exists")
    }

    pub(crate) fn driver(&mut self, n: u64) -> &mut flumen_replication::Driver {
        self.at(n).driver.as_mut().expect("that replica is up")
    }

    /// Moves a replica's pending writes to its disk queue and its messages to the network.
    pub(crate) fn drain(&mut self, id: ReplicaId) {
        let (replicas, mut env) = self.env();
        if let Some(replica) = replicas.get_mut(&id) {
            replica.drain(&mut env);
        }
        if self.drain_mode != DrainMode::Nothing {
            self.check_leader(id);
        }
    }

    /// Checks that a leader was validly elected, and that what it commits is durable on a majority.
    fn check_leader(&mut self, id: ReplicaId) {
        self.note_deposed(id);
        let Some(replica) = self.replicas.get(&id) else { return };
        let Some(driver) = replica.driver.as_ref().filter(|driver| driver.is_leader()) else { return };
        let term = driver.term();
        let commit = driver.commit();
        let boots = replica.boots;
        // A sole voter's term counts once it is durable: until then no other replica can know of it.
        if replica.disk.durable.hard_state.term != term {
            return;
        }
        let led = replica.led;
        let checked = replica.checked;
        let first = led.is_none_or(|(known, _)| known != term);
        if first {
            self.oracle.new_leader(driver);
            note_leader(driver, &mut self.notes);
        }
        let acks = self.oracle.leads(driver, boots);
        self.notes.count_times(Kind::Acked, acks as u64);
        let before = led.filter(|_| !first).map_or(commit, |(_, before)| before);
        if commit > checked.max(before) {
            self.check_commit(id);
        }
        let replica = self.replicas.get_mut(&id).expect("just seen");
        replica.led = Some((term, before));
        replica.checked = commit.max(checked);
    }

    fn note_deposed(&mut self, id: ReplicaId) {
        let Simulator { replicas, notes, .. } = self;
        let Some(replica) = replicas.get_mut(&id) else { return };
        let follows = replica.driver.as_ref().is_some_and(|driver| !driver.is_leader());
        if !follows || replica.led.is_none() {
            return;
        }
        if !replica.disk.queue.is_empty() {
            notes.count(Kind::Deposed);
            notes.deposed = Some(id);
        }
        replica.led = None;
    }

    /// Checks that the commit index moved to an entry of the leader's term that a majority of each voter list
    /// has on disk.
    fn check_commit(&mut self, id: ReplicaId) {
        let replica = &self.replicas[&id];
        let driver = replica.driver.as_ref().expect("it leads");
        let commit = driver.commit();
        let Some(term) = driver.term_at(commit) else { return };
        assert_eq!(term, driver.term(), "replica {id} counts replicas for an entry of an older term");
        let early = !replica.disk.durable.has(commit, term);
        let mut known = driver.confs().iter().rev().map(|(_, conf)| conf).chain([&driver.start().conf]);
        // The newest configuration may have taken effect with this very commit.
        let held = (0..2).any(|_| known.next().is_some_and(|conf| self.has_quorum(conf, commit, term)));
        assert!(held, "replica {id} commits {commit}, which no majority of voters has on disk");
        self.notes.count_times(Kind::AckedEarly, early.into());
    }

    fn has_quorum(&self, conf: &Conf, index: Index, term: Term) -> bool {
        let has = |id: &&ReplicaId| {
            self.replicas.get(id).is_some_and(|replica| replica.disk.durable.has(index, term))
        };
        let majority = |voters: &[ReplicaId]| voters.iter().filter(has).count() > voters.len() / 2;
        majority(&conf.voters) && (!conf.is_joint() || majority(&conf.voters_outgoing))
    }

    /// Up to `groups` queued journal groups of a replica become durable.
    pub(crate) fn sync(&mut self, id: ReplicaId, groups: usize) {
        self.sync_as(id, groups, false);
    }

    /// The same; the driver is notified of each group, or only of the last one.
    pub(crate) fn sync_as(&mut self, id: ReplicaId, groups: usize, together: bool) {
        self.drain(id);
        let (replicas, mut env) = self.env();
        if let Some(replica) = replicas.get_mut(&id) {
            replica.sync(groups, together, &mut env);
        }
        self.drain(id);
    }

    pub(crate) fn tick(&mut self, id: ReplicaId) {
        if let Some(driver) = self.replicas.get_mut(&id).and_then(|replica| replica.driver.as_mut()) {
            driver.tick(self.now);
        }
        self.drain(id);
    }

    /// Delivers one message, if its receiver exists and is up.
    pub(crate) fn deliver(&mut self, message: Message) {
        let to = message.to();
        if let Some(driver) = self.replicas.get_mut(&to).and_then(|replica| replica.driver.as_mut()) {
            driver.step(message);
        }
        self.drain(to);
    }

    /// Runs `ticks` ticks with instant delivery and instant disks. Messages to and from `cut` are lost.
    pub(crate) fn run_without(&mut self, ticks: usize, cut: &[u64]) {
        for _ in 0..ticks {
            self.now += 1;
            let all: Vec<ReplicaId> = self.replicas.keys().copied().collect();
            all.iter().for_each(|id| self.tick(*id));
            self.settle_without(cut);
        }
    }

    /// Delivers and syncs until nothing changes without a tick.
    pub(crate) fn settle_without(&mut self, cut: &[u64]) {
        let all: Vec<ReplicaId> = self.replicas.keys().copied().collect();
        for _ in 0..1000 {
            all.iter().for_each(|id| self.drain(*id));
            all.iter().for_each(|id| self.sync(*id, usize::MAX));
            let wire = std::mem::take(&mut self.wire);
            if wire.is_empty() {
                return;
            }
            for message in wire {
                if !cut.contains(&message.from().0) && !cut.contains(&message.to().0) {
                    self.deliver(message);
                }
            }
        }
        panic!("the messages never stop");
    }

    pub(crate) fn run(&mut self, ticks: usize) {
        self.run_without(ticks, &[]);
    }

    pub(crate) fn settle(&mut self) {
        self.settle_without(&[]);
    }

    /// Delivers the pending messages for one replica, and drains it.
    pub(crate) fn deliver_to(&mut self, n: u64) {
        let (mine, others) =
            std::mem::take(&mut self.wire).into_iter().partition(|message| message.to() == id(n));
        self.wire = others;
        Vec::into_iter(mine).for_each(|message| self.deliver(message));
    }

    /// Boots a replica that is down.
    pub(crate) fn restart(&mut self, n: u64) {
        let now = self.now;
        let (replicas, mut env) = self.env();
        replicas.get_mut(&id(n)).expect("it exists").restart(&mut env, now);
        self.drain(id(n));
    }

    /// The leader of the newest term.
    pub(crate) fn leader(&self) -> Option<ReplicaId> {
        let drivers = self.replicas.values().filter_map(|replica| replica.driver.as_ref());
        drivers
            .filter(|driver| driver.is_leader())
            .max_by_key(|driver| driver.term())
            .map(|driver| driver.id())
    }

    /// Ticks until there is a leader.
    pub(crate) fn elect(&mut self) -> ReplicaId {
        self.elect_without(&[])
    }

    fn elect_without(&mut self, cut: &[u64]) -> ReplicaId {
        for _ in 0..200 {
            if let Some(leader) = self.leader() {
                self.settle_without(cut);
                return leader;
            }
            self.run_without(1, cut);
        }
        panic!("no leader after 200 ticks");
    }

    /// Makes this replica the leader of an idle Raft group.
    pub(crate) fn elect_this(&mut self, n: u64) {
        let now = self.now;
        self.driver(n).campaign(now);
        self.settle();
        if self.leader() != Some(id(n)) {
            let leader = self.elect();
            self.driver(leader.0).transfer_leader(id(n));
            self.settle();
        }
        assert_eq!(self.leader(), Some(id(n)));
    }

    /// A unique payload.
    pub(crate) fn payload(&mut self) -> Bytes {
        self.written += 1;
        Bytes::from(format!("write {}", self.written))
    }

    pub(crate) fn propose(&mut self, leader: ReplicaId) -> Result<Index, ProposeError> {
        let data = self.payload();
        let kind = if self.written.is_multiple_of(5) { EntryKind::Command } else { EntryKind::Batch };
        let Simulator { replicas, oracle, .. } = self;
        let replica = replicas.get_mut(&leader).expect("it exists");
        replica.propose(kind, data, oracle)
    }

    /// Proposes an entry and runs until it is committed everywhere.
    pub(crate) fn write(&mut self) -> Index {
        let leader = self.elect();
        let index = self.propose(leader).expect("the leader takes it");
        self.settle();
        self.run(3);
        index
    }

    /// Changes the configuration and waits until the leader has applied it.
    pub(crate) fn change(&mut self, roles: &[(u64, Role)], leave: Leave) -> Index {
        self.change_without(roles, leave, &[])
    }

    /// The same, while messages to and from `cut` are lost.
    pub(crate) fn change_without(&mut self, roles: &[(u64, Role)], leave: Leave, cut: &[u64]) -> Index {
        let leader = self.elect_without(cut);
        let change = ConfChange { roles: roles.iter().map(|&(n, role)| (id(n), role)).collect(), leave };
        let driver = self.driver(leader.0);
        let index = driver.propose_conf(driver.conf_index(), &change).expect("the leader takes the change");
        self.settle_without(cut);
        self.run_without(3, cut);
        index
    }

    /// Adds a replica as a learner, then promotes it.
    pub(crate) fn grow(&mut self, n: u64) {
        self.create(id(n), Restored::joining());
        self.change(&[(n, Role::Learner)], Leave::Auto);
        self.run(30);
        self.change(&[(n, Role::Voter)], Leave::Auto);
    }
}
