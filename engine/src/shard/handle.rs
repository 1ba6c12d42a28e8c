//! The interface between a shard and its [background jobs](crate::jobs). A job reaches the shard, and other jobs, only
//! through it.

use super::Shard;
use super::event_summary::EventSummaries;
use crate::metadata::MetadataView;
use crate::partition::Partition;
use crate::raft_replica::RaftReplica;
use crate::retention::ShardTime;
use flumen_io::IoBackend;
use flumen_log::{LogEvents, ShardLog};
use flumen_model::node::limits::Limits;
use flumen_model::node::live::NodeSettings;
use flumen_model::node::topic::TopicSettings;
use flumen_model::{NodeId, RaftGroupId, Result, ShardId};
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

    pub(crate) fn live(&self) -> Rc<NodeSettings> {
        self.shard().live()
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
}

/// Raft.
impl<B: IoBackend> ShardHandle<B> {
    /// Includes a replica's proposals in the next flush.
    pub(crate) fn mark_dirty(&self, replica: &dyn RaftReplica<B>) {
        self.shard().mark_dirty(replica);
    }

    pub(crate) fn flush(&self) {
        self.shard().flush();
    }

    pub(crate) fn wake(&self, replica: &dyn RaftReplica<B>) {
        self.shard().wake(replica);
    }
}

/// Every dependency between two jobs.
impl<B: IoBackend> ShardHandle<B> {
    /// Lets the jobs that track only some partitions check whether they have missed this one.
    pub(crate) fn revisit(&self, partition: &Rc<Partition<B>>) {
        self.shard().schedule_share_maintenance(partition);
        // A replica can get an order after its topic's policy has changed back.
        self.shard().jobs.cleaner.watch(partition);
    }

    pub(crate) fn is_backup_reading(&self, raft_group: RaftGroupId) -> bool {
        self.shard().is_backup_reading(raft_group)
    }

    pub(crate) fn is_installing_snapshot(&self, raft_group: RaftGroupId) -> bool {
        self.shard().catch_up.is_writing(raft_group)
    }
}
