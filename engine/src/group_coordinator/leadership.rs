//! Coordinator failover and timers. The leader of the offsets Raft group becomes the active coordinator once
//! it has applied all durable state, and members continue without a rebalance. Only the active coordinator
//! runs session timeouts and offset expiry.

use super::GroupCoordinator;
use crate::groups::{Coordinator, Settings};
use crate::offsets::{Command, Offsets, SubscriptionName};
use crate::raft_replica::is_sole_replica;
use crate::shard::shutting_down;
use flumen_io::IoBackend;
use flumen_io::local::{select2, timeout};
use flumen_model::{Code, Error, Result, UnixMillis};
use flumen_replication::Term;
use flumen_state::metadata::{LinkPhase, MirrorLink};
use std::time::Duration;

/// The interval between scans for expired offsets.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);
/// No offsets expire during this fraction of the retention after a start: one day of a week.
const GRACE_DIVISOR: u64 = 7;
/// The expiry scan yields the core after this many groups; sixteen offsets count as one group.
const GROUPS_PER_YIELD: usize = 64;

impl<B: IoBackend> GroupCoordinator<B> {
    /// Starts the coordinator, which is active whenever this node leads the offsets Raft group.
    pub(crate) fn start(&self) {
        if let Some(term) = self.offsets.serving_term() {
            self.load_groups(term);
        }
        let shard = self.shard();
        drop(self.shard().backend.spawn(async move {
            if let Some(this) = shard.group_coordinator() {
                this.run().await;
            }
        }));
    }

    /// Loads the durable groups, so that their members can continue.
    fn load_groups(&self, term: Term) {
        self.close(&not_coordinator());
        let now = self.now();
        self.offsets.with(|offsets| {
            let mut coordinator = self.groups.borrow_mut();
            *coordinator = Coordinator::new(Settings::of(&self.shard().limits));
            coordinator.set_group_settings(offsets.group_settings().clone());
            coordinator.set_metadata(self.shard().view());
            self.shares.take_over(offsets, now.mono);
            let groups = offsets.subscriptions().filter(|(_, subscription)| subscription.has_members());
            for (name, stored) in groups.filter_map(|(name, group)| Some((name, group.generation()?))) {
                coordinator.restore(now, name, stored);
            }
        });
        self.cleaned_topics.take();
        self.queues.take();
        self.term.set(Some(term));
        self.activated.notify_all();
    }

    /// Activates and deactivates the coordinator as leadership of the offsets Raft group changes, and runs
    /// its timers.
    async fn run(&self) {
        let shard = self.shard();
        let began = shard.backend.now();
        let mut expire_at = began.plus(EXPIRY_INTERVAL);
        while !shard.closing.get() {
            let wakeup = select2(self.wakeup.notified(), self.offsets.role_changed.notified());
            let Some(term) = self.offsets.serving_term() else {
                if self.term.get().is_some() {
                    self.close(&not_coordinator());
                }
                wakeup.await;
                continue;
            };
            if self.term.get() != Some(term) {
                self.load_groups(term);
            }
            self.groups.borrow_mut().set_metadata(shard.view());
            self.groups.borrow_mut().tick(self.now());
            self.evict_stale_queue_owners();
            self.apply_effects();
            self.delete_offsets_of_deleted_topics();
            if expire_at <= shard.backend.now() {
                expire_at = shard.backend.now().plus(EXPIRY_INTERVAL);
                self.expire_groups(shard.backend.now().since(began)).await;
            }
            let wake = self.groups.borrow().next_wake();
            let until = wake.map_or(expire_at, |wake| wake.min(expire_at));
            self.asleep_until.set(until);
            if until <= shard.backend.now() {
                // Yield between two slices of pattern matching.
                shard.backend.yield_now().await;
            }
            let _ = timeout(&shard.backend, until.since(shard.backend.now()), wakeup).await;
        }
    }

    /// Deletes the committed offsets of deleted topics, which another node may have deleted. A standalone
    /// node does this when it deletes the topic.
    fn delete_offsets_of_deleted_topics(&self) {
        if is_sole_replica(&self.offsets.log) {
            return;
        }
        let view = self.latest_view();
        let mut cleaned = self.cleaned_topics.borrow_mut();
        cleaned.retain(|topic| view.tombstone(*topic).is_some());
        for topic in view.tombstones().map(|tombstone| tombstone.topic) {
            if cleaned.insert(topic) {
                // If the proposal is lost with the leadership, the next leader repeats it.
                drop(self.propose(&Command::DeleteTopic { topic }));
            }
        }
    }

    /// A read barrier: waits until it is certain that this node was the leader at the time of the call, so
    /// that no other node had acknowledged anything newer. One log entry serves all waiters; a sole replica
    /// needs none.
    ///
    /// # Errors
    /// This node is not the leader, or stops being it.
    pub async fn confirm_leadership(&self) -> Result<()> {
        let shard = self.shard();
        let offsets = &self.offsets;
        let term = offsets.check_serving()?;
        let (last, _) = offsets.last_and_applied();
        if is_sole_replica(&offsets.log) {
            return Ok(());
        }
        loop {
            let (newest, applied) = offsets.last_and_applied();
            if applied > last {
                return Ok(());
            }
            if applied == newest {
                offsets.propose_noop()?;
                shard.mark_dirty(offsets);
                shard.flush();
            }
            shard.progress.notified().await;
            if shard.closing.get() {
                return Err(shutting_down());
            }
            if offsets.check_serving()? != term {
                return Err(not_coordinator());
            }
        }
    }

    /// Deletes groups that have been unused for the offsets retention, and a group's offsets in topics that
    /// it no longer subscribes to.
    async fn expire_groups(&self, uptime: Duration) {
        let Some((now, retention_ms)) = self.shard().time().offsets_expiry() else { return };
        // Groups could not be used while the node was down or stored in a backup.
        let unused_ms = if uptime < Duration::from_millis(retention_ms / GRACE_DIVISOR) {
            u64::MAX
        } else {
            retention_ms
        };
        let all = self.offsets.with(Offsets::clone);
        let mut scanned = 0;
        for (name, subscription) in all.subscriptions() {
            scanned += 1 + subscription.count() / 16;
            if scanned >= GROUPS_PER_YIELD {
                scanned = 0;
                self.shard().backend.yield_now().await;
            }
            for command in self.expired(name, now, unused_ms) {
                tracing::info!(
                    group = %name,
                    "deleting committed offsets that have been unused for limits.offsets_retention_ms"
                );
                // The next scan repeats a proposal that fails now.
                drop(self.propose(&command));
            }
        }
    }

    /// The commands that delete a group's expired offsets, given its current state.
    fn expired(&self, name: &SubscriptionName, now: UnixMillis, unused_ms: u64) -> Vec<Command> {
        if self.pending_commits.contains(name)
            || self.offsets.with(|offsets| !offsets.unstable(name.as_str()).is_empty())
        {
            return Vec::new();
        }
        let coordinator = self.groups.borrow();
        self.offsets.with(|offsets| {
            let Some(known) = offsets.subscription(name.as_str()) else { return Vec::new() };
            let view = self.shard().view();
            // The group may be active at the source, so its retention starts with the promotion.
            let is_mirrored = |link: &MirrorLink| {
                link.phase != LinkPhase::Promoted || link.since.0 >= now.0.saturating_sub_unsigned(unused_ms)
            };
            if known
                .offsets()
                .filter_map(|(topic, ..)| view.topic_by_id(topic)?.link.as_deref())
                .any(is_mirrored)
            {
                return Vec::new();
            }
            if !coordinator.has(name.as_str()) {
                return match known.is_unused(name, now, unused_ms) {
                    true => vec![Command::DeleteSubscription { subscription: name.clone() }],
                    false => Vec::new(),
                };
            }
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
