//! A shard's retention pass: it moves the log start of each partition that it leads, as far as the node's
//! [`RetentionPolicy`] allows, and reports what the policy holds back.

use super::append_dates::{self, AppendDates, ReplicaKey};
use super::append_dates_file::AppendDatesFile;
use super::restored::RestoredEnds;
use crate::metadata::Topic;
use crate::partition::{Partition, move_log_start_command};
use crate::retention::{AppendTimes, Retention, RetentionPolicy};
use crate::shard::ShardHandle;
use crate::shard::event_summary::summarize;
use crate::shares::JobOrder;
use crate::tiering::Expiry;
use flumen_io::{IoBackend, Mono};
use flumen_log::segment::{Age, Segments};
use flumen_model::node::limits::{CLOCK_SKEW_MS_MAX, FUTURE_TIMESTAMP_MS};
use flumen_model::{Offset, TopicId, UnixMillis};
use flumen_replication::Term;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

const PASS_EVERY: Duration = Duration::from_secs(5);
/// Partitions between two yields.
const SLICE: usize = 64;

/// Why records that this node's own configuration and clock would delete are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HoldReason {
    /// Another node's default keeps them, or the other nodes' defaults are not known yet.
    DefaultsMismatch,
    /// A default was lowered less than an hour ago.
    DefaultLowered,
    /// A majority of the clocks is unknown, or is far behind this node's clock.
    Clock,
    /// They were restored from a backup, or follow such records in their partition.
    Restored,
}

impl HoldReason {
    /// All reasons.
    pub const ALL: [HoldReason; 4] =
        [HoldReason::DefaultsMismatch, HoldReason::DefaultLowered, HoldReason::Clock, HoldReason::Restored];

    /// The name in metrics and JSON.
    pub fn name(self) -> &'static str {
        match self {
            HoldReason::DefaultsMismatch => "defaults_mismatch",
            HoldReason::DefaultLowered => "default_lowered",
            HoldReason::Clock => "clock",
            HoldReason::Restored => "restored",
        }
    }
}

/// The result of the last retention pass over the partitions that a shard leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetentionStatus {
    /// Bytes whose deletion is held back.
    pub held_bytes: BTreeMap<HoldReason, u64>,
    /// Partitions with a record timestamp more than an hour in the future.
    pub future_timestamp_partitions: usize,
    /// The topics from which retention deletes records as soon as the operator allows that for restored ones.
    pub expired_restored_topics: BTreeSet<TopicId>,
}

#[derive(Default)]
struct ReplicaState {
    /// The samples for the grace period, and those for `retention.ms`.
    appends: AppendTimes,
    ages: AppendTimes,
    dates: AppendDates,
    /// For a queue: the log start at the last search for expired batches, and the timestamp of the batch
    /// there.
    oldest: Option<(Offset, UnixMillis)>,
    /// For a queue that may have deferred jobs: its order and leader epoch, and since when they have been so.
    order_since: Option<((JobOrder, Term), Mono)>,
}

impl ReplicaState {
    /// What has expired at the cluster time `now`.
    fn age(&self, mono: Mono, now: UnixMillis, retention_ms: u64) -> Age {
        let cutoff = cutoff(now, retention_ms);
        let appended_to = self.ages.older_than(mono, Duration::from_millis(retention_ms));
        Age { appended_to, untimed_to: self.dates.before(cutoff).max(appended_to), cutoff, ..untimed_at(now) }
    }

    fn record_order(&mut self, topic: Option<&Topic>, epoch: Term, now: Mono) {
        let queue = topic.filter(|topic| topic.settings.may_have_deferred_jobs());
        let order = queue.map(|queue| (JobOrder::of(&queue.settings), epoch));
        if order != self.order_since.map(|(known, _)| known) {
            self.order_since = order.map(|order| (order, now));
        }
    }

    /// After a promotion, or a change of the leader or the order, nothing shows which jobs have waited for a
    /// scheduled one. So all get a whole time to live.
    fn spares_jobs(&self, now: Mono, retention_ms: u64) -> bool {
        self.order_since.is_some_and(|(_, since)| now.since(since) < Duration::from_millis(retention_ms))
    }
}

/// What one pass has found so far.
#[derive(Default)]
struct Pass {
    status: RetentionStatus,
    replicas: BTreeMap<ReplicaKey, ReplicaState>,
    /// Per topic under a hold: the bytes held, and the retention that keeps them.
    lowered: BTreeMap<TopicId, (u64, Retention)>,
}

/// Deletes expired records.
pub struct RetentionEnforcer<B: IoBackend> {
    pub(super) shard: Rc<ShardHandle<B>>,
    replicas: RefCell<BTreeMap<ReplicaKey, ReplicaState>>,
    status: RefCell<RetentionStatus>,
    /// Topics whose held records were logged, while their hold lasts.
    warned: RefCell<BTreeSet<TopicId>>,
    pub(super) future_timestamp_warned_at: Cell<Option<Mono>>,
    pub(super) restored: RefCell<RestoredEnds>,
}

impl<B: IoBackend> RetentionEnforcer<B> {
    pub(crate) fn new(shard: &Rc<ShardHandle<B>>) -> Self {
        RetentionEnforcer {
            shard: shard.clone(),
            replicas: RefCell::default(),
            status: RefCell::default(),
            warned: RefCell::default(),
            future_timestamp_warned_at: Cell::default(),
            restored: RefCell::default(),
        }
    }

    /// The log start offset that a partition would get now with this `retention.bytes`.
    pub fn log_start_at_size(&self, partition: &Rc<Partition<B>>, retention_bytes: u64) -> Offset {
        let segments = partition.log.segments().expect("a partition has segments");
        let expired = self.shard.tiering().expiry(partition, segments).expired_by_size(retention_bytes);
        expired.unwrap_or_default().max(partition.log_start())
    }

    /// The result of the last retention pass.
    pub fn status(&self) -> RetentionStatus {
        self.status.borrow().clone()
    }

    pub(crate) fn start(self: &Rc<Self>) {
        let this = self.clone();
        self.shard.spawn(async move {
            let (mut file, dates) = AppendDatesFile::open(&this.shard).await;
            for (key, dates) in dates {
                this.replicas.borrow_mut().entry(key).or_default().dates = dates;
            }
            while !this.shard.is_closing() {
                this.shard.backend.sleep(PASS_EVERY).await;
                this.retain_once().await;
                if !this.shard.is_closing() {
                    let bytes = append_dates::encode(
                        this.replicas.borrow().iter().map(|(key, state)| (key, &state.dates)),
                    );
                    file.store(&this.shard, bytes).await;
                }
            }
        });
    }

    /// Runs one retention pass. It does nothing before the first metadata view, which has the topics'
    /// settings.
    pub async fn retain_once(&self) {
        if !self.shard.has_view() {
            return;
        }
        let mut before = self.replicas.take();
        let mut pass = Pass::default();
        for slice in self.shard.partitions().chunks(SLICE) {
            for partition in slice {
                self.shard.revisit(partition);
                let key = (partition.raft_group(), partition.log.state().replica);
                let mut state = before.remove(&key).unwrap_or_default();
                self.retain(partition, &mut state, &mut pass).await;
                pass.replicas.insert(key, state);
            }
            self.shard.flush();
            self.shard.backend.yield_now().await;
        }
        self.warn_of_lowered_defaults(&pass.lowered);
        *self.replicas.borrow_mut() = pass.replicas;
        *self.status.borrow_mut() = pass.status;
    }

    async fn retain(&self, partition: &Rc<Partition<B>>, state: &mut ReplicaState, pass: &mut Pass) {
        let policy = self.shard.time.policy.borrow().clone();
        let view = self.shard.view();
        let mono = self.shard.backend.now();
        let local = UnixMillis(self.shard.backend.wall_ms());
        let topic = view.topic_by_id(partition.topic()).map(AsRef::as_ref);
        let retention = topic.map(|topic| retention_of(topic, policy.held_defaults(partition.raft_group())));
        let retention = retention.unwrap_or(Retention::UNLIMITED);
        self.sample(partition, state, retention);
        state.record_order(topic, partition.leader_epoch(), mono);
        // A corrupt partition is read-only: the operator may want what is left.
        let is_writable = partition.is_serving() && partition.corruption().is_none();
        let segments = partition.log.segments().filter(|_| is_writable);
        let Some((segments, topic)) = segments.zip(topic) else { return };
        let now = policy.time.for_expiry(mono, local);
        let tiering = self.shard.tiering();
        let tiers = tiering.expiry(partition, segments);
        self.count_held(partition, &tiers, topic, &policy, now, pass);
        if self.has_restored_records(partition) {
            return;
        }

        let mut to = retention.bytes.and_then(|bytes| tiers.expired_by_size(bytes));
        if let Some((now, ms)) = now.zip(retention.ms)
            && !state.spares_jobs(mono, ms)
        {
            let past_grace = state.appends.older_than(mono, Duration::from_millis(ms.min(policy.grace_ms)));
            let age = state.age(mono, now, ms);
            to = to.max(tiers.expired_by_age(age, past_grace));
            if topic.settings.is_queue() && past_grace > partition.log_start() {
                to = to.max(
                    self.expired_jobs(partition, segments, age, state).await.map(|end| end.min(past_grace)),
                );
                if self.shard.view().version() != view.version() {
                    // The topic's retention may have been raised during the search.
                    return;
                }
            }
            let orders = [JobOrder::of(&topic.settings), JobOrder::of(&partition.settings())];
            if let Some(to) = to.filter(|_| orders != [JobOrder::NONE; 2]) {
                return self.shard.expire_jobs(partition, to, age.cutoff);
            }
        }
        if let Some(to) = to.map(|to| partition.deletable_to(to)).filter(|to| *to > partition.log_start())
            && !((partition.is_compacted() || partition.remote().has_records())
                && self.shard.is_backup_reading(partition.raft_group()))
            && partition.propose_command(move_log_start_command(to)).is_ok()
        {
            summarize!(
                self.shard.events,
                Info,
                partition.name(),
                "retention moved the log start offset",
                to = to.0
            );
            self.shard.mark_dirty(&**partition);
        }
    }

    /// Notes when the records were appended. Followers do so too, so that a failover restarts no period.
    fn sample(&self, partition: &Rc<Partition<B>>, state: &mut ReplicaState, retention: Retention) {
        let mono = self.shard.backend.now();
        let end = partition.high_watermark();
        state.appends.record(mono, end, Duration::from_millis(self.shard.time.retention_grace_ms()));
        state.ages.record(mono, end, Duration::from_millis(retention.ms.unwrap_or(0)));
        // A date that is too late only delays a deletion.
        if let Some((segments, now)) = partition.log.segments().zip(self.shard.time.latest_time())
            && partition.settings().deletes_by_retention()
        {
            let age = untimed_at(self.shard.time.expiry_time().unwrap_or(now));
            // The largest timestamp of a queue's segment does not show a batch without one.
            let first_job = state.oldest.filter(|(_, timestamp)| age.is_untimed(*timestamp));
            let needed = self.shard.tiering().expiry(partition, segments).untimed_end(&age);
            let needed = needed.max(first_job.map(|(offset, _)| offset.plus(1)));
            state.dates.forget_below(partition.log_start());
            if let Some(needed) = needed.filter(|needed| *needed > partition.log_start()) {
                state.dates.record(now, needed, end);
            }
        }
    }

    /// The end of a queue's expired batches. Its `retention.ms` is a time to live, so it cannot wait for
    /// whole segments.
    async fn expired_jobs(
        &self,
        partition: &Partition<B>,
        segments: &Segments<B>,
        age: Age,
        state: &mut ReplicaState,
    ) -> Option<Offset> {
        let (start, end) = (partition.log_start(), partition.high_watermark());
        if state.oldest.is_none_or(|(offset, timestamp)| offset != start || is_expired(timestamp, age.cutoff))
        {
            // A read that fails is tried again in the next pass; readers and the scrubber report corruption.
            state.oldest = segments
                .reader()
                .first_unexpired(&self.shard.backend, self.shard.log.budget(), start, age.cutoff)
                .await
                .ok()?;
        }
        let Some((offset, timestamp)) = state.oldest else { return Some(end) };
        let appended_to = if age.is_untimed(timestamp) { age.untimed_to } else { age.appended_to };
        Some(offset.max(appended_to)).filter(|to| *to > start)
    }

    /// Compares what the node's own configuration and clock would delete with what each rule of the policy
    /// allows.
    fn count_held(
        &self,
        partition: &Partition<B>,
        tiers: &Expiry<'_, B>,
        topic: &Topic,
        policy: &RetentionPolicy,
        cluster_time: Option<UnixMillis>,
        pass: &mut Pass,
    ) {
        let local = UnixMillis(self.shard.backend.wall_ms());
        let is_local_ahead = |time: &UnixMillis| local.0.saturating_sub(time.0) > CLOCK_SKEW_MS_MAX;
        let trusted = cluster_time.map(|time| if is_local_ahead(&time) { time } else { local });
        let held_defaults = policy.held_defaults(partition.raft_group());
        let deletable = |defaults, now: Option<UnixMillis>| {
            let retention = retention_of(topic, defaults);
            let by_size = retention.bytes.and_then(|bytes| tiers.expired_by_size(bytes));
            let by_age = now
                .zip(retention.ms)
                .and_then(|(now, ms)| tiers.expired_by_age(cutoff(now, ms).into(), Offset(u64::MAX)));
            by_size.max(by_age).map_or(0, |to| tiers.bytes_below(to))
        };
        let mut bytes = deletable(Retention::of(&self.shard.topic_defaults), Some(local));
        let rules = [
            (HoldReason::DefaultsMismatch, policy.defaults, Some(local)),
            (HoldReason::DefaultLowered, held_defaults, Some(local)),
            (HoldReason::Clock, held_defaults, trusted),
        ];
        for (reason, defaults, now) in rules {
            let allowed = if bytes == 0 { 0 } else { deletable(defaults, now).min(bytes) };
            if allowed < bytes {
                *pass.status.held_bytes.entry(reason).or_default() += bytes - allowed;
                if reason == HoldReason::DefaultLowered {
                    pass.lowered.entry(topic.id).or_insert((0, retention_of(topic, defaults))).0 +=
                        bytes - allowed;
                }
            }
            bytes = allowed;
        }
        if bytes > 0 && self.has_restored_records(partition) {
            *pass.status.held_bytes.entry(HoldReason::Restored).or_default() += bytes;
            pass.status.expired_restored_topics.insert(topic.id);
        }
        let horizon = cluster_time.unwrap_or(local).0.saturating_add(FUTURE_TIMESTAMP_MS);
        pass.status.future_timestamp_partitions +=
            usize::from(tiers.max_timestamp().is_some_and(|time| time.0 > horizon));
    }

    fn warn_of_lowered_defaults(&self, lowered: &BTreeMap<TopicId, (u64, Retention)>) {
        let policy = self.shard.time.policy.borrow();
        let view = self.shard.view();
        let mut warned = self.warned.borrow_mut();
        let Some(until) = policy.holds.iter().map(|hold| hold.until).min() else { return warned.clear() };
        let minutes = (until.0 - self.shard.time.timestamp().0).max(0) / 60_000;
        for (topic, (bytes, keeps)) in lowered.iter().filter(|(topic, _)| warned.insert(**topic)) {
            let Some(topic) = view.topic_by_id(*topic) else { continue };
            let new = retention_of(topic, policy.defaults);
            let changes = [("retention.ms", keeps.ms, new.ms), ("retention.bytes", keeps.bytes, new.bytes)];
            let options = changes.into_iter().filter(|(_, old, new)| old != new).map(|(key, old, _)| {
                format!(" --set {key}={}", old.map_or("-1".to_owned(), |value| value.to_string()))
            });
            tracing::warn!(
                topic = %topic.name,
                bytes,
                "a lowered [topic] default will delete records in {minutes} minutes; to keep them, run \
                 `flumen topic alter {}{}`",
                topic.name,
                options.collect::<String>()
            );
        }
    }
}

fn retention_of(topic: &Topic, defaults: Retention) -> Retention {
    if !topic.settings.deletes_by_retention() {
        return Retention::UNLIMITED;
    }
    let retention = defaults.for_topic(&topic.settings);
    let source = topic.active_link().map(|link| &link.source_settings);
    Retention {
        // A full queue refuses producers instead of dropping jobs.
        bytes: retention
            .bytes
            .filter(|_| !topic.settings.is_queue() && !source.is_some_and(|source| source.is_queue())),
        // A standby does not know the due times.
        ms: retention.ms.filter(|_| !source.is_some_and(|source| source.schedules_jobs())),
    }
}

/// Records with a timestamp before this are older than `retention_ms`.
fn cutoff(now: UnixMillis, retention_ms: u64) -> UnixMillis {
    UnixMillis(now.0.saturating_sub_unsigned(retention_ms))
}

/// An age that only tells which timestamps are unusable. A producer's clock may be slightly ahead.
fn untimed_at(now: UnixMillis) -> Age {
    Age { horizon: UnixMillis(now.0.saturating_add(CLOCK_SKEW_MS_MAX)), ..UnixMillis(0).into() }
}

fn is_expired(timestamp: UnixMillis, cutoff: UnixMillis) -> bool {
    (0..cutoff.0).contains(&timestamp.0)
}
