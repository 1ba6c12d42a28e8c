//! Coordinator failover and timers. The leader of the offsets Raft group becomes the active coordinator once
//! it has applied all durable state, and members continue without a rebalance. Only the active coordinator
//! runs session timeouts and offset expiry.

use super::coordinator::closing;
use super::{Coordinator, Settings};
use crate::controller::Controller;
use crate::metadata::Metadata;
use crate::offsets::{Command, Offsets, SubscriptionName};
use crate::raft_replica::is_sole_replica;
use crate::shard::Shard;
use crate::state_machine::{ReplicatedStateMachine, StateMachine};
use flumen_io::IoBackend;
use flumen_io::local::{select2, timeout};
use flumen_model::{Code, Error, Result, UnixMillis};
use flumen_replication::Term;
use std::rc::Rc;
use std::time::Duration;

/// The interval between scans for expired offsets.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);
/// No offsets expire during this fraction of the retention after a start: one day of a week.
const GRACE_DIVISOR: u64 = 7;
/// The expiry scan yields the core after this many groups; sixteen offsets count as one group.
const GROUPS_PER_YIELD: usize = 64;

impl<B: IoBackend> Shard<B> {
    /// Starts the coordinator, which is active whenever this node leads the offsets Raft group.
    pub(crate) fn start_coordinator(self: &Rc<Self>) {
        let Some(controller) = self.controller() else { return };
        if let Some(term) = controller.offsets.serving_term() {
            self.load_groups(controller, term);
        }
        let this = self.clone();
        drop(self.backend.spawn(async move { this.run_coordinator().await }));
    }

    /// Loads the durable groups, so that their members can continue.
    fn load_groups(&self, controller: &Controller<B>, term: Term) {
        controller.desk.close(&not_coordinator());
        let now = self.now();
        controller.offsets.with(|offsets| {
            let mut coordinator = controller.desk.coordinator.borrow_mut();
            *coordinator = Coordinator::new(Settings::of(&self.limits));
            coordinator.set_group_settings(offsets.group_settings().clone());
            coordinator.set_metadata(self.view());
            controller.desk.shares.take_over(offsets, now.mono);
            let groups = offsets.subscriptions().filter(|(_, subscription)| subscription.has_members());
            for (name, stored) in groups.filter_map(|(name, group)| Some((name, group.generation()?))) {
                coordinator.restore(now, name, stored);
            }
        });
        controller.desk.cleaned_topics.take();
        controller.desk.queues.take();
        controller.desk.term.set(Some(term));
    }

    /// Activates and deactivates the coordinator as leadership of the offsets Raft group changes, and runs
    /// its timers.
    async fn run_coordinator(self: Rc<Self>) {
        let Some(controller) = self.controller() else { return };
        let desk = &controller.desk;
        let began = self.backend.now();
        let mut expire_at = began.plus(EXPIRY_INTERVAL);
        while !self.closing.get() {
            let wakeup = select2(desk.wakeup.notified(), controller.offsets.role_changed.notified());
            let Some(term) = controller.offsets.serving_term() else {
                if desk.term.get().is_some() {
                    desk.close(&not_coordinator());
                }
                wakeup.await;
                continue;
            };
            if desk.term.get() != Some(term) {
                self.load_groups(controller, term);
            }
            desk.coordinator.borrow_mut().set_metadata(self.view());
            desk.coordinator.borrow_mut().tick(self.now());
            self.evict_stale_queue_owners(controller);
            self.apply_effects(controller);
            self.delete_offsets_of_deleted_topics(controller);
            if expire_at <= self.backend.now() {
                expire_at = self.backend.now().plus(EXPIRY_INTERVAL);
                self.expire_groups(controller, self.backend.now().since(began)).await;
            }
            let wake = desk.coordinator.borrow().next_wake();
            let until = wake.map_or(expire_at, |wake| wake.min(expire_at));
            desk.asleep_until.set(until);
            if until <= self.backend.now() {
                // Yield between two slices of pattern matching.
                self.backend.yield_now().await;
            }
            let _ = timeout(&self.backend, until.since(self.backend.now()), wakeup).await;
        }
    }

    /// Deletes the committed offsets of deleted topics, which another node may have deleted. A standalone
    /// node does this when it deletes the topic.
    fn delete_offsets_of_deleted_topics(&self, controller: &Controller<B>) {
        if is_sole_replica(&controller.offsets.log) {
            return;
        }
        let view = controller.metadata.with(Metadata::view);
        let mut forgotten = controller.desk.cleaned_topics.borrow_mut();
        forgotten.retain(|topic| view.tombstone(*topic).is_some());
        for topic in view.tombstones().map(|tombstone| tombstone.topic) {
            if forgotten.insert(topic) {
                // If the proposal is lost with the leadership, the next leader repeats it.
                drop(self.propose_offsets_command(&Command::DeleteTopic { topic }));
            }
        }
    }

    /// A read barrier: waits until it is certain that this node was the leader at the time of the call, so
    /// that no other node had acknowledged anything newer. One log entry serves all waiters; a sole replica
    /// needs none.
    pub(super) async fn confirm_leadership<M: StateMachine>(
        &self,
        group: &ReplicatedStateMachine<B, M>,
    ) -> Result<()> {
        let (term, (last, _)) = (group.check_serving()?, group.last_and_applied());
        if is_sole_replica(&group.log) {
            return Ok(());
        }
        loop {
            let (newest, applied) = group.last_and_applied();
            if applied > last {
                return Ok(());
            }
            if applied == newest {
                group.propose_noop()?;
                self.mark_dirty(group);
                self.flush();
            }
            self.progress.notified().await;
            if self.closing.get() {
                return Err(closing());
            }
            if group.check_serving()? != term {
                return Err(not_coordinator());
            }
        }
    }

    /// Deletes groups that have been unused for the offsets retention, and a group's offsets in topics that
    /// it no longer subscribes to.
    async fn expire_groups(&self, controller: &Controller<B>, uptime: Duration) {
        let Some((now, retention_ms)) = self.offsets_expiry() else { return };
        // Groups could not be used while the node was down or stored in a backup.
        let unused_ms = if uptime < Duration::from_millis(retention_ms / GRACE_DIVISOR) {
            u64::MAX
        } else {
            retention_ms
        };
        let all = controller.offsets.with(Offsets::clone);
        let mut scanned = 0;
        for (name, subscription) in all.subscriptions() {
            scanned += 1 + subscription.count() / 16;
            if scanned >= GROUPS_PER_YIELD {
                scanned = 0;
                self.backend.yield_now().await;
            }
            for command in self.expired(controller, name, now, unused_ms) {
                tracing::info!(group = %name, "deleting committed offsets that have been unused for limits.offsets_retention_ms");
                // The next scan repeats a proposal that fails now.
                drop(self.propose_offsets_command(&command));
            }
        }
    }

    /// The commands that delete a group's expired offsets, given its current state.
    fn expired(
        &self,
        controller: &Controller<B>,
        name: &SubscriptionName,
        now: UnixMillis,
        unused_ms: u64,
    ) -> Vec<Command> {
        if controller.desk.has_pending_commit(name) {
            return Vec::new();
        }
        let coordinator = controller.desk.coordinator.borrow();
        controller.offsets.with(|offsets| {
            let Some(known) = offsets.subscription(name.as_str()) else { return Vec::new() };
            if !coordinator.has(name.as_str()) {
                return match known.is_unused(name, now, unused_ms) {
                    true => vec![Command::DeleteSubscription { subscription: name.clone() }],
                    false => Vec::new(),
                };
            }
            let view = self.view();
            let has_left = |topic| {
                let topic = view.topic_by_id(topic);
                topic
                    .is_some_and(|topic| coordinator.is_unsubscribed_from(name.as_str(), topic.name.as_str()))
            };
            let left = known.older(now, unused_ms).into_iter().filter(|(topic, _)| has_left(*topic));
            let reset =
                |(topic, partitions)| Command::Reset { subscription: name.clone(), topic, partitions };
            left.map(reset).collect()
        })
    }
}

fn not_coordinator() -> Error {
    Error::new(Code::NotLeader, "another node is the group coordinator now; find the coordinator and retry")
}
