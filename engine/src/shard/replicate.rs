//! Groups at work: what drivers want written goes to the journal, what they want sent to the peers, and what is committed into
//! logs and state machines. The same for partitions and state groups, alone or with replicas elsewhere.

use super::Shard;
use crate::controller::Controller;
use crate::leadership::Leadership;
use crate::partition::log_start_of;
use crate::raft_replica::{Peers, RaftReplica, Role, is_sole_replica};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_log::RaftGroupLog;
use flumen_model::{NodeId, Offset, RaftGroupId, ShardId};
use flumen_replication::{Driver, EntryKind, Message, Ready, ReplicaId, Term};
use std::rc::Rc;

impl<B: IoBackend> Shard<B> {
    /// Where messages for replicas on other nodes and shards go; before, they are lost.
    pub fn connect_peers(&self, peers: Rc<dyn Peers>) {
        *self.peers.borrow_mut() = Some(peers);
    }

    /// Takes a message from another replica of a group here. What follows from it is written and sent with the next
    /// [`Shard::flush`], at the latest.
    pub fn receive(self: &Rc<Self>, raft_group: RaftGroupId, message: Message) {
        // The leader has in memory no more of what this replica lacks.
        if message.is_snapshot() {
            return self.install_snapshot(raft_group, message);
        }
        let bytes = message.payload_bytes();
        // Without room nothing is taken, and the leader sends again: a follower must not grow the journal.
        if bytes > 0 && !(self.admits(2 * bytes) && self.accepts_batches(raft_group, &message)) {
            return;
        }
        self.with_replica(raft_group, |replica| {
            if let Some(place) = replica.location_of(message.from()) {
                self.liveness.record_message(place, self.now_ticks());
            }
            let (from, leads_in) = (message.from(), message.leader_term());
            if let Some(driver) = replica.driver().borrow_mut().as_mut() {
                driver.step(message);
                // One Ready is one append, and appends have a limit.
                if bytes > 0 {
                    self.take_readys(replica, driver);
                }
            } else if let Some(term) = leads_in {
                // A damaged replica takes nothing, and still knows who leads.
                self.catch_up.led_elsewhere.borrow_mut().insert(raft_group);
                if (from, term) != replica.announced().get() {
                    self.announce_leader(replica, (from, term));
                }
            }
            self.refresh_role(replica, false);
            self.mark_dirty(replica);
        });
    }

    /// Whether this replica can take a message's batches. What has none, such as a log start that moves, is taken from a full
    /// disk too: it makes room.
    fn accepts_batches(&self, raft_group: RaftGroupId, message: &Message) -> bool {
        let Some(largest) = message.batches().map(Bytes::len).max() else { return !self.closing.get() };
        if largest > self.batch_bytes_max {
            tracing::error!(
                largest,
                most = self.batch_bytes_max,
                "a batch is too large for this node's journal"
            );
            return false;
        }
        !self.is_full_for(raft_group) && !self.closing.get()
    }

    /// A piece of a group's log did not leave for a replica elsewhere.
    pub fn on_send_failed(&self, raft_group: RaftGroupId, to: ReplicaId, was_snapshot: bool) {
        self.with_replica(raft_group, |replica| {
            if let Some(driver) = replica.driver().borrow_mut().as_mut() {
                match was_snapshot {
                    true => driver.report_snapshot(to, false),
                    false => driver.report_unreachable(to),
                }
            }
            self.mark_dirty(replica);
        });
    }

    /// Whatever was under way to a shard elsewhere may be lost.
    pub fn on_link_down(&self, node: NodeId, shard: ShardId) {
        self.wake_all();
        let raft_groups: Vec<RaftGroupId> =
            self.timers.borrow().iter().map(|timed| timed.raft_group).collect();
        for raft_group in raft_groups {
            self.with_replica(raft_group, |replica| {
                if let Some(driver) = replica.driver().borrow_mut().as_mut() {
                    let all: Vec<_> = driver.conf().members().collect();
                    let there = all.into_iter().filter(|id| replica.location_of(*id) == Some((node, shard)));
                    for id in there {
                        if driver.is_leader() {
                            driver.report_disconnected(id);
                            driver.wake();
                        } else if driver.leader() == Some(id) {
                            // It may come back without knowing that it has led.
                            driver.wake();
                        }
                    }
                }
            });
        }
    }

    /// Where a group's driver is, in words: for whoever looks for a fault.
    pub fn describe_driver(&self, raft_group: RaftGroupId) -> String {
        let words = self.with_replica(raft_group, |replica| format!("{:?}", replica.driver().borrow()));
        words.unwrap_or_else(|| format!("group {raft_group} is not here"))
    }

    /// Looks at a group of this shard, whatever it is.
    pub(super) fn with_replica<T>(
        &self,
        raft_group: RaftGroupId,
        access: impl FnOnce(&dyn RaftReplica<B>) -> T,
    ) -> Option<T> {
        match (raft_group, &self.controller) {
            (RaftGroupId::METADATA, Some(controller)) => Some(access(&controller.metadata)),
            (RaftGroupId::POSITIONS, Some(controller)) => Some(access(&controller.offsets)),
            _ => {
                let partition = self.partitions.borrow().get(&raft_group).cloned();
                partition.map(|partition| access(&*partition))
            }
        }
    }

    /// Has the next flush look at a group.
    pub(crate) fn mark_dirty(&self, replica: &dyn RaftReplica<B>) {
        if !replica.dirty().replace(true) {
            self.dirty.borrow_mut().push(replica.log().raft_group());
        }
    }

    pub(super) fn write_ready(&self, replica: &dyn RaftReplica<B>) {
        // With others, an answer of theirs may have committed something that is durable here already.
        if !is_sole_replica(replica.log()) {
            self.advance(replica, None);
            self.progress.notify_all();
        } else if let Some(driver) = replica.driver().borrow_mut().as_mut() {
            self.take_readys(replica, driver);
        }
    }

    pub(super) fn dispatch_ready(&self, replica: &dyn RaftReplica<B>, ready: Ready) {
        if !ready.write.is_empty() {
            replica.appending(&ready.write.entries);
            self.log.write(replica.log(), ready.number, &ready.write);
        }
        if !ready.send.is_empty() {
            self.send(replica, ready.send);
        }
    }

    pub(super) fn take_readys(&self, replica: &dyn RaftReplica<B>, driver: &mut Driver) {
        if replica.quiesced().get() && !driver.is_quiesced() {
            self.wake(replica);
        }
        loop {
            while let Some(ready) = driver.take_ready() {
                self.dispatch_ready(replica, ready);
            }
            // Some followers lag behind what Raft has in memory.
            let fetches = driver.take_fetches();
            if fetches.is_empty() {
                return;
            }
            for fetch in fetches {
                let entries = replica.entries((fetch.first, fetch.last), fetch.bytes_max);
                let kept = replica.cached_after();
                if entries.is_empty() && fetch.first <= kept {
                    driver.point_at(kept).into_iter().for_each(|point| driver.compact(point));
                }
                driver.fetched(fetch, entries);
            }
        }
    }

    pub(super) fn send(&self, replica: &dyn RaftReplica<B>, messages: Vec<Message>) {
        let peers = self.peers.borrow();
        let Some(peers) = &*peers else { return };
        for message in messages {
            if let Some(place) = replica.location_of(message.to()) {
                self.heartbeats.set(self.heartbeats.get() + u64::from(message.is_heartbeat()));
                peers.send(place, replica.log().raft_group(), message);
            }
        }
    }

    /// A Ready is durable (or none is meant): what is committed is applied.
    pub(super) fn advance(&self, replica: &dyn RaftReplica<B>, number: Option<u64>) {
        if !self.may_apply(replica, number) {
            return;
        }
        let log = replica.log();
        let mut entries = self.committed.take();
        let mut driver = replica.driver().borrow_mut();
        if let Some(driver) = driver.as_mut() {
            if let Some(number) = number {
                driver.persisted(number);
            }
            self.take_readys(replica, driver);
            driver.take_committed(&mut entries);
        }
        let mut log_start = None;
        for entry in &entries {
            self.log.apply(log, entry);
            if let Some(to) = log_start_of(log.raft_group(), entry) {
                log.move_log_start(to);
                log_start = log_start.max(Some(to));
            }
        }
        if let (Some(driver), Some(last)) = (driver.as_mut(), entries.last()) {
            log.set_conf(driver.conf().clone());
            driver.applied(last.index);
            if !is_sole_replica(log) {
                if entries.iter().any(|entry| entry.kind == EntryKind::Conf) {
                    // It may have been alone until now.
                    self.start_timer(log.raft_group(), false);
                }
                self.take_readys(replica, driver);
            }
        }
        drop(driver);
        entries.iter().for_each(|entry| replica.committed(entry));
        let has_committed = !entries.is_empty();
        entries.clear();
        *self.committed.borrow_mut() = entries;
        self.refresh_role(replica, has_committed);
        if let Some(to) = log_start {
            self.log_start_moved(log, to);
        }
        if has_committed && log.raft_group() == RaftGroupId::METADATA {
            self.controller.iter().for_each(Controller::publish);
        }
    }

    /// Leadership may have come or gone: the group looks what that means for its clients, and others are told.
    pub(super) fn refresh_role(&self, replica: &dyn RaftReplica<B>, has_committed: bool) {
        let (role, leader) = {
            let driver = replica.driver().borrow();
            let state = replica.log().state();
            // What is damaged is still read where it lies, unless others have it.
            let here = match is_sole_replica(replica.log()) {
                true => (state.replica, state.hard_state.term),
                false => replica.announced().get(),
            };
            let leader = driver
                .as_ref()
                .map_or(here, |driver| (driver.leader().unwrap_or(ReplicaId::NONE), driver.term()));
            (Role::of(driver.as_ref(), replica.log()), leader)
        };
        replica.update_role(role, has_committed);
        if replica.announced().get() != leader {
            self.announce_leader(replica, leader);
        }
    }

    fn announce_leader(&self, replica: &dyn RaftReplica<B>, (leader, term): (ReplicaId, Term)) {
        let (raft_group, own) = (replica.log().raft_group(), replica.log().state().replica);
        let place = match leader {
            ReplicaId::NONE => None,
            leader if leader == own => Some((self.node, self.id)),
            leader => match replica.location_of(leader) {
                // The metadata that name it are still to come.
                None => return,
                place => place,
            },
        };
        replica.announced().set((leader, term));
        self.leadership_updates.add(Leadership { raft_group, leader: place, epoch: term.0 });
    }

    /// Who leads the groups of this shard, as far as that has changed since the last call; waits until it has. Nothing when
    /// the shard ends.
    pub async fn next_leadership_updates(&self) -> Vec<Leadership> {
        self.leadership_updates.take(|| self.closing.get()).await
    }

    /// Lets go of stored records below a log start that has moved, in the background.
    pub(super) fn log_start_moved(&self, moved: &Rc<RaftGroupLog<B>>, to: Offset) {
        let (log, moved) = (self.log.clone(), moved.clone());
        // Nobody waits: what a crash leaves over is found and deleted at the next start.
        drop(self.backend.spawn(async move {
            if let Err(error) = log.trim(&moved, to).await {
                tracing::warn!(group = moved.raft_group().0, %error, "trimmed segments are not deleted yet");
            }
        }));
    }
}
