//! A shard's counters by topic, and its [activity](crate::activity) reports.

use super::Shard;
use super::status::SCAN_PARTITIONS;
use crate::activity::*;
use crate::health::PartitionStatus;
use crate::metadata::Topic;
use crate::partition::gaps_of;
use crate::table::RaftGroupTable;
use flumen_io::local::ScanPacer;
use flumen_io::{IoBackend, Mono};
use flumen_model::node::live::{LIVE_SETTINGS, LiveSetting};
use flumen_model::{RaftGroupId, TopicId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;

type ClientSource = Box<dyn Fn() -> Vec<Weak<dyn Client>>>;

/// They last as long as the topic, so a counter does not fall when a replica moves away.
pub(crate) struct TopicCounters {
    pub(crate) topic: TopicId,
    traffic: RefCell<Traffic>,
}

#[derive(Default)]
pub(super) struct ActivityState {
    started: Mono,
    started_ms: i64,
    total: RefCell<Traffic>,
    by_topic: RefCell<BTreeMap<TopicId, Rc<TopicCounters>>>,
    by_partition: RefCell<RaftGroupTable<Rc<TopicCounters>>>,
    clients: RefCell<Vec<ClientSource>>,
    disk: RefCell<DiskTrend>,
    pub(super) elections: Cell<u64>,
}

impl ActivityState {
    pub(super) fn new(started: Mono, started_ms: i64) -> ActivityState {
        ActivityState { started, started_ms, ..ActivityState::default() }
    }
}

impl<B: IoBackend> Shard<B> {
    /// Accesses the counters of a partition's topic, if that exists.
    #[inline]
    pub(crate) fn with_counters<T>(
        &self,
        partition: RaftGroupId,
        access: impl FnOnce(&TopicCounters) -> T,
    ) -> Option<T> {
        if let Some(counters) = self.activity.by_partition.borrow().get(&partition) {
            return Some(access(counters));
        }
        self.create_counters(partition).map(|counters| access(&counters))
    }

    #[cold]
    fn create_counters(&self, partition: RaftGroupId) -> Option<Rc<TopicCounters>> {
        let topic = self.view.borrow().partition_ref(partition)?.topic;
        let mut by_topic = self.activity.by_topic.borrow_mut();
        let counters = by_topic
            .entry(topic)
            .or_insert_with(|| Rc::new(TopicCounters { topic, traffic: RefCell::default() }));
        self.activity.by_partition.borrow_mut().insert(partition, counters.clone());
        Some(counters.clone())
    }

    /// Counts traffic of a partition, and returns its topic.
    #[inline]
    pub(crate) fn count_traffic(&self, partition: RaftGroupId, traffic: Traffic) -> Option<TopicId> {
        *self.activity.total.borrow_mut() += traffic;
        self.with_counters(partition, |counters| {
            *counters.traffic.borrow_mut() += traffic;
            counters.topic
        })
    }

    pub(super) fn forget_traffic<'a>(&self, deleted: impl Iterator<Item = &'a Arc<Topic>>) {
        for topic in deleted.filter(|topic| self.activity.by_topic.borrow_mut().remove(&topic.id).is_some()) {
            for partition in &topic.partitions {
                self.activity.by_partition.borrow_mut().remove(&partition.raft_group);
            }
        }
    }

    pub(super) fn record_free_space(&self, free: u64) {
        self.activity.disk.borrow_mut().record(self.backend.now().since(self.activity.started), free);
    }

    /// Registers the connections of a server.
    pub fn add_clients<C: Client + 'static>(&self, list: impl Fn() -> Vec<Weak<C>> + 'static) {
        self.activity
            .clients
            .borrow_mut()
            .push(Box::new(move || list().into_iter().map(|one| one as Weak<dyn Client>).collect()));
    }

    /// The connections of all servers.
    pub fn clients(&self) -> Vec<Weak<dyn Client>> {
        self.activity.clients.borrow().iter().flat_map(|list| list()).collect()
    }

    /// The shard's load.
    pub fn activity(&self) -> ShardActivity {
        let state = &self.activity;
        let trend = self.activity.disk.borrow();
        let view = self.view.borrow();
        let full_in_seconds =
            if self.log.is_full() { Some(0) } else { trend.seconds_until(self.limits.disk_refuse_bytes) };

        // A node's own override takes precedence over the cluster's.
        let effective = |setting: &LiveSetting| {
            let mut scopes = [(Some(self.node), "node"), (None, "cluster")].into_iter();
            let source = scopes
                .find(|(node, _)| view.settings().get(*node, setting.key).is_some())
                .map_or("local", |scope| scope.1);
            (
                setting.key.to_owned(),
                EffectiveSetting { value: setting.get(&self.live()), source: source.to_owned() },
            )
        };

        ShardActivity {
            started_ms: state.started_ms,
            uptime_us: self.backend.now().since(state.started).as_micros() as u64,
            cpu_us: self.backend.cpu_time().map(|time| time.as_micros() as u64),
            traffic: *state.total.borrow(),
            latencies: Latencies {
                journal: self.log.journal().stats().latency,
                ..*self.stalls.latencies.borrow()
            },
            disk: trend.free.map(|free_bytes| DiskSpace {
                total_bytes: self.log.disk_bytes(),
                free_bytes,
                full_in_seconds,
            }),
            directory: self.log.data_dir().display().to_string(),
            elections: state.elections.get(),
            settings: LIVE_SETTINGS.iter().map(effective).collect(),
        }
    }

    /// The topics with a replica or traffic here, by name. Shard 0 lists all topics.
    pub async fn topic_activity(self: &Rc<Self>) -> Vec<TopicActivity> {
        let depths = self.jobs.shares.queue_depths().await;
        let view = self.view();
        let mut topics = Vec::new();
        let mut visited = 0;
        let mut pacer = ScanPacer::new(&self.backend);
        for topic in view.topics() {
            let mut sum = TopicActivity::default();
            for placed in &topic.partitions {
                if let Some(partition) = self.partitions.borrow().get(&placed.raft_group) {
                    let bytes = partition.bytes();
                    sum.disk_bytes += bytes;
                    let status = partition.status(placed, self.log.is_full());
                    if status != PartitionStatus::Unavailable {
                        sum.available += 1;
                        sum.statuses.add(status, 1);
                    }
                    if status != PartitionStatus::Unavailable || partition.is_serving() {
                        sum.bytes += bytes;
                        sum.records +=
                            gaps_of(partition).count(partition.log_start()..partition.high_watermark());
                    }
                }

                visited += 1;
                if visited % SCAN_PARTITIONS == 0 {
                    pacer.pause().await;
                }
            }

            let traffic =
                self.activity.by_topic.borrow().get(&topic.id).map(|counters| *counters.traffic.borrow());
            if traffic.is_some() || sum.available > 0 || sum.disk_bytes > 0 || self.controller().is_some() {
                topics.push(TopicActivity {
                    name: topic.name.to_string(),
                    created_ms: topic.created.0,
                    partitions: topic.partitions.len(),
                    traffic: traffic.unwrap_or_default(),
                    queue: topic
                        .settings
                        .is_queue()
                        .then(|| depths.get(&topic.id).copied().unwrap_or_default()),
                    ..sum
                });
            }
        }
        topics
    }
}
