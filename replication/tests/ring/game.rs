//! The execution of actions on one Raft group. It is deterministic: the same actions give the same state.

use super::act::{Action, MessageRef};
use super::staff::Membership;
use crate::common::notes::Kind;
use crate::common::replica::Behavior;
use crate::common::{DrainMode, Simulator};
use flumen_replication::{ConfChange, Driver, Index, Message, ReplicaId, Restored, Role};

/// The maximum number of messages in flight; the oldest are lost.
const WIRE_MAX: usize = 300;
const WIRE_LOST: usize = 100;
/// Promoting a learner that lags by more than this is a violation. It repeats the driver's own limit.
const BLIND_ENTRIES: u64 = 64;

/// A simulated Raft group and its membership records.
pub(crate) struct Replay {
    pub(crate) sim: Simulator,
    pub(crate) membership: Membership,
}

impl Replay {
    pub(crate) fn new(voters: u64, behavior: Behavior) -> Replay {
        Replay { sim: Simulator::with_habits(voters, behavior), membership: Membership::of(voters) }
    }

    pub(crate) fn all(&self) -> Vec<ReplicaId> {
        self.sim.replicas.keys().copied().collect()
    }

    /// The driver of a replica that is up.
    pub(crate) fn driver(&self, id: ReplicaId) -> Option<&Driver> {
        self.sim.replicas.get(&id).and_then(|replica| replica.driver.as_ref())
    }

    fn driver_mut(&mut self, id: ReplicaId) -> Option<&mut Driver> {
        self.sim.replicas.get_mut(&id).and_then(|replica| replica.driver.as_mut())
    }

    /// Executes one action.
    pub(crate) fn play(&mut self, action: &Action) {
        let now = self.sim.now;
        self.sim.notes.fold(action);
        self.sim.notes.tell(|| format!("{now:>5} {action}"));
        match action {
            Action::Time(drain_mode) => self.time(*drain_mode),
            Action::Tick(id) => self.sim.tick(*id),
            Action::Drain(id) => self.sim.drain(*id),
            Action::Sync(id, groups, together) => self.sim.sync_as(*id, *groups, *together),
            Action::Deliver(message_ref) => self.deliver(message_ref, false),
            Action::Repeat(message_ref) => self.deliver(message_ref, true),
            Action::Lose(message_ref, told) => self.lose(message_ref, *told),
            Action::Stray(message_ref, receiver) => self.stray(message_ref, *receiver),
            Action::Propose(id) => self.propose(*id),
            Action::Campaign(id) => self.campaign(*id),
            Action::Transfer(id, to) => self.transfer(*id, *to),
            Action::Change(id, made_for, change) => self.change(*id, *made_for, change),
            Action::Leave(id) => self.leave(*id),
            Action::Fence(id, gone) => self.fence(*id, *gone),
            Action::Create(id) => self.create(*id),
            Action::Destroy(id) => self.destroy(*id),
            Action::Checkpoint(id, behind) => self.checkpoint(*id, *behind),
            Action::Apply(id) => self.apply(*id),
            Action::Answer(id) => self.answer(*id),
            Action::Crash(id, kept) => self.crash(*id, *kept),
            Action::Boot(id) => self.boot(*id),
            Action::Wipe(id) => self.wipe(*id),
        }
    }

    fn time(&mut self, drain_mode: DrainMode) {
        self.note();
        self.sim.now += 1;
        self.sim.drain_mode = drain_mode;
        if self.sim.wire.len() > WIRE_MAX {
            self.sim.wire.drain(..WIRE_LOST);
        }
        let drivers = self.sim.replicas.values().filter_map(|replica| replica.driver.as_ref());
        for leader in drivers.filter(|driver| driver.is_leader()) {
            self.membership.joined.extend(leader.conf().members());
        }
    }

    fn take(&mut self, message_ref: &MessageRef) -> Option<Message> {
        let ours = |message: &Message| message.from() == message_ref.from && message.to() == message_ref.to;
        let mut places =
            self.sim.wire.iter().enumerate().filter(|(_, message)| ours(message)).map(|(at, _)| at);
        let at = places.nth(message_ref.nth)?;
        let message = self.sim.wire.remove(at);
        self.sim.notes.tell(|| format!("    {message:?}"));
        Some(message)
    }

    fn deliver(&mut self, message_ref: &MessageRef, again: bool) {
        let Some(message) = self.take(message_ref) else { return };
        self.sim.notes.count(Kind::Delivered);
        if message_ref.nth > 0 {
            self.sim.notes.count(Kind::Overtaken);
        }
        if again {
            self.sim.notes.count(Kind::Repeated);
            self.sim.wire.push(message.clone());
        }
        match self.membership.replacements.get(&message_ref.to).copied() {
            // The node is up, with a new disk and a new replica.
            Some(replacement) => {
                self.deliver_misrouted(message, replacement);
                self.sim.notes.count(Kind::WipedFenced);
            }
            None => self.sim.deliver(message),
        }
    }

    fn lose(&mut self, message_ref: &MessageRef, told: bool) {
        let Some(message) = self.take(message_ref) else { return };
        self.sim.notes.count(if told { Kind::LostTold } else { Kind::Lost });
        if let Some(driver) = self.driver_mut(message_ref.from).filter(|_| told) {
            // A transport sometimes knows that it lost something.
            if message.is_snapshot() {
                driver.report_snapshot(message_ref.to, false);
            } else {
                driver.report_unreachable(message_ref.to);
            }
        }
    }

    fn stray(&mut self, message_ref: &MessageRef, receiver: ReplicaId) {
        let Some(message) = self.take(message_ref).filter(|_| receiver != message_ref.to) else { return };
        self.deliver_misrouted(message, receiver);
        self.sim.notes.count(Kind::StrayDropped);
    }

    /// Checks that a message for another replica has no effect.
    fn deliver_misrouted(&mut self, message: Message, receiver: ReplicaId) {
        if let Some(driver) = self.driver_mut(receiver) {
            let before = (driver.term(), driver.leader(), driver.commit(), driver.last_index());
            driver.step(message);
            let after = (driver.term(), driver.leader(), driver.commit(), driver.last_index());
            assert_eq!(before, after, "replica {receiver} takes a message for another");
        }
        self.sim.drain(receiver);
    }

    fn propose(&mut self, id: ReplicaId) {
        if self.sim.replicas.contains_key(&id)
            && let Err(why) = self.sim.propose(id)
        {
            self.sim.notes.refused(&why);
        }
    }

    fn campaign(&mut self, id: ReplicaId) {
        let now = self.sim.now;
        if let Some(driver) = self.driver_mut(id) {
            driver.campaign(now);
        }
        self.sim.drain(id);
    }

    fn transfer(&mut self, id: ReplicaId, to: ReplicaId) {
        if let Some(driver) = self.driver_mut(id) {
            driver.transfer_leader(to);
            self.sim.notes.count(Kind::TransferAsked);
            self.sim.notes.transfer_to = Some(to);
        }
    }

    fn change(&mut self, id: ReplicaId, made_for: Index, change: &ConfChange) {
        let exists = |id: &ReplicaId| self.sim.replicas.contains_key(id);
        if change.roles.iter().any(|(named, role)| *role != Role::Removed && !exists(named)) {
            return;
        }
        let Some(driver) = self.driver_mut(id) else { return };
        match driver.propose_conf(made_for, change) {
            Ok(index) => {
                self.check_change(id, made_for, change);
                self.membership.changes.push(index);
            }
            Err(why) => self.sim.notes.refused(&why),
        }
    }

    /// Checks that the leader did not accept a change that it must reject.
    fn check_change(&self, id: ReplicaId, made_for: Index, change: &ConfChange) {
        let driver = self.driver(id).expect("it leads");
        assert_eq!(made_for, driver.conf_index(), "a change for another configuration was taken");
        assert!(!driver.conf().is_joint(), "a change was taken within a joint configuration");
        for &(named, role) in &change.roles {
            let was = |conf: &flumen_replication::Conf| conf.is_member(named);
            let known = was(&driver.start().conf) || driver.confs().iter().any(|(_, conf)| was(conf));
            assert!(
                role == Role::Removed || driver.conf().is_member(named) || !known,
                "the id of a removed replica was taken again"
            );
            let new = role == Role::Voter && !driver.conf().is_voter(named);
            let has = self.sim.replicas.get(&named).map_or(Index(0), |replica| replica.disk.durable.last().0);
            assert!(!new || has.0 + BLIND_ENTRIES >= driver.commit().0, "replica {named} is promoted blind");
        }
    }

    fn leave(&mut self, id: ReplicaId) {
        let Some(driver) = self.driver_mut(id) else { return };
        let made_for = driver.conf_index();
        match driver.propose_leave(made_for) {
            Ok(index) => self.membership.changes.push(index),
            Err(why) => self.sim.notes.refused(&why),
        }
    }

    fn fence(&mut self, id: ReplicaId, gone: ReplicaId) {
        let Some(driver) = self.driver_mut(id) else { return };
        match driver.propose_fence(gone) {
            Ok(fence) => {
                self.membership.fences.insert(gone, fence);
                self.sim.notes.count(Kind::Fenced);
            }
            Err(why) => self.sim.notes.refused(&why),
        }
    }

    fn create(&mut self, id: ReplicaId) {
        if self.sim.replicas.contains_key(&id) {
            return;
        }
        self.sim.create(id, Restored::joining());
        self.membership.inherit(id);
        self.sim.notes.count(Kind::Created);
    }

    fn destroy(&mut self, id: ReplicaId) {
        let Some(&(index, term)) = self.membership.fences.get(&id) else { return };
        if self.sim.oracle.committed_term(index) == Some(term) && self.sim.replicas.contains_key(&id) {
            self.fold_tally(id);
            self.sim.replicas.remove(&id);
            self.sim.notes.count(Kind::Destroyed);
        }
    }

    fn checkpoint(&mut self, id: ReplicaId, behind: Option<u64>) {
        if let Some(replica) = self.sim.replicas.get_mut(&id) {
            replica.checkpoint(behind);
        }
    }

    fn apply(&mut self, id: ReplicaId) {
        if let Some(replica) = self.sim.replicas.get_mut(&id) {
            replica.apply();
        }
    }

    fn answer(&mut self, id: ReplicaId) {
        let Simulator { replicas, notes, .. } = &mut self.sim;
        if let Some(replica) = replicas.get_mut(&id) {
            replica.answer(notes);
        }
        self.sim.drain(id);
    }

    fn crash(&mut self, id: ReplicaId, kept: usize) {
        let Some(driver) = self.driver(id) else { return };
        let leads = driver.is_leader();
        let joint = driver.conf().is_joint();
        let disk = &self.sim.replicas[&id].disk;
        let queued = disk.queue.len();
        let installing = disk.is_installing();
        let kept = kept.min(queued);
        let kinds = [
            (Kind::Crashed, true),
            (Kind::CrashedLeader, leads),
            (Kind::CrashedJoint, joint),
            (Kind::CrashedInstalling, installing),
            (Kind::QueueCutInPart, kept > 0 && kept < queued),
        ];
        kinds.into_iter().filter(|(_, met)| *met).for_each(|(kind, _)| self.sim.notes.count(kind));
        self.sim.notes.count_times(Kind::GroupsKept, kept as u64);
        self.sim.notes.count_times(Kind::GroupsLost, (queued - kept) as u64);
        self.fold_tally(id);
        self.sim.at(id.0).crash(kept);
    }

    pub(crate) fn boot(&mut self, id: ReplicaId) {
        let down = self.sim.replicas.get(&id).is_some_and(|replica| replica.driver.is_none());
        if down && !self.membership.dead.contains(&id) {
            self.sim.restart(id.0);
        }
    }

    fn wipe(&mut self, id: ReplicaId) {
        let joined = self.membership.joined.contains(&id) && self.driver(id).is_some();
        if joined && self.membership.may_lose(&self.sim, id) {
            self.fold_tally(id);
            self.sim.at(id.0).crash(0);
            self.membership.dead.insert(id);
            self.sim.notes.count(Kind::Wiped);
        }
    }

    fn fold_tally(&mut self, id: ReplicaId) {
        if let Some(driver) = self.driver(id) {
            let tally = driver.counters();
            self.sim.notes.tally(tally);
        }
    }

    /// Adds the drivers' counters at the end of a run.
    pub(crate) fn fold_tallies(&mut self) {
        self.all().into_iter().for_each(|id| self.fold_tally(id));
    }

    /// Adds the observable state to the trace hash.
    pub(crate) fn note(&mut self) {
        let Simulator { replicas, notes, wire, .. } = &mut self.sim;
        for driver in replicas.values().filter_map(|replica| replica.driver.as_ref()) {
            notes.fold((driver.id(), driver.term(), driver.commit(), driver.last_index()));
        }
        notes.fold(wire.len());
    }

    pub(crate) fn describe(&self) -> Vec<String> {
        let replicas = self.sim.replicas.iter();
        replicas
            .map(|(id, replica)| match &replica.driver {
                Some(driver) => format!("{driver:?} {:?}", driver.conf()),
                None => format!("replica {id} down, dead {}", self.membership.dead.contains(id)),
            })
            .collect()
    }
}
