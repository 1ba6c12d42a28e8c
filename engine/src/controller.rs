//! The controller: changes to the cluster metadata (topics, features, producer ids, node liveness) and their
//! distribution to the shards.
//!
//! It exists on shard 0 of every node, and is active on the node that leads the metadata Raft group. The
//! metadata state machine makes the decisions, from committed commands. The controller publishes each new
//! view to the node's shards, and responds to a change once all of them have applied it.

mod features;
mod liveness;
mod topics;

use crate::groups::GroupCoordinator;
use crate::metadata::{Command, Init, Metadata, MetadataView, Outcome};
use crate::offsets::{self, Offsets};
use crate::oneshot::Receiver;
use crate::retention::RetentionCoordinator;
use crate::shard::Shard;
use crate::state_machine::{ReplicatedStateMachine, StateMachine};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::local::{LocalQueue, Notify};
use flumen_log::Pieces;
use flumen_log::superblock::Feature;
use flumen_model::node::limits::Limits;
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Code, Error, NodeId, ProducerId, Result, ShardId, TopicId, UnixMillis};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;
use uuid::Uuid;

/// The retry interval of a purge that failed, for example on a full disk.
const PURGE_RETRY_INTERVAL: Duration = Duration::from_secs(1);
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
    type Outcome = Result<Outcome>;

    fn apply(&mut self, index: u64, command: &[u8]) -> Result<Outcome> {
        Metadata::apply(self, index, command)
    }

    fn snapshot(&self) -> Bytes {
        Metadata::snapshot(self)
    }

    fn restored(snapshot: &[u8]) -> Result<Metadata> {
        Metadata::restore(snapshot)
    }
}

impl StateMachine for Offsets {
    type Outcome = Result<offsets::Outcome>;

    fn apply(&mut self, index: u64, command: &[u8]) -> Result<offsets::Outcome> {
        Offsets::apply(self, index, command)
    }

    fn snapshot(&self) -> Bytes {
        Offsets::snapshot(self)
    }

    fn restored(snapshot: &[u8]) -> Result<Offsets> {
        Offsets::restore(snapshot)
    }

    fn snapshot_in_pieces(&self) -> Option<Pieces> {
        Offsets::large(self)
    }
}

/// Receives the outcome of an offsets command.
pub(crate) type OffsetsOutcome = Receiver<Result<Result<offsets::Outcome>>>;

/// The controller's state on shard 0.
pub struct Controller<B: IoBackend> {
    /// The cluster metadata (Raft group 0).
    pub metadata: ReplicatedStateMachine<B, Metadata>,
    /// The committed offsets.
    pub offsets: ReplicatedStateMachine<B, Offsets>,
    /// Consumer groups.
    pub(crate) desk: GroupCoordinator,
    node: NodeId,
    /// Each shard's queue of metadata updates, by shard number.
    inboxes: RefCell<Vec<LocalQueue<MetadataUpdate>>>,
    applied_versions: RefCell<Vec<u64>>,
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
        metadata: ReplicatedStateMachine<B, Metadata>,
        positions: ReplicatedStateMachine<B, Offsets>,
        node: NodeId,
        limits: &Limits,
    ) -> Controller<B> {
        Controller {
            node,
            metadata,
            offsets: positions,
            desk: GroupCoordinator::new(limits),
            inboxes: RefCell::default(),
            applied_versions: RefCell::default(),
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

    /// Fails all pending requests when the node shuts down.
    pub(crate) fn close(&self) {
        self.desk.close(&closing());
        self.proposals.close();
    }

    /// Whether the metadata may be published. To the shards, a view older than the one before the last
    /// restart would look as if partitions had been deleted.
    fn is_publishable(&self) -> bool {
        self.metadata.has_caught_up() && self.metadata.with(|metadata| metadata.view().identity().is_some())
    }

    /// Sends the latest metadata to every shard. This is cheap: a view is one pointer.
    pub fn publish(&self) {
        if !self.is_publishable() {
            return;
        }
        self.desk.wake();
        let view = self.metadata.with(Metadata::view);
        for (shard, inbox) in self.inboxes.borrow().iter().enumerate() {
            let unpurged = view.unpurged_of(self.node, ShardId(shard as u16));
            let mut purge: Vec<TopicId> = unpurged.map(|(topic, _)| topic).collect();
            purge.dedup();
            // A closed queue means that the node is shutting down.
            let _ = inbox.try_push(MetadataUpdate { view: view.clone(), purge });
        }
    }

    async fn wait_until_applied(&self, version: u64, closing: &Cell<bool>) -> Result<()> {
        while self.applied_versions.borrow().iter().any(|&applied_versions| applied_versions < version) {
            if closing.get() {
                return Err(Error::new(Code::Closed, "the node is shutting down"));
            }
            if let Some(rejection) = &*self.rejection.borrow() {
                return Err(rejection.clone());
            }
            self.changed.notified().await;
        }
        Ok(())
    }
}

impl<B: IoBackend> Shard<B> {
    /// The controller.
    ///
    /// # Errors
    /// [`Code::WrongShard`] on any shard but 0.
    pub fn require_controller(&self) -> Result<&Controller<B>> {
        self.controller().ok_or_else(|| {
            Error::new(
                Code::WrongShard,
                "only shard 0 serves topics, settings and committed offsets; connect to shard 0",
            )
        })
    }

    /// Commits a metadata command.
    ///
    /// # Errors
    /// The state machine rejects the command, this node is not the active controller, or it is shutting down.
    pub async fn commit(&self, command: &Command) -> Result<Outcome> {
        let controller = self.require_controller()?;
        // Only the leader's metadata is known to be current.
        controller.metadata.check_serving()?;
        // Most invalid commands can be rejected before anything is written.
        controller.metadata.with(|metadata| metadata.validate(command))?;
        let receiver = controller.metadata.propose(command.encode())?;
        self.mark_dirty(&controller.metadata);
        self.flush();
        receiver.receive().await.ok_or_else(closing)??
    }

    /// A metadata version that includes everything committed anywhere before this call.
    ///
    /// # Errors
    /// As [`Shard::commit`].
    pub async fn latest_metadata_version(&self) -> Result<u64> {
        // A no-op, which a deposed controller cannot commit.
        self.commit(&Command::FinalizeFeatures { features: 0 }).await?;
        Ok(self.require_controller()?.view().version())
    }

    /// Commits an offsets command.
    ///
    /// # Errors
    /// The state machine rejects the command, this node is not the coordinator, or it is shutting down.
    pub async fn commit_offsets_command(&self, command: &offsets::Command) -> Result<offsets::Outcome> {
        self.propose_offsets_command(command)?.receive().await.ok_or_else(closing)??
    }

    /// Proposes an offsets command, ordered after all earlier proposals. The receiver yields its outcome.
    pub(crate) fn propose_offsets_command(&self, command: &offsets::Command) -> Result<OffsetsOutcome> {
        let controller = self.require_controller()?;
        let receiver = controller.offsets.propose(command.encode())?;
        self.mark_dirty(&controller.offsets);
        self.flush();
        Ok(receiver)
    }

    /// Commits a metadata change and waits until every shard of this node has applied it.
    async fn commit_and_wait(&self, command: &Command) -> Result<Outcome> {
        if command.settings().is_some_and(TopicSettings::has_texts) {
            self.log.enable_feature(Feature::SettingsAsText).await?;
        }
        if matches!(command, Command::AlterTopic(alter) if alter.wants_large_batches()) {
            self.log.enable_feature(Feature::LargeBatches).await?;
        }
        if command.settings().is_some_and(TopicSettings::names_delay) {
            self.enable_feature(Feature::Delays).await?;
        }
        if command.settings().is_some_and(TopicSettings::is_of_queues) {
            self.enable_feature(Feature::Queues).await?;
        }
        if command.settings().is_some_and(TopicSettings::names_compression_validation) {
            self.enable_feature(Feature::CompressionValidation).await?;
        }
        let outcome = self.commit(command).await?;
        let controller = self.require_controller()?;
        let version = controller.metadata.with(|metadata| metadata.view().version());
        controller.wait_until_applied(version, &self.closing).await?;
        Ok(outcome)
    }

    /// Starts a standalone node: initializes the metadata of a new directory and publishes it to the shards.
    /// The node is ready when this returns. Corrupt committed offsets do not keep topics from being served;
    /// only requests for offsets fail.
    ///
    /// # Errors
    /// The metadata is corrupt, or belongs to another node or shard count.
    pub async fn start_standalone(self: &Rc<Self>, node: Uuid, directory: Uuid, shards: u16) -> Result<()> {
        let now = UnixMillis(self.backend.wall_ms());
        let controller = self.require_controller()?;
        if controller.offsets.is_corrupt() {
            tracing::error!(
                "committed offsets are corrupt, so consumer group requests will fail; run `flumen check`"
            );
        }
        if controller.metadata.is_corrupt() {
            let message = "the node's metadata is corrupt; run `flumen check`, then restore the directory from a \
                 backup (docs/operate.md)";
            return Err(Error::new(Code::Corrupt, message));
        }
        let is_ready = || {
            let positions = &controller.offsets;
            controller.metadata.is_serving() && (positions.is_serving() || positions.is_corrupt())
        };
        while !is_ready() {
            if self.closing.get() {
                return Err(closing());
            }
            self.progress.notified().await;
        }
        self.commit_and_wait(&Command::Init(Init::fresh(node, directory, shards, 0, now))).await?;
        self.start_coordinator();
        Ok(())
    }

    /// Starts a cluster member: waits until the metadata is initialized, on whichever node, and until this
    /// node has caught up with what it had applied before its last restart.
    ///
    /// # Errors
    /// The node's metadata is corrupt, or the node shuts down.
    pub async fn start_in_cluster(self: &Rc<Self>) -> Result<()> {
        let controller = self.require_controller()?;
        if controller.metadata.is_corrupt() {
            let message = "this node's copy of the metadata is corrupt; run `flumen check`, move the directory \
                 away and restart the node with an empty one; it recovers everything from the other \
                 nodes except single-replica partitions";
            return Err(Error::new(Code::Corrupt, message));
        }
        while !(controller.is_publishable() && controller.view().is_cluster()) {
            if self.closing.get() {
                return Err(closing());
            }
            self.progress.notified().await;
        }
        controller.publish();
        // Until then, a shard would tell clients that no topics exist.
        let version = controller.metadata.with(|metadata| metadata.view().version());
        controller.wait_until_applied(version, &self.closing).await?;
        self.start_coordinator();
        let this = self.clone();
        drop(self.backend.spawn(async move { this.monitor_nodes().await }));
        Ok(())
    }

    /// Handles a shard's report.
    pub fn handle_report(self: &Rc<Self>, report: ShardReport) {
        let Some(controller) = self.controller() else { return };
        match report {
            ShardReport::Applied { shard, version } => {
                let mut applied_versions = controller.applied_versions.borrow_mut();
                let known = &mut applied_versions[usize::from(shard.0)];
                *known = version.max(*known);
                drop(applied_versions);
                controller.changed.notify_all();
            }
            ShardReport::Rejected(error) => {
                *controller.rejection.borrow_mut() = Some(error);
                controller.changed.notify_all();
            }
            ShardReport::Proposal(command) => drop(controller.proposals.try_push(*command)),
            ShardReport::Purged { shard, topic } => {
                // If the node stops first, the tombstone remains and the shard purges again after the
                // restart.
                let _ = controller.proposals.try_push(Command::PurgeDone { topic, node: self.node, shard });
            }
            ShardReport::Rebuilt { shard } => {
                let is_last = {
                    let mut rebuilt_shards = controller.rebuilt_shards.borrow_mut();
                    rebuilt_shards.insert(shard) && rebuilt_shards.len() == controller.inboxes.borrow().len()
                };
                let view = controller.metadata.with(Metadata::view);
                if let Some(node) = view.node(self.node).filter(|_| is_last) {
                    let (node, directory) = (node.id, node.directory);
                    let _ = controller.proposals.try_push(Command::NodeRebuilt { node, directory });
                }
            }
        }
    }

    /// Applies metadata updates to this shard until the queue closes.
    pub async fn run_metadata_follower(
        self: Rc<Self>,
        inbox: LocalQueue<MetadataUpdate>,
        report: impl Fn(ShardReport) + Clone + 'static,
    ) {
        let shard = self.id();
        *self.metadata_inbox.borrow_mut() = Some(inbox.clone());
        let mut cleaned = false;
        while let Some(mut update) = inbox.pop().await {
            while let Some(newer) = inbox.try_pop() {
                update = newer;
            }
            let version = update.view.version();
            if let Err(error) = self.apply_metadata(update.view).await {
                tracing::warn!(%error, version, "failed to apply a metadata update");
                if error.code == Code::Corrupt {
                    report(ShardReport::Rejected(error));
                }
                continue;
            }
            report(ShardReport::Applied { shard, version });
            self.take_discarded()
                .into_iter()
                .for_each(|discarded| report(ShardReport::Proposal(Box::new(discarded))));
            if !std::mem::replace(&mut cleaned, true) {
                let this = self.clone();
                drop(self.backend.spawn(async move { this.clean_up().await }));
                let send_report = report.clone();
                let propose = move |command| send_report(ShardReport::Proposal(Box::new(command)));
                drop(self.backend.spawn(self.clone().replace_corrupt_replicas(propose)));
                let (this, report) = (self.clone(), report.clone());
                let notify = move || report(ShardReport::Rebuilt { shard });
                drop(self.backend.spawn(async move { this.report_when_rebuilt(notify).await }));
            }
            for topic in update.purge {
                self.purge_in_background(topic, report.clone());
            }
        }
    }

    /// Purges a topic and retries until that succeeds, because nothing else would retry it. Every update
    /// lists all unpurged topics, so a purge that is already running is skipped.
    fn purge_in_background(self: &Rc<Self>, topic: TopicId, report: impl Fn(ShardReport) + 'static) {
        if !self.purging.borrow_mut().insert(topic) {
            return;
        }
        let this = self.clone();
        drop(self.backend.spawn(async move {
            while let Err(error) = this.purge(topic).await {
                tracing::error!(%topic, %error, "failed to purge the files of a deleted topic; retrying");
                this.backend.sleep(PURGE_RETRY_INTERVAL).await;
                if this.closing.get() {
                    return;
                }
            }
            report(ShardReport::Purged { shard: this.id(), topic });
        }));
    }

    /// Allocates a producer id that was never used before.
    ///
    /// # Errors
    /// As [`Shard::commit`].
    pub async fn allocate_producer_id(&self) -> Result<ProducerId> {
        let controller = self.require_controller()?;
        loop {
            let (next, end) = controller.producer_ids.get();
            if next < end {
                controller.producer_ids.set((next + 1, end));
                return Ok(ProducerId(next));
            }
            let outcome = self.commit(&Command::AllocateProducers { count: PRODUCER_ID_BLOCK }).await?;
            let Outcome::Producers { first, count } = outcome else {
                unreachable!("an allocation returns a block")
            };
            let (next, end) = controller.producer_ids.get();
            if next >= end {
                controller.producer_ids.set((first.0, first.0 + i64::from(count)));
            }
        }
    }
}

fn closing() -> Error {
    Error::new(Code::Closed, "the node is shutting down")
}
