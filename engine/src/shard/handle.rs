//! The interface between a shard and its [background jobs](crate::jobs). A job reaches the shard, and other
//! jobs, only through it.

use super::event_summary::EventSummaries;
use super::read::OffsetAndTimestamp;
use super::{CommittedRecords, Shard, StableRead};
use crate::PartitionName;
use crate::ReadFrom;
use crate::activity::Traffic;
use crate::compaction::CleanerPause;
use crate::metadata::{Command, MetadataView};
use crate::partition::Partition;
use crate::raft_replica::RaftReplica;
use crate::retention::ShardTime;
use crate::tiering::TieredStorage;
use bytes::{Bytes, BytesMut};
use flumen_io::IoBackend;
use flumen_log::{LogEvents, RaftGroupLog, ShardLog};
use flumen_model::node::limits::Limits;
use flumen_model::node::live::NodeSettings;
use flumen_model::node::topic::TopicSettings;
use flumen_model::node::transactions::Isolation;
use flumen_model::{NodeId, Offset, RaftGroupId, Result, ShardId, UnixMillis};
use flumen_replication::{Driver, Message, Ready};
use std::cell::OnceCell;
use std::rc::{Rc, Weak};

/// What a job may use of its shard.
pub(crate) struct ShardHandle<B: IoBackend> {
    /// Weak, because the shard owns its jobs. It is set when the shard is complete.
    pub(super) owner: OnceCell<Weak<Shard<B>>>,
    pub(crate) backend: B,
    pub(crate) node: NodeId,
    pub(crate) id: ShardId,
    pub(crate) limits: Limits,
    pub(crate) topic_defaults: TopicSettings,
    pub(crate) log: Rc<ShardLog<B>>,
    pub(crate) events: Rc<EventSummaries>,
    pub(crate) time: Rc<ShardTime<B>>,
}

/// Tasks and metadata.
impl<B: IoBackend> ShardHandle<B> {
    /// The handle of a shard that is being opened.
    pub(super) fn new(
        backend: &B,
        (node, id): (NodeId, ShardId),
        limits: &Limits,
        topic_defaults: &TopicSettings,
        log: &Rc<ShardLog<B>>,
    ) -> Rc<ShardHandle<B>> {
        Rc::new(ShardHandle {
            owner: OnceCell::new(),
            backend: backend.clone(),
            node,
            id,
            limits: limits.clone(),
            topic_defaults: topic_defaults.clone(),
            log: log.clone(),
            events: Rc::new(EventSummaries::new(id)),
            time: Rc::new(ShardTime::new(backend.clone(), limits)),
        })
    }

    fn shard(&self) -> Rc<Shard<B>> {
        self.owner.get().and_then(Weak::upgrade).expect("a job's caller or its task holds the shard")
    }

    /// Starts a task of a job. It keeps the shard alive, so it must end once the shard is closing.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        let shard = self.shard();
        drop(self.backend.spawn(async move {
            task.await;
            drop(shard);
        }));
    }

    pub(crate) fn is_closing(&self) -> bool {
        self.shard().closing.get()
    }

    /// Whether the first metadata has been applied.
    pub(crate) fn has_view(&self) -> bool {
        self.shard().has_view.get()
    }

    pub(crate) fn view(&self) -> MetadataView {
        self.shard().view()
    }

    /// Has the active controller commit an idempotent command. Only shard 0 can.
    pub(crate) fn propose_metadata(&self, command: Command) {
        if let Ok(controller) = self.shard().require_controller() {
            let _ = controller.proposals().try_push(command);
        }
    }

    pub(crate) fn live(&self) -> Rc<NodeSettings> {
        self.shard().live()
    }

    pub(crate) fn partition_name(&self, raft_group: RaftGroupId) -> PartitionName {
        self.shard().partition_name(raft_group)
    }

    pub(crate) fn with_view<T>(&self, access: impl FnOnce(&MetadataView) -> T) -> T {
        self.shard().with_view(access)
    }
}

/// Partitions and their records.
impl<B: IoBackend> ShardHandle<B> {
    pub(crate) fn partitions(&self) -> Vec<Rc<Partition<B>>> {
        self.shard().partitions()
    }

    pub(crate) fn partition(&self, raft_group: RaftGroupId) -> Result<Rc<Partition<B>>> {
        self.shard().partition(raft_group)
    }

    /// The callbacks that the log needs for a checkpoint.
    pub(crate) fn log_events(&self) -> Rc<dyn LogEvents> {
        self.shard()
    }

    /// Starts the repair if a read has found corruption.
    pub(crate) async fn check_read<T>(&self, partition: &Rc<Partition<B>>, read: Result<T>) -> Result<T> {
        self.shard().check_read(partition, read).await
    }

    /// Whether the journal has capacity for an append of this size.
    pub(crate) fn admits(&self, bytes: usize) -> bool {
        self.shard().admits(bytes)
    }

    /// Deletes the segments below an offset that no backup holds.
    pub(crate) fn log_start_moved(&self, log: &Rc<RaftGroupLog<B>>, to: Offset) {
        self.shard().log_start_moved(log, to);
    }

    pub(crate) async fn read_stable(
        &self,
        partition: &Rc<Partition<B>>,
        from: Offset,
        isolation: Isolation,
        bytes_max: usize,
    ) -> Result<StableRead> {
        let shard = self.shard();
        shard
            .read_stable(
                partition,
                from,
                isolation,
                async || shard.read(partition, from, bytes_max, ReadFrom::Leader).await,
                ReadFrom::Leader,
            )
            .await
    }

    /// See [`CommittedRecords::first`].
    pub(crate) async fn first_committed(
        &self,
        partition: &Rc<Partition<B>>,
        from: Offset,
    ) -> Result<(Offset, Option<UnixMillis>)> {
        CommittedRecords::of(&self.shard(), partition).first(from).await
    }

    pub(crate) async fn offset_for_time(
        &self,
        partition: &Rc<Partition<B>>,
        time: i64,
    ) -> Result<OffsetAndTimestamp> {
        self.shard().offset_for_time(partition, time).await
    }
}

/// Appends.
impl<B: IoBackend> ShardHandle<B> {
    pub(crate) async fn wait_to_produce(&self, partition: &Partition<B>, bytes: usize) -> Result<()> {
        let shard = self.shard();
        shard.check_size(partition, bytes)?;
        shard.wait_to_produce(partition.raft_group(), bytes).await;
        Ok(())
    }

    pub(crate) async fn wait_for_progress(&self) {
        self.shard().progress.notified().await;
    }

    pub(crate) fn is_full_for(&self, raft_group: RaftGroupId) -> bool {
        self.shard().is_full_for(raft_group)
    }

    pub(crate) fn freeze_batch(&self, batch: BytesMut) -> Bytes {
        self.shard().freeze_batch(batch)
    }

    pub(crate) fn count_produced(&self, raft_group: RaftGroupId, batch: &[u8]) {
        self.shard().count_traffic(raft_group, Traffic::produced(batch));
    }

    pub(crate) fn note_proposed(&self, partition: &Partition<B>, bytes: usize) {
        self.shard().note_proposed(partition, bytes);
    }
}

/// Raft.
impl<B: IoBackend> ShardHandle<B> {
    /// Includes a replica's proposals in the next flush.
    pub(crate) fn mark_dirty(&self, replica: &dyn RaftReplica<B>) {
        self.shard().mark_dirty(replica);
    }

    pub(crate) fn leader_of(&self, raft_group: RaftGroupId) -> Option<NodeId> {
        self.shard().leader_of(raft_group)
    }

    pub(crate) fn is_drive_slow(&self) -> bool {
        self.shard().drive.is_slow()
    }

    pub(crate) fn flush(&self) {
        self.shard().flush();
    }

    pub(crate) fn wake(&self, replica: &dyn RaftReplica<B>) {
        self.shard().wake(replica);
    }

    pub(crate) fn with_replica<T>(
        &self,
        raft_group: RaftGroupId,
        access: impl FnOnce(&dyn RaftReplica<B>) -> T,
    ) -> Option<T> {
        self.shard().with_replica(raft_group, access)
    }

    pub(crate) fn take_readys(&self, replica: &dyn RaftReplica<B>, driver: &mut Driver) {
        self.shard().take_readys(replica, driver);
    }

    pub(crate) fn dispatch_ready(&self, replica: &dyn RaftReplica<B>, ready: Ready) {
        self.shard().dispatch_ready(replica, ready);
    }

    pub(crate) fn send(&self, replica: &dyn RaftReplica<B>, messages: Vec<Message>) {
        self.shard().send(replica, messages);
    }
}

/// Every dependency between two jobs.
impl<B: IoBackend> ShardHandle<B> {
    /// Lets the jobs that track only some partitions check whether they have missed this one.
    pub(crate) fn revisit(&self, partition: &Rc<Partition<B>>) {
        self.shard().jobs.shares.schedule_if_needed(partition);
        // A replica can get an order after its topic's policy has changed back.
        self.shard().jobs.cleaner.watch(partition);
        self.shard().jobs.mirrors.watch(partition);
    }

    pub(crate) fn expire_jobs(&self, partition: &Rc<Partition<B>>, to: Offset, cutoff: UnixMillis) {
        self.shard().jobs.shares.expire_jobs(partition, to, cutoff);
    }

    pub(crate) fn has_restored_records(&self, partition: &Partition<B>) -> bool {
        self.shard().jobs.retention.has_restored_records(partition)
    }

    pub(crate) fn is_backup_reading(&self, raft_group: RaftGroupId) -> bool {
        self.shard().jobs.backup_holds.is_backup_reading(raft_group)
    }

    pub(crate) fn has_backup_hold(&self, raft_group: RaftGroupId) -> bool {
        self.shard().jobs.backup_holds.has_hold(raft_group)
    }

    pub(crate) fn check_finished_jobs(&self, partition: &Rc<Partition<B>>) {
        self.shard().jobs.cleaner.check_now(partition);
    }

    pub(crate) fn is_disk_low(&self) -> bool {
        self.shard().jobs.backup_holds.is_disk_low()
    }

    /// Whether a read at this offset would wait for the object store.
    pub(crate) fn is_downloading(&self, partition: &Rc<Partition<B>>, from: Offset) -> Result<bool> {
        Ok(partition.remote().serves(from) && !self.tiering().reader.is_ready(partition, from)?)
    }

    pub(crate) fn tiering(&self) -> Rc<TieredStorage<B>> {
        self.shard().jobs.tiering.clone()
    }

    pub(crate) fn is_installing_snapshot(&self, raft_group: RaftGroupId) -> bool {
        self.shard().jobs.catch_up.is_writing(raft_group)
    }

    pub(crate) fn set_backup_reading(&self, raft_group: RaftGroupId, is_reading: bool) {
        self.shard().jobs.backup_holds.set_reading(raft_group, is_reading);
    }

    pub(crate) async fn pause_cleaner(&self, raft_group: RaftGroupId) -> CleanerPause<B> {
        self.shard().jobs.cleaner.pause(raft_group).await
    }

    pub(crate) fn snapshot_installed(&self, log: &Rc<RaftGroupLog<B>>) {
        let shard = self.shard();
        shard.jobs.backup_holds.forget(log.raft_group());
        shard.log_start_moved(log, log.log_start());
        if log.raft_group() == RaftGroupId::METADATA {
            shard.publish_metadata();
        }
    }
}
