//! The controller: changes to the cluster metadata (topics, the release level, producer ids, node liveness, security)
//! and their distribution to the shards.
//!
//! It exists on shard 0 of every node, and is active on the node that leads the metadata Raft group. The
//! metadata state machine makes the decisions, from committed commands. The controller publishes each new
//! view to the node's shards, and responds to a change once all of them have applied it.

mod features;
mod liveness;
mod security;
mod shards;
mod topics;

pub(crate) use features::check_known;

use crate::metadata::{Command, Metadata, MetadataView, Outcome};
use crate::retention::RetentionCoordinator;
use crate::shard::{Shard, shutting_down};
use crate::state_machine::{ReplicatedStateMachine, StateMachine, reject_unsupported};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::local::{LocalQueue, Notify};
use flumen_model::{Error, NodeId, ProducerId, Result, ShardId, TopicId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::{Rc, Weak};

/// Producer ids are allocated in blocks of this size, so that most need no commit.
const PRODUCER_ID_BLOCK: u32 = 1000;

/// The message that a shard receives when the metadata changes.
#[derive(Clone, Debug)]
pub struct MetadataUpdate {
    /// The new metadata.
    pub view: MetadataView,
    /// Deleted topics whose files this shard has not purged yet.
    pub purge: Vec<TopicId>,
}

/// A shard's message to the controller of its node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardReport {
    /// The shard has applied a view: new partitions have leaders and deleted ones are closed.
    Applied {
        /// The shard.
        shard: ShardId,
        /// The view's version.
        version: u64,
    },
    /// The shard rejects the metadata, because it contradicts the stored partitions.
    Rejected(Error),
    /// The shard has re-replicated everything that the node lost with its disk.
    Rebuilt {
        /// The shard.
        shard: ShardId,
    },
    /// The shard asks for a command to be committed.
    Proposal(Box<Command>),
    /// The shard has deleted the files of a deleted topic.
    Purged {
        /// The shard.
        shard: ShardId,
        /// The topic.
        topic: TopicId,
    },
}

impl StateMachine for Metadata {
    const CONTENTS: &str = "metadata";
    const LEADER: &str = "controller";

    type Outcome = Result<Outcome>;

    fn apply(&mut self, index: u64, command: &[u8]) -> Result<Result<Outcome>> {
        reject_unsupported(Metadata::apply(self, index, command))
    }

    fn snapshot(&self) -> Bytes {
        Metadata::snapshot(self)
    }

    fn restored(snapshot: &[u8]) -> Result<Metadata> {
        Metadata::restore(snapshot)
    }
}

/// The controller of one node. Get it from [`Shard::controller`].
pub struct Controller<B: IoBackend> {
    /// Shard 0, which owns the controller and runs its Raft group.
    shard: Weak<Shard<B>>,
    /// The cluster metadata (Raft group 0).
    pub metadata: ReplicatedStateMachine<B, Metadata>,
    node: NodeId,
    /// Each shard's queue of metadata updates, by shard number.
    inboxes: RefCell<Vec<LocalQueue<MetadataUpdate>>>,
    applied_versions: RefCell<Vec<u64>>,
    /// The view that was last sent to the shards.
    published: RefCell<MetadataView>,
    /// The shards that have re-replicated everything that the node lost with its disk.
    rebuilt_shards: RefCell<BTreeSet<ShardId>>,
    /// The error with which a shard rejected the metadata.
    rejection: RefCell<Option<Error>>,
    changed: Notify,
    /// Commands that originate on this node and must reach the active controller.
    proposals: LocalQueue<Command>,
    /// The block of producer ids that this node may hand out: next and end. It stays exclusive across leader
    /// changes.
    producer_ids: Cell<(i64, i64)>,
    peer_features: features::PeerFeatures,
    retention: RefCell<Option<RetentionCoordinator>>,
    /// Notified when another node announces new defaults.
    pub defaults_changed: Notify,
}

impl<B: IoBackend> Controller<B> {
    pub(crate) fn new(
        shard: Weak<Shard<B>>,
        metadata: ReplicatedStateMachine<B, Metadata>,
        node: NodeId,
    ) -> Controller<B> {
        Controller {
            shard,
            metadata,
            node,
            inboxes: RefCell::default(),
            applied_versions: RefCell::default(),
            published: RefCell::default(),
            rebuilt_shards: RefCell::default(),
            rejection: RefCell::default(),
            changed: Notify::new(),
            proposals: LocalQueue::unbounded(),
            producer_ids: Cell::new((0, 0)),
            peer_features: features::PeerFeatures::default(),
            retention: RefCell::default(),
            defaults_changed: Notify::new(),
        }
    }

    fn shard(&self) -> Rc<Shard<B>> {
        self.shard.upgrade().expect("the shard owns its controller")
    }

    /// Connects the shards' queues, by shard number. The caller forwards the updates to other cores.
    pub fn connect(&self, inboxes: Vec<LocalQueue<MetadataUpdate>>) {
        *self.applied_versions.borrow_mut() = vec![0; inboxes.len()];
        *self.inboxes.borrow_mut() = inboxes;
    }

    /// Commands that originate on this node. The caller forwards each to the active controller and retries
    /// until it is committed; all are idempotent.
    pub fn proposals(&self) -> &LocalQueue<Command> {
        &self.proposals
    }

    /// The metadata that this node has applied.
    pub fn view(&self) -> MetadataView {
        self.metadata.with(Metadata::view)
    }

    /// Installs the node's retention coordinator, once its stored state is loaded.
    pub fn set_retention_coordinator(&self, coordinator: RetentionCoordinator) {
        *self.retention.borrow_mut() = Some(coordinator);
    }

    /// Accesses the retention coordinator; `None` while the node is starting.
    pub fn with_retention_coordinator<T>(
        &self,
        access: impl FnOnce(&mut RetentionCoordinator) -> T,
    ) -> Option<T> {
        self.retention.borrow_mut().as_mut().map(access)
    }

    /// Closes the proposal queue when the node shuts down.
    pub(crate) fn close(&self) {
        self.proposals.close();
    }

    /// Whether the metadata may be published. To the shards, a view older than the one before the last
    /// restart would look as if partitions had been deleted.
    pub(crate) fn is_publishable(&self) -> bool {
        self.metadata.has_caught_up() && self.view().identity().is_some()
    }

    /// Sends the latest metadata to every shard. This is cheap: a view is one pointer.
    pub(crate) fn publish(&self) {
        let view = self.view();
        self.log_liveness_changes(&view);
        for (shard, inbox) in self.inboxes.borrow().iter().enumerate() {
            let unpurged = view.unpurged_of(self.node, ShardId(shard as u16));
            let mut purge: Vec<TopicId> = unpurged.map(|(topic, _)| topic).collect();
            purge.dedup();
            // A closed queue means that the node is shutting down.
            let _ = inbox.try_push(MetadataUpdate { view: view.clone(), purge });
        }
    }

    /// Waits until every shard of this node has applied the metadata that the controller has now.
    ///
    /// # Errors
    /// A shard rejects the metadata, or the node is shutting down.
    pub async fn wait_until_applied(&self) -> Result<()> {
        let version = self.view().version();
        while self.applied_versions.borrow().iter().any(|&applied| applied < version) {
            if self.shard().closing.get() {
                return Err(shutting_down());
            }
            if let Some(rejection) = &*self.rejection.borrow() {
                return Err(rejection.clone());
            }
            self.changed.notified().await;
        }
        Ok(())
    }

    /// Commits a metadata command.
    ///
    /// # Errors
    /// The state machine rejects the command, this node is not the active controller, or it is shutting down.
    pub async fn commit(&self, command: &Command) -> Result<Outcome> {
        // Only the leader's metadata is known to be current.
        self.metadata.check_serving()?;
        // Any command may need a feature of the oldest level, so those come first in the log.
        if let Some(upgrade) = self.pending_upgrade() {
            self.propose(&upgrade).await?;
        }
        // Most invalid commands can be rejected before anything is written.
        self.metadata.with(|metadata| metadata.validate(command))?;
        self.propose(command).await
    }

    async fn propose(&self, command: &Command) -> Result<Outcome> {
        let receiver = self.metadata.propose(command.encode())?;
        self.shard().mark_dirty(&self.metadata);
        self.shard().flush();
        receiver.receive().await.ok_or_else(shutting_down)??
    }

    /// A metadata version that includes everything committed anywhere before this call.
    ///
    /// # Errors
    /// As [`Controller::commit`].
    pub async fn latest_metadata_version(&self) -> Result<u64> {
        // A no-op, which a deposed controller cannot commit.
        self.commit(&Command::FinalizeFeatures { features: 0 }).await?;
        Ok(self.view().version())
    }

    /// Commits a change, and waits until every shard of this node has applied it.
    ///
    /// # Errors
    /// As [`Controller::commit`] and [`Controller::wait_until_applied`].
    pub async fn commit_and_wait(&self, command: &Command) -> Result<Outcome> {
        let outcome = self.commit(command).await?;
        self.wait_until_applied().await?;
        Ok(outcome)
    }

    /// Handles a shard's report.
    pub fn handle_report(&self, report: ShardReport) {
        match report {
            ShardReport::Applied { shard, version } => {
                let mut applied_versions = self.applied_versions.borrow_mut();
                let known = &mut applied_versions[usize::from(shard.0)];
                *known = version.max(*known);
                drop(applied_versions);
                self.changed.notify_all();
            }
            ShardReport::Rejected(error) => {
                *self.rejection.borrow_mut() = Some(error);
                self.changed.notify_all();
            }
            ShardReport::Proposal(command) => drop(self.proposals.try_push(*command)),
            ShardReport::Purged { shard, topic } => {
                // If the node stops first, the tombstone remains and the shard purges again after the
                // restart.
                let _ = self.proposals.try_push(Command::PurgeDone { topic, node: self.node, shard });
            }
            ShardReport::Rebuilt { shard } => {
                let is_last = {
                    let mut rebuilt_shards = self.rebuilt_shards.borrow_mut();
                    rebuilt_shards.insert(shard) && rebuilt_shards.len() == self.inboxes.borrow().len()
                };
                let view = self.view();
                if let Some(node) = view.node(self.node).filter(|_| is_last) {
                    let (node, directory) = (node.id, node.directory);
                    let _ = self.proposals.try_push(Command::NodeRebuilt { node, directory });
                }
            }
        }
    }

    /// Allocates a producer id that was never used before.
    ///
    /// # Errors
    /// As [`Controller::commit`].
    pub async fn allocate_producer_id(&self) -> Result<ProducerId> {
        loop {
            let (next, end) = self.producer_ids.get();
            if next < end {
                self.producer_ids.set((next + 1, end));
                return Ok(ProducerId(next));
            }
            let outcome = self.commit(&Command::AllocateProducers { count: PRODUCER_ID_BLOCK }).await?;
            let Outcome::Producers { first, count } = outcome else {
                unreachable!("an allocation returns a block")
            };
            let (next, end) = self.producer_ids.get();
            if next >= end {
                self.producer_ids.set((first.0, first.0 + i64::from(count)));
            }
        }
    }
}
