//! Shard 0's control groups and what they offer: topics made and changed, producer ids, positions. It decides
//! nothing itself: the machines of metadata and positions do, from committed commands. What it adds is the word to
//! the other shards: a change is answered when every shard has followed it.

mod features;
mod liveness;
mod topics;

use crate::groups::GroupCoordinator;
use crate::metadata::{Command, Init, Metadata, MetadataView, Outcome};
use crate::offsets::{self, Offsets};
use crate::oneshot::Taker;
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
const PURGE_AGAIN: Duration = Duration::from_secs(1);
/// Producer ids are taken from group 0 in blocks of this many, so that most are given without a commit.
const PRODUCER_BLOCK: u32 = 1000;

/// What a shard is told when the metadata change.
#[derive(Clone, Debug)]
pub struct Follow {
    /// The metadata.
    pub view: MetadataView,
    /// Deleted topics whose groups are not purged from this shard yet.
    pub purge: Vec<TopicId>,
}

/// What a shard says back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// It follows a view: new groups are led, gone ones closed.
    Followed {
        /// The shard.
        shard: ShardId,
        /// The view's version.
        version: u64,
    },
    /// It does not follow, because the metadata cannot be right.
    Refused(Error),
    /// It has everything that its node lost with its disk.
    Refilled {
        /// The shard.
        shard: ShardId,
    },
    /// It wants something committed.
    Wishes(Box<Command>),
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

    fn large(&self) -> Option<Pieces> {
        Offsets::large(self)
    }
}

/// Brings what became of a positions command.
pub(crate) type OffsetsOutcome = Taker<Result<Result<offsets::Outcome>>>;

/// The control groups, and what shard 0 knows of its followers.
pub struct Control<B: IoBackend> {
    /// Group 0.
    pub metadata: ReplicatedStateMachine<B, Metadata>,
    /// Subscriptions' positions.
    pub offsets: ReplicatedStateMachine<B, Offsets>,
    /// Consumer groups.
    pub(crate) desk: GroupCoordinator,
    node: NodeId,
    /// Where each shard, by number, takes its news from.
    inboxes: RefCell<Vec<LocalQueue<Follow>>>,
    followed: RefCell<Vec<u64>>,
    /// The shards that have everything again which the node lost with its disk.
    refilled: RefCell<BTreeSet<ShardId>>,
    /// Why a shard follows no more.
    refused: RefCell<Option<Error>>,
    changed: Notify,
    /// What this node wants committed by itself, wherever the controller is.
    wishes: LocalQueue<Command>,
    /// The producer ids that are ours to give: next and end. Nobody else gets them, whoever leads.
    producers: Cell<(i64, i64)>,
    readers: features::Readers,
    retention: RefCell<Option<RetentionCoordinator>>,
    /// Notified when another node announces new defaults.
    pub defaults_changed: Notify,
}

impl<B: IoBackend> Control<B> {
    pub(crate) fn new(
        metadata: ReplicatedStateMachine<B, Metadata>,
        positions: ReplicatedStateMachine<B, Offsets>,
        node: NodeId,
        limits: &Limits,
    ) -> Control<B> {
        Control {
            node,
            metadata,
            offsets: positions,
            desk: GroupCoordinator::new(limits),
            inboxes: RefCell::default(),
            followed: RefCell::default(),
            refilled: RefCell::default(),
            refused: RefCell::default(),
            changed: Notify::new(),
            wishes: LocalQueue::unbounded(),
            producers: Cell::new((0, 0)),
            readers: features::Readers::default(),
            retention: RefCell::default(),
            defaults_changed: Notify::new(),
        }
    }

    /// Connects the shards, by number. Queues of other cores are emptied by whoever carries news there.
    pub fn connect(&self, inboxes: Vec<LocalQueue<Follow>>) {
        *self.followed.borrow_mut() = vec![0; inboxes.len()];
        *self.inboxes.borrow_mut() = inboxes;
    }

    /// What this node wants committed by itself. Whoever has a way to the controller takes it there, until it is done: all of it
    /// may be repeated.
    pub fn wishes(&self) -> &LocalQueue<Command> {
        &self.wishes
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
        self.wishes.close();
    }

    /// Whether there is something to tell the shards. Metadata that are older than what they had before the last start would look
    /// as if groups were gone.
    fn is_told(&self) -> bool {
        self.metadata.has_caught_up() && self.metadata.with(|metadata| metadata.view().identity().is_some())
    }

    /// Tells every shard the newest metadata. Cheap: a view is one pointer.
    pub fn publish(&self) {
        if !self.is_told() {
            return;
        }
        self.desk.wake();
        let view = self.metadata.with(Metadata::view);
        for (shard, inbox) in self.inboxes.borrow().iter().enumerate() {
            let unpurged = view.unpurged_of(self.node, ShardId(shard as u16));
            let mut purge: Vec<TopicId> = unpurged.map(|(topic, _)| topic).collect();
            purge.dedup();
            // A closed inbox is a node that ends: nobody is left to tell.
            let _ = inbox.try_push(Follow { view: view.clone(), purge });
        }
    }

    async fn all_follow(&self, version: u64, closing: &Cell<bool>) -> Result<()> {
        while self.followed.borrow().iter().any(|&followed| followed < version) {
            if closing.get() {
                return Err(Error::new(Code::Closed, "the node is closing"));
            }
            if let Some(refused) = &*self.refused.borrow() {
                return Err(refused.clone());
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
    pub fn control_or_refuse(&self) -> Result<&Control<B>> {
        self.control().ok_or_else(|| {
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
    pub async fn command(&self, command: &Command) -> Result<Outcome> {
        let control = self.control_or_refuse()?;
        // Only its leader knows what is there now.
        control.metadata.check_serving()?;
        // Most refusals are known before anything is written.
        control.metadata.with(|metadata| metadata.rehearse(command))?;
        let taker = control.metadata.propose(command.encode())?;
        self.mark_dirty(&control.metadata);
        self.flush();
        taker.take().await.ok_or_else(closing)??
    }

    /// The version of the metadata, no older than anything that was committed anywhere when this was called.
    ///
    /// # Errors
    /// As [`Shard::command`].
    pub async fn newest_version(&self) -> Result<u64> {
        // It changes nothing, and a controller that was deposed cannot commit it.
        self.command(&Command::FinalizeFeatures { features: 0 }).await?;
        Ok(self.control_or_refuse()?.view().version())
    }

    /// Commits a positions command.
    ///
    /// # Errors
    /// What the machine refuses with, or that the node is not ready or closing.
    pub async fn commit_offsets_command(&self, command: &offsets::Command) -> Result<offsets::Outcome> {
        self.propose_offsets_command(command)?.take().await.ok_or_else(closing)??
    }

    /// Puts a positions command into the log behind all that were proposed before; its outcome comes later.
    pub(crate) fn propose_offsets_command(&self, command: &offsets::Command) -> Result<OffsetsOutcome> {
        let control = self.control_or_refuse()?;
        let taker = control.offsets.propose(command.encode())?;
        self.mark_dirty(&control.offsets);
        self.flush();
        Ok(taker)
    }

    /// Commits a metadata change and waits until every shard follows it.
    async fn change(&self, command: &Command) -> Result<Outcome> {
        if command.settings().is_some_and(TopicSettings::has_texts) {
            self.log.enable_feature(Feature::SettingsAsText).await?;
        }
        if matches!(command, Command::AlterTopic(alter) if alter.wants_large_batches()) {
            self.log.enable_feature(Feature::LargeBatches).await?;
        }
        if command.settings().is_some_and(TopicSettings::names_delay) {
            self.take_on_everywhere(Feature::Delays).await?;
        }
        if command.settings().is_some_and(TopicSettings::is_of_queues) {
            self.take_on_everywhere(Feature::Queues).await?;
        }
        if command.settings().is_some_and(TopicSettings::names_compression_validation) {
            self.take_on_everywhere(Feature::CompressionValidation).await?;
        }
        let outcome = self.command(command).await?;
        let control = self.control_or_refuse()?;
        let version = control.metadata.with(|metadata| metadata.view().version());
        control.all_follow(version, &self.closing).await?;
        Ok(outcome)
    }

    /// Brings the metadata into the world when the directory is new, and tells every shard about them. The node is
    /// ready when this returns. Damaged positions keep no topic from being served: they are refused where they are
    /// asked for.
    ///
    /// # Errors
    /// A directory whose metadata belong to another node or number of shards, or are damaged.
    pub async fn start_control(self: &Rc<Self>, node: Uuid, directory: Uuid, shards: u16) -> Result<()> {
        let now = UnixMillis(self.backend.wall_ms());
        let control = self.control_or_refuse()?;
        if control.offsets.is_corrupt() {
            tracing::error!("the positions of subscriptions are damaged and refused: see `flumen check`");
        }
        if control.metadata.is_corrupt() {
            let message = "the node's own metadata are damaged: see `flumen check`, then restore the directory from a copy (docs/operate.md)";
            return Err(Error::new(Code::Corrupt, message));
        }
        let is_ready = || {
            let positions = &control.offsets;
            control.metadata.is_serving() && (positions.is_serving() || positions.is_corrupt())
        };
        while !is_ready() {
            if self.closing.get() {
                return Err(closing());
            }
            self.progress.notified().await;
        }
        self.change(&Command::Init(Init::fresh(node, directory, shards, 0, now))).await?;
        self.begin_groups();
        Ok(())
    }

    /// As [`Shard::start_control`], on a node of a cluster: waits until the metadata are born, wherever that happens, and until
    /// it knows again all that it knew before its last start.
    ///
    /// # Errors
    /// Its metadata are damaged, or the node ends meanwhile.
    pub async fn follow_control(self: &Rc<Self>) -> Result<()> {
        let control = self.control_or_refuse()?;
        if control.metadata.is_corrupt() {
            let message = "this node's copy of the metadata is damaged: see `flumen check`, move the directory away and start the \
                           node again with an empty one; it gets everything from the others but what had one replica alone";
            return Err(Error::new(Code::Corrupt, message));
        }
        while !(control.is_told() && control.view().is_cluster()) {
            if self.closing.get() {
                return Err(closing());
            }
            self.progress.notified().await;
        }
        control.publish();
        // Whoever asked a shard before would hear that there are no topics.
        let version = control.metadata.with(|metadata| metadata.view().version());
        control.all_follow(version, &self.closing).await?;
        self.begin_groups();
        let this = self.clone();
        drop(self.backend.spawn(async move { this.monitor_nodes().await }));
        Ok(())
    }

    /// Takes in what a shard says.
    pub fn take_report(self: &Rc<Self>, report: Report) {
        let Some(control) = self.control() else { return };
        match report {
            Report::Followed { shard, version } => {
                let mut followed = control.followed.borrow_mut();
                let known = &mut followed[usize::from(shard.0)];
                *known = version.max(*known);
                drop(followed);
                control.changed.notify_all();
            }
            Report::Refused(error) => {
                *control.refused.borrow_mut() = Some(error);
                control.changed.notify_all();
            }
            Report::Wishes(command) => drop(control.wishes.try_push(*command)),
            Report::Purged { shard, topic } => {
                // If the node ends before, the tombstone stays: the shard is asked again after the next start.
                let _ = control.wishes.try_push(Command::PurgeDone { topic, node: self.node, shard });
            }
            Report::Refilled { shard } => {
                let is_last = {
                    let mut refilled = control.refilled.borrow_mut();
                    refilled.insert(shard) && refilled.len() == control.inboxes.borrow().len()
                };
                let view = control.metadata.with(Metadata::view);
                if let Some(node) = view.node(self.node).filter(|_| is_last) {
                    let (node, directory) = (node.id, node.directory);
                    let _ = control.wishes.try_push(Command::NodeRebuilt { node, directory });
                }
            }
        }
    }

    /// Follows the metadata as they come, until the inbox closes.
    pub async fn run_follower(
        self: Rc<Self>,
        inbox: LocalQueue<Follow>,
        report: impl Fn(Report) + Clone + 'static,
    ) {
        let shard = self.id();
        *self.inbox.borrow_mut() = Some(inbox.clone());
        let mut cleaned = false;
        while let Some(mut news) = inbox.pop().await {
            while let Some(newer) = inbox.try_pop() {
                news = newer;
            }
            let version = news.view.version();
            if let Err(error) = self.apply_metadata(news.view).await {
                tracing::warn!(%error, version, "the shard does not follow the metadata");
                if error.code == Code::Corrupt {
                    report(Report::Refused(error));
                }
                continue;
            }
            report(Report::Followed { shard, version });
            self.take_discarded().into_iter().for_each(|told| report(Report::Wishes(Box::new(told))));
            if !std::mem::replace(&mut cleaned, true) {
                let this = self.clone();
                drop(self.backend.spawn(async move { this.clean_up().await }));
                let say = report.clone();
                let wish = move |command| say(Report::Wishes(Box::new(command)));
                drop(self.backend.spawn(self.clone().replace_corrupt_replicas(wish)));
                let (this, report) = (self.clone(), report.clone());
                let tell = move || report(Report::Refilled { shard });
                drop(self.backend.spawn(async move { this.tell_when_refilled(tell).await }));
            }
            for topic in news.purge {
                self.purge_in_background(topic, report.clone());
            }
        }
    }

    /// Purges a topic, again and again until it is done: nobody else would come back to it. Asked for every topic
    /// that is not purged with every news, so one that is under way is left alone.
    fn purge_in_background(self: &Rc<Self>, topic: TopicId, report: impl Fn(Report) + 'static) {
        if !self.purging.borrow_mut().insert(topic) {
            return;
        }
        let this = self.clone();
        drop(self.backend.spawn(async move {
            while let Err(error) = this.purge(topic).await {
                tracing::error!(%topic, %error, "a deleted topic's files cannot be purged yet");
                this.backend.sleep(PURGE_AGAIN).await;
                if this.closing.get() {
                    return;
                }
            }
            report(Report::Purged { shard: this.id(), topic });
        }));
    }

    /// A producer id that was never given before.
    ///
    /// # Errors
    /// As [`Shard::command`].
    pub async fn new_producer(&self) -> Result<ProducerId> {
        let control = self.control_or_refuse()?;
        loop {
            let (next, end) = control.producers.get();
            if next < end {
                control.producers.set((next + 1, end));
                return Ok(ProducerId(next));
            }
            let outcome = self.command(&Command::AllocateProducers { count: PRODUCER_BLOCK }).await?;
            let Outcome::Producers { first, count } = outcome else {
                unreachable!("an allocation is answered with a block")
            };
            let (next, end) = control.producers.get();
            if next >= end {
                control.producers.set((first.0, first.0 + i64::from(count)));
            }
        }
    }
}

fn closing() -> Error {
    Error::new(Code::Closed, "the node is closing")
}
