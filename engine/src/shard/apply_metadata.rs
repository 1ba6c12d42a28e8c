//! Application of a metadata view: the shard creates the replicas that the view places on it, and removes
//! those of deleted topics. Applying a view is idempotent. A replica is never removed unless the metadata
//! explicitly deletes it.

use super::event_summary::summarize;
use super::{Shard, UNFLUSHED_BYTES_MAX, shutting_down};
use crate::leadership::Leadership;
use crate::metadata::{MetadataView, Replicas, Topic};
use crate::partition::{Partition, PartitionState};
use crate::partition_name::{PartitionName, log_partition};
use crate::raft_replica::is_sole_replica;
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Mono};
use flumen_log::RaftGroupLog;
use flumen_log::recovery::LostState;
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Code, Error, PartitionNumber, RaftGroupId, Result, TopicId};
use flumen_replication::{Conf, Config, Driver, Index, ReplicaId, Restored, SnapshotPoint, Term};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// The approximate payload limit of one Raft message. A follower writes it as one journal append, in which
/// each batch's frame header may be as large as the batch.
const MESSAGE_BYTES_MAX: u64 = UNFLUSHED_BYTES_MAX as u64 / 2;
/// Bytes of applied entries that Raft keeps for a lagging follower; older ones come from the cache.
const KEPT_BYTES_MAX: usize = 64 << 10;
/// Append messages in flight to one follower.
const MESSAGES_IN_FLIGHT_MAX: usize = 8;
/// The longest wait for a new partition's first leader, which may depend on other nodes.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// The point at which a Raft log starts, equal on all initial replicas. It is never index 0, because such a
/// log cannot send a snapshot to a new replica. Only replicas that join later start at 0, and install a
/// snapshot.
pub(super) fn initial_point(replicas: impl IntoIterator<Item = ReplicaId>, epoch_base: u32) -> SnapshotPoint {
    SnapshotPoint { index: Index(1), term: Term(epoch_base + 1), conf: Conf::of_voters(replicas) }
}

/// Whether this replica knows of a leader other than itself.
fn is_led_elsewhere<B: IoBackend>(partition: &Partition<B>) -> bool {
    let driver = partition.driver.borrow();
    driver.as_ref().is_some_and(|driver| driver.leader().is_some_and(|leader| leader != driver.id()))
}

/// A replica to create.
pub(super) struct NewReplica {
    pub(super) raft_group: RaftGroupId,
    pub(super) topic: TopicId,
    pub(super) number: PartitionNumber,
    name: PartitionName,
    replica: ReplicaId,
    replicas: Replicas,
    settings: Rc<TopicSettings>,
    start: SnapshotPoint,
    /// What recovery found of it, if it existed here before.
    lost: Option<LostState>,
    /// It was created together with its topic.
    is_first: bool,
}

impl NewReplica {
    /// Whether it joins an existing Raft group.
    pub(super) fn joins(&self) -> bool {
        !self.is_first && self.lost.is_none()
    }
}

impl<B: IoBackend> Shard<B> {
    /// Applies a new view: updates settings, closes the partitions of deleted topics and creates new ones.
    /// They have leaders when this returns, unless too few nodes respond.
    ///
    /// # Errors
    /// [`Code::Closed`] if the shard shuts down. [`Code::Corrupt`], without removing anything, if a
    /// standalone node stores a partition that its metadata has not created yet: the newest metadata is lost,
    /// and ids would be reused.
    pub async fn apply_metadata(self: &Rc<Self>, view: MetadataView) -> Result<()> {
        self.enable_finalized_features(&view).await?;
        if self.is_offline(&view) {
            // The view that ends this has changed every topic with a replica here.
            *self.view.borrow_mut() = view;
            self.apply_settings();
            return Ok(());
        }
        // Visit only changed topics, or creating many topics would take quadratic time.
        let before = self.view();
        let mut wanted = BTreeSet::new();
        let mut fresh = Vec::new();
        view.topics_changed_from(&before).for_each(|topic| self.apply_topic(topic, &mut wanted, &mut fresh));
        let mut gone = match self.has_view.get() {
            true => {
                let placed = before.topics_changed_from(&view).flat_map(|topic| &topic.partitions);
                placed.filter_map(|one| self.partitions.borrow().get(&one.raft_group).cloned()).collect()
            }
            false => self.partitions(),
        };
        gone.retain(|one| {
            !(wanted.contains(&one.raft_group())
                || self.unknown_partitions.borrow().contains(&one.raft_group()))
        });
        let retired = self.retired_in(&view, &before);
        gone.retain(|one| !retired.iter().any(|retired| retired.is(one)));
        let unknown: Vec<_> = gone.extract_if(.., |one| !view.is_deleted(one.raft_group())).collect();
        self.keep_unknown_partitions(&unknown, view.is_cluster())?;
        self.forget_traffic(
            before.topics_changed_from(&view).filter(|topic| view.topic_by_id(topic.id).is_none()),
        );
        if !view.mirrors().is_empty() {
            self.jobs.mirrors.changed.notify_one();
        }
        if view.tiering().is_some() {
            self.jobs.tiering.start();
        }
        let has_new_settings = view.settings() != before.settings();
        *self.view.borrow_mut() = view;
        if has_new_settings {
            self.apply_settings();
        }
        for partition in gone {
            self.remove_partition(&partition, &partition.topic_deleted());
            self.retiring.borrow_mut().entry(partition.topic()).or_default().push(partition.log.clone());
        }
        self.retire(&retired).await?;
        // Create them in id order: recovery uses the ids of earlier replicas to tell a new replica from a
        // lost one.
        fresh.sort_unstable_by_key(|new_replica| new_replica.replica);
        self.remove_replaced(&fresh).await?;
        self.create_all(fresh).await?;
        if self.has_view.replace(true) {
            return Ok(());
        }
        self.backfill_timestamps();
        self.start_file_check();
        // Wait for recovered partitions too: acknowledged records may be unreadable until the leader has
        // committed in its own term.
        self.wait_for_leaders(&self.partitions(), self.backend.now()).await
    }

    /// Updates a topic's replicas on this shard, adds them to `wanted`, and adds those that must be created
    /// to `fresh`.
    fn apply_topic(&self, topic: &Topic, wanted: &mut BTreeSet<RaftGroupId>, fresh: &mut Vec<NewReplica>) {
        let settings = Rc::new(self.settings_of(topic));
        self.warn_of_capped_min_insync(topic, &settings);
        for partition in &topic.partitions {
            let Some(replica) = partition.at((self.node, self.id)) else {
                continue;
            };
            let raft_group = partition.raft_group;
            let number = partition.number;
            let replica = replica.id;
            wanted.insert(raft_group);
            if self.unknown_partitions.borrow().contains(&raft_group) {
                continue;
            }
            let settings = settings.clone();
            let replicas = partition.replicas.clone();
            let is_initial = partition.initial_replicas.ids().any(|first| first == replica);
            let is_first = is_initial && partition.leader_epoch_base == 0;
            match self.partitions.borrow().get(&raft_group) {
                Some(known) if known.log.state().replica >= replica || is_first => {
                    known.set_topic_name(topic.name.as_str());
                    known.set_settings(settings);
                    known.set_replicas(replicas);
                    self.drop_deleted_learners(known, partition);
                    self.jobs.cleaner.watch(known);
                    self.jobs.mirrors.link(known, topic);
                }
                known => {
                    let start = match is_initial {
                        true => initial_point(partition.initial_replicas.ids(), partition.leader_epoch_base),
                        false => SnapshotPoint::default(),
                    };
                    // If the Raft group exists here, or returns while the shard runs, the orphan frames
                    // belong to its previous replica.
                    let is_same_replica = known.is_none() && (is_first || !self.has_view.get());
                    let lost = self
                        .orphan_frames
                        .lost(raft_group, replica, !self.has_view.get())
                        .filter(|_| is_same_replica);
                    fresh.push(NewReplica {
                        raft_group,
                        topic: topic.id,
                        name: PartitionName::new(&topic.name, number, raft_group),
                        number,
                        replica,
                        replicas,
                        settings,
                        start,
                        lost,
                        is_first,
                    });
                }
            }
        }
    }

    /// Handles stored partitions that the metadata neither places here nor has deleted. On a standalone node,
    /// part of the metadata is lost. In a cluster, an operator may have restored old metadata, and this may
    /// be the last copy.
    fn keep_unknown_partitions(&self, unknown: &[Rc<Partition<B>>], is_cluster: bool) -> Result<()> {
        let Some(first) = unknown.first() else { return Ok(()) };
        if !is_cluster {
            let message = format!(
                "partition {} is stored here but is missing from the node's metadata, whose newest part must \
                 be lost; restore the directory from a backup (docs/recovery.md)",
                first.name()
            );
            return Err(Error::new(Code::Corrupt, message));
        }

        // The topic's settings are unknown, and the default retention could delete the last copy.
        let keep_forever =
            TopicSettings::default().altered([("retention.ms", "-1"), ("retention.bytes", "-1")])?;
        let keep_forever = Rc::new(keep_forever);
        for replica in unknown {
            log_partition!(
                warn,
                replica.name(),
                "the cluster metadata does not contain a stored partition; keeping its files"
            );
            replica.set_settings(keep_forever.clone());
            self.unknown_partitions.borrow_mut().insert(replica.raft_group());
        }
        Ok(())
    }

    /// Creates replicas in bounded chunks, and waits for their leaders.
    async fn create_all(&self, fresh: Vec<NewReplica>) -> Result<()> {
        const CHUNK_SIZE: usize = 256;
        let until = self.backend.now().plus(LEADER_TIMEOUT);
        for some in fresh.chunks(CHUNK_SIZE) {
            while !self.admits(CHUNK_SIZE * 1024) {
                self.wait_for_capacity().await;
            }
            let mut created: Vec<_> = some.iter().map(|new_replica| self.create(new_replica)).collect();
            self.flush();
            // Do not wait for replicas that join an existing Raft group.
            created.retain(|one| one.log.state().start != SnapshotPoint::default());
            self.wait_for_leaders(&created, until).await?;
        }
        Ok(())
    }

    /// Waits without a limit until this shard serves its sole replicas, and at most until `until` for the
    /// other partitions to have a leader.
    async fn wait_for_leaders(&self, partitions: &[Rc<Partition<B>>], until: Mono) -> Result<()> {
        for partition in partitions {
            while !partition.is_serving() && partition.corruption().is_none() {
                if self.closing.get() {
                    return Err(shutting_down());
                }
                if is_sole_replica(&partition.log) {
                    self.progress.notified().await;
                    continue;
                }
                let led = is_led_elsewhere(partition);
                let left = until.since(self.backend.now());
                // A newer view may have deleted the partition, which would then never get a leader.
                let has_newer_view =
                    self.metadata_inbox.borrow().as_ref().is_some_and(|inbox| !inbox.is_empty());
                if led || left.is_zero() || has_newer_view {
                    break;
                }
                let _ = timeout(&self.backend, left, self.progress.notified()).await;
            }
        }
        Ok(())
    }

    fn create(&self, new_replica: &NewReplica) -> Rc<Partition<B>> {
        let NewReplica { raft_group, topic, number, replica, .. } = *new_replica;
        let start = new_replica.start.clone();
        let (log, driver) = match new_replica.lost {
            None => {
                let (log, driver) = self.create_raft_replica(raft_group, topic, number, replica, start);
                (log, Some(driver))
            }
            // The replica may have voted and acknowledged before, so it gets no driver and takes no part in
            // Raft.
            Some(lost) => {
                let end = lost.end.0;
                log_partition!(
                    error,
                    new_replica.name,
                    end,
                    "the state of a partition is lost; all its records are marked corrupt"
                );
                (self.log.create_lost_raft_group(raft_group, topic, number, replica, start, lost), None)
            }
        };

        let machine = PartitionState::new(self.limits.producers_per_partition_max);
        let partition = Rc::new(Partition::new(self, log, driver, machine, new_replica.settings.clone()));
        partition.set_topic_name(new_replica.name.topic());
        partition.set_replicas(new_replica.replicas.clone());
        self.partitions.borrow_mut().insert(new_replica.raft_group, partition.clone());
        self.jobs.cleaner.watch(&partition);
        self.view.borrow().topic_by_id(topic).inspect(|topic| self.jobs.mirrors.link(&partition, topic));

        // A sole voter has already campaigned, and leads only once that is written.
        self.refresh_role(&*partition, false);
        self.mark_dirty(&*partition);
        partition
    }

    /// Creates the log and the driver of a new replica.
    pub(super) fn create_raft_replica(
        &self,
        raft_group: RaftGroupId,
        topic: TopicId,
        number: PartitionNumber,
        replica: ReplicaId,
        start: SnapshotPoint,
    ) -> (Rc<RaftGroupLog<B>>, Driver) {
        let log = self.log.create_raft_group(raft_group, topic, number, replica, start.clone());
        let restored =
            if start == SnapshotPoint::default() { Restored::joining() } else { Restored::bootstrap(start) };
        (log, self.new_driver(raft_group, replica, restored))
    }

    /// Creates a driver. A sole voter campaigns immediately, leads once its term is durable, and needs no
    /// ticks unless it has learners.
    pub(super) fn new_driver(
        &self,
        raft_group: RaftGroupId,
        replica: ReplicaId,
        restored: Restored,
    ) -> Driver {
        let conf = &restored.start.conf;
        let place = conf.voters.iter().position(|voter| *voter == replica).unwrap_or(conf.voters.len());
        let is_fresh = restored.hard_state.term == restored.start.term && restored.entries.is_empty();
        let leads_first = is_fresh && conf.voters.first() == Some(&replica);
        let config = Config {
            rank: place as u32,
            message_bytes_max: MESSAGE_BYTES_MAX,
            messages_in_flight_max: MESSAGES_IN_FLIGHT_MAX,
            kept_bytes_max: KEPT_BYTES_MAX,
            // A partition's follower needs commits at once only while it has readers, and says so.
            broadcasts_commit: raft_group.is_state(),
            ..Config::new(replica, self.seed ^ raft_group.0)
        };
        let has_had_leader =
            restored.start.index > Index(1) || restored.hard_state.term > restored.start.term;
        let mut driver = Driver::new(config, restored);
        driver.set_promise_unknown(has_had_leader && !driver.is_sole_voter());
        self.log.raft_group(raft_group).inspect(|log| driver.restore_term_ids(log.state().term_ids.clone()));
        if self.log.has_term_ids() {
            driver.enable_term_ids();
        }
        if driver.is_sole_voter() {
            driver.campaign(0);
        }
        if !driver.conf().is_of(&[replica], &[]) {
            self.start_timer(raft_group, leads_first);
        }
        driver
    }

    /// Scans, in the background, segments that earlier versions stored without timestamps. Until then they
    /// are never deleted by age.
    fn backfill_timestamps(self: &Rc<Self>) {
        let mut untimed = self.partitions();
        untimed.retain(|partition| {
            partition.corruption().is_none()
                && partition
                    .log
                    .segments()
                    .is_some_and(|segments| segments.repairer().has_unknown_timestamps())
        });
        if untimed.is_empty() {
            return;
        }

        // One task scans the partitions in turn, so that startup does not wait for these reads.
        let this = self.clone();
        drop(self.backend.spawn(async move {
            for partition in untimed.iter().filter(|partition| !partition.closed.get()) {
                if let Err(error) = this.backfill_timestamps_of(partition).await {
                    summarize!(
                        this.events,
                        Warn,
                        partition.name(),
                        "failed to read the timestamps of old segments; they will not expire by age \
                         before the next restart",
                        error = error
                    );
                }
            }
        }));
    }

    async fn backfill_timestamps_of(&self, partition: &Rc<Partition<B>>) -> Result<()> {
        let Some(segments) = partition.log.segments().filter(|_| !self.closing.get()) else { return Ok(()) };
        segments.repairer().index_timestamps(&self.backend, self.log.budget()).await?;
        self.log.checkpoint(&partition.log, self).await
    }

    pub(super) fn remove_partition(&self, partition: &Partition<B>, why: &Error) {
        self.partitions.borrow_mut().remove(&partition.raft_group());
        self.log.remove_raft_group(partition.raft_group());
        self.jobs.backup_holds.forget(partition.raft_group());
        self.jobs.catch_up.forget(partition.raft_group());
        self.stop_timer(partition.raft_group());
        self.leadership_updates.add(Leadership {
            raft_group: partition.raft_group(),
            leader: None,
            epoch: 0,
        });
        partition.close(why);
    }
}
