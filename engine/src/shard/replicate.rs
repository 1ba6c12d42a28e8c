//! The Raft event loop of a shard: Readys go to the journal and to the peers, and committed entries go to
//! logs and state machines. It is the same for partitions and internal Raft groups, with one replica or
//! several.

use super::event_summary::summarize;
use super::{Shard, UNFLUSHED_BYTES_MAX};
use crate::divergence;
use crate::leadership::Leadership;
use crate::partition::PartitionCommand;
use crate::raft_replica::{Peers, RaftReplica, Role, is_sole_replica};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_log::RaftGroupLog;
use flumen_log::journal::frame_bytes;
use flumen_model::batch::BatchView;
use flumen_model::{Error, Offset, RaftGroupId, Result};
use flumen_replication::{Driver, Entry, EntryKind, Message, Ready, ReplicaId, Term};
use smallvec::SmallVec;
use std::rc::Rc;

impl<B: IoBackend> Shard<B> {
    /// Connects the transport for Raft messages. Messages sent before this are dropped.
    pub fn connect_peers(&self, peers: Rc<dyn Peers>) {
        *self.peers.borrow_mut() = Some(peers);
    }

    /// Handles a Raft message from another replica. The resulting writes and messages go out with the next
    /// [`Shard::flush`] at the latest.
    pub fn receive(self: &Rc<Self>, raft_group: RaftGroupId, message: Message) {
        // The entries that this replica needs have left the leader's memory.
        if message.is_snapshot() {
            return self.jobs.catch_up.install_snapshot(raft_group, message);
        }

        let bytes = message.payload_bytes();
        // Drop entries while the journal is full, because a follower must not grow it. The leader resends
        // them.
        if bytes > 0 && !(self.admits(2 * bytes) && self.accepts_batches(raft_group, &message)) {
            return;
        }

        // The messages of one read share a Ready. That is one journal append, whose size is limited.
        let frames: usize = message.payloads().map(|payload| frame_bytes(payload.len())).sum();
        if self.unflushed_bytes.get() + frames > UNFLUSHED_BYTES_MAX {
            self.flush();
        }
        self.unflushed_bytes.update(|before| before + frames);

        self.with_replica(raft_group, |replica| {
            if let Some(place) = replica.location_of(message.from()) {
                let now_ticks = self.now_ticks();
                self.liveness.record_message(place, now_ticks);
                self.clock.on_message(now_ticks);
            }

            let from = message.from();
            let leader_term = message.leader_term();
            if let Some(driver) = replica.driver().borrow_mut().as_mut() {
                if !divergence::admits(replica, driver.check_history(&message)) {
                    return;
                }
                if bytes > 0 {
                    driver.set_sends_receipts(replica.sends_receipts());
                }
                driver.step(message);
            } else if let Some(term) = leader_term {
                // A corrupt replica accepts nothing, but still tracks the leader.
                self.led_elsewhere.borrow_mut().insert(raft_group);
                if (from, term) != replica.announced().get() {
                    self.announce_leader(replica, (from, term));
                }
            }
            self.refresh_role(replica, false);
            self.mark_dirty(replica);
        });
        if frames > UNFLUSHED_BYTES_MAX {
            self.flush();
        }
    }

    /// Whether this replica can accept a message's batches. A message without batches, such as a log start
    /// move, is accepted even on a full disk, because it frees space. So are markers, without which consumers
    /// could not read on. If the quorum needs this replica, batches may use the disk's margin: no deletion
    /// can commit before them, and the leader adds no more.
    fn accepts_batches(&self, raft_group: RaftGroupId, message: &Message) -> bool {
        let Some(bytes) = message.batches().map(Bytes::len).max() else { return !self.closing.get() };
        if bytes > self.batch_bytes_max {
            summarize!(
                self.events,
                Error,
                self.partition_name(raft_group),
                "dropped a replicated batch that is too large for this node's journal",
                largest = bytes,
                most = self.batch_bytes_max
            );
            return false;
        }
        let is_marker = |batch: &Bytes| BatchView::parse(batch).is_ok_and(|batch| batch.is_control());
        let has_space = !self.is_full_for(raft_group) || (message.is_for_quorum() && self.log.has_margin());
        (has_space || message.batches().all(is_marker)) && !self.closing.get()
    }

    /// Reports that an append or snapshot message could not be sent to a remote replica.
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

    /// Describes a Raft group's driver, for debugging.
    pub fn describe_driver(&self, raft_group: RaftGroupId) -> String {
        let text = self.with_replica(raft_group, |replica| format!("{:?}", replica.driver().borrow()));
        text.unwrap_or_else(|| format!("Raft group {raft_group} has no replica here"))
    }

    /// Accesses a replica of this shard, whether of a partition or of an internal Raft group.
    pub(super) fn with_replica<T>(
        &self,
        raft_group: RaftGroupId,
        access: impl FnOnce(&dyn RaftReplica<B>) -> T,
    ) -> Option<T> {
        if let Some(replica) = self.roles.as_ref().and_then(|roles| roles.replica(raft_group)) {
            return Some(access(replica));
        }
        let partition = self.partitions.borrow().get(&raft_group).cloned();
        partition.map(|partition| access(&*partition))
    }

    /// Queues a replica for the next flush.
    pub(crate) fn mark_dirty(&self, replica: &dyn RaftReplica<B>) {
        if !replica.dirty().replace(true) {
            self.dirty.borrow_mut().push(replica.log().raft_group());
        }
    }

    pub(super) fn write_ready(&self, replica: &dyn RaftReplica<B>) {
        // A follower's response may have committed entries that are already durable here.
        if !is_sole_replica(replica.log()) {
            self.advance(replica, None);
            self.progress.notify_all();
        } else if let Some(driver) = replica.driver().borrow_mut().as_mut() {
            self.take_readys(replica, driver);
        }
    }

    /// Returns the written entries.
    pub(super) fn dispatch_ready(&self, replica: &dyn RaftReplica<B>, ready: Ready) -> Vec<Entry> {
        if !ready.write.is_empty() {
            replica.appending(&ready.write.entries);
            self.log.write(replica.log(), ready.number, &ready.write);
        }
        if !ready.send.is_empty() {
            self.send(replica, ready.send);
        }
        ready.write.entries
    }

    pub(super) fn take_readys(&self, replica: &dyn RaftReplica<B>, driver: &mut Driver) {
        if replica.quiesced().get() && !driver.is_quiesced() {
            self.wake_at(replica, Some(driver), self.now_ticks());
        }
        loop {
            if let Some(ready) = driver.take_ready() {
                driver.reuse(self.dispatch_ready(replica, ready));
            }
            // Serve followers that lag behind the entries in Raft's memory.
            let fetches = driver.take_fetches();
            if fetches.is_empty() {
                return;
            }
            for fetch in fetches {
                if driver.members().needs_full_follower() {
                    // It may have no space for these entries. A snapshot needs none.
                    driver.point_at(fetch.first).into_iter().for_each(|point| driver.compact(point));
                    driver.fetched(fetch, Vec::new());
                    continue;
                }
                let entries = replica.entries((fetch.first, fetch.last), fetch.bytes_max);
                let kept = replica.cached_after();
                if entries.is_empty() && fetch.first <= kept {
                    self.log.note_cache_miss();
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

    /// Applies committed entries, after marking the Ready with this `number` as durable, if one is given.
    pub(super) fn advance(&self, replica: &dyn RaftReplica<B>, number: Option<u64>) {
        if self.jobs.catch_up.may_apply(replica, number)
            && let Err(error) = self.apply_committed(replica, number)
        {
            // A checkpoint would hide the entry from the release that can apply it, so the whole log stops.
            let message =
                format!("failed to apply a committed entry of {}: {}", replica.name(), error.message);
            self.log.journal().fail(Error::new(error.code, message));
            replica.driver().take();
            self.refresh_role(replica, false);
        }
    }

    fn take_committed(
        &self,
        replica: &dyn RaftReplica<B>,
        driver: &mut Driver,
        number: Option<u64>,
        entries: &mut Vec<Entry>,
    ) {
        let log = replica.log();
        if let Some(number) = number {
            driver.persisted(number);
            if driver.is_leader() && !is_sole_replica(log) {
                replica.persisted(driver.persisted_index(), self.backend.recent());
            }
        }
        self.take_readys(replica, driver);
        driver.take_committed(entries);
        // The journal writes in order, so no checkpoint can overtake the entries. A segment flush could
        // overtake a bypass write.
        if driver.commit() > driver.persisted_index()
            && replica.applies_early()
            && !self.log.is_bypassing(log)
        {
            driver.take_committed_early(entries);
        }
        match self.log.is_writing_slices(log) {
            true => self.drive.cancel(log.raft_group()),
            false => self.drive.observe(log.raft_group(), driver, || self.backend.now()),
        }
    }

    fn apply_committed(&self, replica: &dyn RaftReplica<B>, number: Option<u64>) -> Result<()> {
        let log = replica.log();
        let mut entries = self.committed.take();
        let mut driver = replica.driver().borrow_mut();
        if let Some(driver) = driver.as_mut() {
            self.take_committed(replica, driver, number, &mut entries);
            log.is_read.set(driver.is_leader() || driver.hints().has_readers());
        }

        // The log start moves in log order with the batches, as it does in a replay.
        let mut log_start = None;
        let mut commands = SmallVec::<_, 2>::new();
        for entry in &entries {
            self.log.apply(log, entry);
            let Some(command) = PartitionCommand::of(log.raft_group(), entry)? else { continue };
            if let Some(to) = command.log_start() {
                if let Some(driver) = driver.as_mut().filter(|_| to > log.log_start()) {
                    driver.hints_mut().note_deletion(entry.index);
                }
                log.move_log_start(to);
                log_start = log_start.max(Some(to));
            }
            commands.push((entry.index, command));
        }

        if let (Some(driver), Some(last)) = (driver.as_mut(), entries.last()) {
            if log.state().start.conf != *driver.conf() {
                log.set_conf(driver.conf().clone());
            }
            driver.applied(last.index);
            // A majority shares this history.
            log.has_diverged.set(false);
            if !is_sole_replica(log) {
                if entries.iter().any(|entry| entry.kind == EntryKind::Conf) {
                    // It may have been a sole replica, without a timer, until now.
                    self.start_timer(log.raft_group(), false);
                }
                self.take_readys(replica, driver);
            }
        }

        // Once the followers know that all replicas have the log, no journal needs an early mark.
        if self.log.journal().is_mostly_idle()
            && !is_sole_replica(log)
            && let Some(driver) = driver.as_mut().filter(|one| !one.is_quiesced() && one.is_quiet())
            && self.quiescence(replica, self.now_ticks()).quiesce_now(driver)
        {
            self.take_readys(replica, driver);
            self.peers.borrow().iter().for_each(|peers| peers.send_deferred());
        }

        // The calls below borrow the driver themselves.
        let is_ahead =
            driver.as_ref().is_some_and(|one| one.is_leader() && one.commit() > one.applied_index());
        drop(driver);

        // The log has all these entries by now, so a read that follows their acks finds them.
        let mut commands = commands.iter().peekable();
        for entry in &entries {
            let command = commands.next_if(|(index, _)| *index == entry.index);
            replica.committed(entry, command.map(|(_, command)| command))?;
        }

        let has_committed = !entries.is_empty();
        entries.clear();
        *self.committed.borrow_mut() = entries;
        self.refresh_role(replica, has_committed);
        if is_ahead && let Some(partition) = self.partitions.borrow().get(&log.raft_group()) {
            self.early_acks.release(partition);
        }
        if let Some(to) = log_start {
            self.log_start_moved(log, to);
        }
        if has_committed && log.raft_group() == RaftGroupId::METADATA {
            self.publish_metadata();
        }
        Ok(())
    }

    /// Updates a replica's role, and announces a leader change.
    pub(super) fn refresh_role(&self, replica: &dyn RaftReplica<B>, has_committed: bool) {
        let (role, leader) = {
            let driver = replica.driver().borrow();
            let state = replica.log().state();
            // A corrupt sole replica still serves reads, so it counts as the leader.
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
        let raft_group = replica.log().raft_group();
        let own = replica.log().state().replica;
        let place = match leader {
            ReplicaId::NONE => None,
            leader if leader == own => Some((self.node, self.id)),
            leader => match replica.location_of(leader) {
                // This shard has not applied the metadata that names the leader yet.
                None => return,
                place => place,
            },
        };
        let (old, _) = replica.announced().replace((leader, term));
        self.log_leader_change(replica, old, (leader, term), place.map(|(node, _)| node));
        self.leadership_updates.add(Leadership { raft_group, leader: place, epoch: term.0 });
        if leader == own
            && self
                .view
                .borrow()
                .partition(raft_group)
                .is_some_and(|(topic, _)| topic.settings.schedules_jobs())
        {
            self.jobs.shares.index_after_election(raft_group);
        }
    }

    /// Waits for leader changes in this shard's Raft groups, and returns those since the last call. Empty at
    /// shutdown.
    pub async fn next_leadership_updates(&self) -> Vec<Leadership> {
        self.leadership_updates.take(|| self.closing.get()).await
    }

    /// Deletes the segments below a new log start offset, in the background.
    pub(super) fn log_start_moved(&self, moved: &Rc<RaftGroupLog<B>>, to: Offset) {
        // A backup cannot read a compacted partition below its log start offset.
        let to =
            match self.partition(moved.raft_group()).is_ok_and(|partition| !partition.has_compacted_keys()) {
                true => self.jobs.backup_holds.deletable_below(moved.raft_group(), to),
                false => to,
            };
        let log = self.log.clone();
        let moved = moved.clone();
        let events = self.events.clone();
        let name = self.partition_name(moved.raft_group());
        // Nothing waits for this: the next start deletes whatever a crash leaves behind.
        drop(self.backend.spawn(async move {
            if let Err(error) = log.trim(&moved, to).await {
                summarize!(
                    events,
                    Warn,
                    name,
                    "failed to delete segments below the log start offset",
                    error = error
                );
            }
        }));
    }
}
