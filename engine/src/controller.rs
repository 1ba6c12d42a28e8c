//! Shard 0's control groups and what they offer: topics made and changed, producer ids, positions. It decides
//! nothing itself: the machines of metadata and positions do, from committed commands. What it adds is the word to
//! the other shards: a change is answered when every shard has followed it.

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

/// A purge that failed (no space, say) is tried again after this long.
const PURGE_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Producer ids are taken from group 0 in blocks of this many, so that most are given without a commit.
const PRODUCER_ID_BLOCK: u32 = 1000;

/// What a shard is told when the metadata change.
#[derive(Clone, Debug)]
pub struct MetadataUpdate {
    /// The metadata.
    pub view: MetadataView,
    /// Deleted topics whose groups are not purged from this shard yet.
    pub purge: Vec<TopicId>,
}

/// What a shard says back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardReport {
    /// It follows a view: new groups are led, gone ones closed.
    Applied {
        /// The shard.
        shard: ShardId,
        /// The view's version.
        version: u64,
    },
    /// It does not follow, because the metadata cannot be right.
    Rejected(Error),
    /// It has everything that its node lost with its disk.
    Rebuilt {
        /// The shard.
        shard: ShardId,
    },
    /// It wants something committed.
    Proposal(Box<Command>),
    /// A deleted topic's files are gone from it.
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

/// Brings what became of a positions command.
pub(crate) type OffsetsOutcome = Receiver<Result<Result<offsets::Outcome>>>;

/// The control groups, and what shard 0 knows of its followers.
pub struct Controller<B: IoBackend> {
    /// Group 0.
    pub metadata: ReplicatedStateMachine<B, Metadata>,
    /// Subscriptions' positions.
    pub offsets: ReplicatedStateMachine<B, Offsets>,
    /// Consumer groups.
    pub(crate) desk: GroupCoordinator,
    node: NodeId,
    /// Where each shard, by number, takes its news from.
    inboxes: RefCell<Vec<LocalQueue<MetadataUpdate>>>,
    applied_versions: RefCell<Vec<u64>>,
    /// The shards that have everything again which the node lost with its disk.
    rebuilt_shards: RefCell<BTreeSet<ShardId>>,
    /// Why a shard follows no more.
    rejection: RefCell<Option<Error>>,
    changed: Notify,
    /// What this node wants committed by itself, wherever the controller is.
    proposals: LocalQueue<Command>,
    /// The producer ids that are ours to give: next and end. Nobody else gets them, whoever leads.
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

    /// Connects the shards, by number. Queues of other cores are emptied by whoever carries news there.
    pub fn connect(&self, inboxes: Vec<LocalQueue<MetadataUpdate>>) {
        *self.applied_versions.borrow_mut() = vec![0; inboxes.len()];
        *self.inboxes.borrow_mut() = inboxes;
    }

    /// What this node wants committed by itself. Whoever has a way to the controller takes it there, until it is done: all of it
    /// may be repeated.
    pub fn proposals(&self) -> &LocalQueue<Command> {
        &self.proposals
    }

    /// The metadata as far as they are applied here.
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

    /// Ends all waits, with the node.
    pub(crate) fn close(&self) {
        self.desk.close(&closing());
        self.proposals.close();
    }

    /// Whether there is something to tell the shards. Metadata that are older than what they had before the last start would look
    /// as if groups were gone.
    fn is_publishable(&self) -> bool {
        self.metadata.has_caught_up() && self.metadata.with(|metadata| metadata.view().identity().is_some())
    }

    /// Tells every shard the newest metadata. Cheap: a view is one pointer.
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
            // A closed inbox is a node that ends: nobody is left to tell.
            let _ = inbox.try_push(MetadataUpdate { view: view.clone(), purge });
        }
    }

    async fn wait_until_applied(&self, version: u64, closing: &Cell<bool>) -> Result<()> {
        while self.applied_versions.borrow().iter().any(|&applied_versions| applied_versions < version) {
            if closing.get() {
                return Err(Error::new(Code::Closed, "the node is closing"));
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
    /// The control groups.
    ///
    /// # Errors
    /// [`Code::WrongShard`] on every other shard.
    pub fn require_controller(&self) -> Result<&Controller<B>> {
        self.controller().ok_or_else(|| {
            Error::new(
                Code::WrongShard,
                "topics, settings and positions are answered by shard 0: connect with shard 0 wanted",
            )
        })
    }

    /// Commits a metadata command.
    ///
    /// # Errors
    /// What the machine refuses with, or that the node is not ready or closing.
    pub async fn commit(&self, command: &Command) -> Result<Outcome> {
        let controller = self.require_controller()?;
        // Only its leader knows what is there now.
        controller.metadata.check_serving()?;
        // Most refusals are known before anything is written.
        controller.metadata.with(|metadata| metadata.validate(command))?;
        let receiver = controller.metadata.propose(command.encode())?;
        self.mark_dirty(&controller.metadata);
        self.flush();
        receiver.receive().await.ok_or_else(closing)??
    }

    /// The version of the metadata, no older than anything that was committed anywhere when this was called.
    ///
    /// # Errors
    /// As [`Shard::command`].
    pub async fn latest_metadata_version(&self) -> Result<u64> {
        // It changes nothing, and a controller that was deposed cannot commit it.
        self.commit(&Command::FinalizeFeatures { features: 0 }).await?;
        Ok(self.require_controller()?.view().version())
    }

    /// Commits a positions command.
    ///
    /// # Errors
    /// What the machine refuses with, or that the node is not ready or closing.
    pub async fn commit_offsets_command(&self, command: &offsets::Command) -> Result<offsets::Outcome> {
        self.propose_offsets_command(command)?.receive().await.ok_or_else(closing)??
    }

    /// Puts a positions command into the log behind all that were proposed before; its outcome comes later.
    pub(crate) fn propose_offsets_command(&self, command: &offsets::Command) -> Result<OffsetsOutcome> {
        let controller = self.require_controller()?;
        let receiver = controller.offsets.propose(command.encode())?;
        self.mark_dirty(&controller.offsets);
        self.flush();
        Ok(receiver)
    }

    /// Commits a metadata change and waits until every shard follows it.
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

    /// Brings the metadata into the world when the directory is new, and tells every shard about them. The node is
    /// ready when this returns. Damaged positions keep no topic from being served: they are refused where they are
    /// asked for.
    ///
    /// # Errors
    /// A directory whose metadata belong to another node or number of shards, or are damaged.
    pub async fn start_standalone(self: &Rc<Self>, node: Uuid, directory: Uuid, shards: u16) -> Result<()> {
        let now = UnixMillis(self.backend.wall_ms());
        let controller = self.require_controller()?;
        if controller.offsets.is_corrupt() {
            tracing::error!("the positions of subscriptions are damaged and refused: see `flumen check`");
        }
        if controller.metadata.is_corrupt() {
            let message = "the node's own metadata are damaged: see `flumen check`, then restore the directory from a copy (docs/operate.md)";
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

    /// As [`Shard::start_control`], on a node of a cluster: waits until the metadata are born, wherever that happens, and until
    /// it knows again all that it knew before its last start.
    ///
    /// # Errors
    /// Its metadata are damaged, or the node ends meanwhile.
    pub async fn start_in_cluster(self: &Rc<Self>) -> Result<()> {
        let controller = self.require_controller()?;
        if controller.metadata.is_corrupt() {
            let message = "this node's copy of the metadata is damaged: see `flumen check`, move the directory away and start the \
                           node again with an empty one; it gets everything from the others but what had one replica alone";
            return Err(Error::new(Code::Corrupt, message));
        }
        while !(controller.is_publishable() && controller.view().is_cluster()) {
            if self.closing.get() {
                return Err(closing());
            }
            self.progress.notified().await;
        }
        controller.publish();
        // Whoever asked a shard before would hear that there are no topics.
        let version = controller.metadata.with(|metadata| metadata.view().version());
        controller.wait_until_applied(version, &self.closing).await?;
        self.start_coordinator();
        let this = self.clone();
        drop(self.backend.spawn(async move { this.monitor_nodes().await }));
        Ok(())
    }

    /// Takes in what a shard says.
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
                // If the node ends before, the tombstone stays: the shard is asked again after the next start.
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

    /// Follows the metadata as they come, until the inbox closes.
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
                tracing::warn!(%error, version, "the shard does not follow the metadata");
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

    /// Purges a topic, again and again until it is done: nobody else would come back to it. Asked for every topic
    /// that is not purged with every news, so one that is under way is left alone.
    fn purge_in_background(self: &Rc<Self>, topic: TopicId, report: impl Fn(ShardReport) + 'static) {
        if !self.purging.borrow_mut().insert(topic) {
            return;
        }
        let this = self.clone();
        drop(self.backend.spawn(async move {
            while let Err(error) = this.purge(topic).await {
                tracing::error!(%topic, %error, "a deleted topic's files cannot be purged yet");
                this.backend.sleep(PURGE_RETRY_INTERVAL).await;
                if this.closing.get() {
                    return;
                }
            }
            report(ShardReport::Purged { shard: this.id(), topic });
        }));
    }

    /// A producer id that was never given before.
    ///
    /// # Errors
    /// As [`Shard::command`].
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
                unreachable!("an allocation is answered with a block")
            };
            let (next, end) = controller.producer_ids.get();
            if next >= end {
                controller.producer_ids.set((first.0, first.0 + i64::from(count)));
            }
        }
    }
}

fn closing() -> Error {
    Error::new(Code::Closed, "the node is closing")
}
