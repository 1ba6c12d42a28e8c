//! The groups at work on the node that leads their log: questions come from anywhere, the coordinator on shard 0 decides, and
//! what it wants durable goes to the log before anybody is told. It decides nothing itself.

use super::queues::KnownQueues;
use super::share_groups::ShareGroups;
use super::{
    Answer, Ask, Call, ClearOffsets, CommitOffsets, CommittedOffset, Coordinator, DeleteOffsets, Effect,
    FetchOffsets, GroupDescription, GroupListing, GroupStatus, Now, Question, Settings, Why, check_named,
    unknown_group,
};
use crate::control::Control;
use crate::offsets::{
    Bounds, Command, Commit, Entry, Generation, Offsets, SetGeneration, Subscription, SubscriptionName,
};
use crate::oneshot::{Giver, Taker, oneshot};
use crate::shard::Shard;
use flumen_io::local::Notify;
use flumen_io::{IoBackend, Mono};
use flumen_model::node::limits::{Limits, OFFSETS_BYTES_MAX, OFFSETS_JOURNAL_DIVISOR};
use flumen_model::{Code, Error, Offset, Result, TopicId};
use flumen_replication::Term;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The coordinator and those who wait for it.
pub(crate) struct GroupCoordinator {
    pub(super) coordinator: RefCell<Coordinator>,
    pub(super) shares: ShareGroups,
    waiting: RefCell<BTreeMap<Call, Giver<Result<Answer>>>>,
    next_call: Cell<u64>,
    /// Groups with commits under way, and how many: the state does not show yet that they are used.
    committing: RefCell<BTreeMap<SubscriptionName, usize>>,
    /// The term in which this node leads the groups and has taken over the durable ones: before, nobody's membership can be told.
    pub(super) term: Cell<Option<Term>>,
    /// Deleted topics in which positions were deleted too.
    pub(super) forgotten: RefCell<BTreeSet<TopicId>>,
    /// The queues that there are, as of these metadata: their owners are thrown out when another one takes the name.
    pub(super) queues: RefCell<KnownQueues>,
    /// Until when the clock's task sleeps.
    pub(super) asleep_until: Cell<Mono>,
    pub(super) earlier: Notify,
}

impl GroupCoordinator {
    pub(crate) fn new(limits: &Limits) -> GroupCoordinator {
        GroupCoordinator {
            coordinator: RefCell::new(Coordinator::new(Settings::of(limits))),
            shares: ShareGroups::default(),
            waiting: RefCell::default(),
            next_call: Cell::new(0),
            committing: RefCell::default(),
            term: Cell::new(None),
            forgotten: RefCell::default(),
            queues: RefCell::default(),
            asleep_until: Cell::new(Mono(0)),
            earlier: Notify::new(),
        }
    }

    /// Answers no more, and says why to all who wait.
    pub(crate) fn close(&self, why: &Error) {
        self.term.set(None);
        self.shares.members.take();
        let waiting = self.waiting.take();
        waiting.into_values().for_each(|giver| giver.give(Err(why.clone())));
        self.earlier.notify_one();
    }

    /// There may be something to do before the clock's task wakes by itself.
    pub(crate) fn look_again(&self) {
        if self.term.get().is_some() {
            self.earlier.notify_one();
        }
    }

    pub(super) fn wait(&self) -> (Call, Taker<Result<Answer>>) {
        let call = Call(self.next_call.get());
        self.next_call.set(call.0 + 1);
        let (giver, taker) = oneshot();
        self.waiting.borrow_mut().insert(call, giver);
        (call, taker)
    }

    fn give(&self, call: Call, answer: Result<Answer>) {
        let giver = self.waiting.borrow_mut().remove(&call);
        if let Some(giver) = giver {
            giver.give(answer);
        }
    }

    /// Notes a commit until it is answered.
    fn note_commit(&self, group: &SubscriptionName) -> Committing<'_> {
        *self.committing.borrow_mut().entry(group.clone()).or_default() += 1;
        Committing { desk: self, group: group.clone() }
    }

    /// Whether the group is used, though its state does not show that yet.
    pub(super) fn is_busy(&self, group: &SubscriptionName) -> bool {
        self.committing.borrow().contains_key(group)
    }
}

/// A commit under way.
struct Committing<'a> {
    desk: &'a GroupCoordinator,
    group: SubscriptionName,
}

impl Drop for Committing<'_> {
    fn drop(&mut self) {
        let mut committing = self.desk.committing.borrow_mut();
        if let Some(left) = committing.get_mut(&self.group) {
            *left -= 1;
            if *left == 0 {
                committing.remove(&self.group);
            }
        }
    }
}

impl<B: IoBackend> Shard<B> {
    /// Asks the consumer groups, on shard 0.
    ///
    /// # Errors
    /// What the question's answer says; beside that [`Code::NotReady`] and [`Code::Closed`] while the node begins and ends.
    pub async fn ask<Q: Question>(self: &Rc<Self>, question: Q) -> Result<Q::Answer> {
        self.answer(question.into()).await.map(Q::take)
    }

    /// Answers a question on shard 0, wherever it comes from.
    ///
    /// # Errors
    /// As [`Shard::ask`].
    pub async fn answer(self: &Rc<Self>, ask: Ask) -> Result<Answer> {
        let control = self.control_or_refuse()?;
        let desk = &control.desk;
        // Damaged positions are told to nobody, and no membership can be kept beside them.
        let term = control.offsets.check_serving()?;
        if desk.term.get() != Some(term) {
            let message = "the node is taking over the groups, or is ending: try again after a moment";
            return Err(Error::new(Code::NotReady, message));
        }
        self.expel_owners(control);
        let now = self.moment();
        desk.coordinator.borrow_mut().know(self.view());
        desk.shares.members.borrow_mut().sweep(now.mono);
        control.check_kind(&ask)?;
        Ok(match ask {
            Ask::JoinGroup(ask) => {
                let (call, taker) = desk.wait();
                let chance = (u128::from(self.backend.entropy()) << 64) | u128::from(self.backend.entropy());
                control.offsets.with(|offsets| {
                    let stored = offsets.subscription(&ask.group).and_then(Subscription::generation);
                    desk.coordinator.borrow_mut().join(now, call, ask, chance, stored);
                });
                self.carry_out(control);
                taker.take().await.ok_or_else(closing)??
            }
            Ask::SyncGroup(ask) => {
                let (call, taker) = desk.wait();
                desk.coordinator.borrow_mut().sync(now, call, ask);
                self.carry_out(control);
                taker.take().await.ok_or_else(closing)??
            }
            Ask::Heartbeat(ask) => Answer::Heartbeat(desk.coordinator.borrow_mut().heartbeat(now, &ask)?),
            Ask::LeaveGroup(ask) => {
                let answers = desk.coordinator.borrow_mut().leave(now, ask);
                self.carry_out(control);
                Answer::LeaveGroup(answers?)
            }
            Ask::CommitOffsets(ask) => Answer::CommitOffsets(self.commit_offsets(control, ask).await?),
            Ask::FetchOffsets(ask) => {
                control.check_known(&ask)?;
                self.confirm_leading(&control.offsets).await?;
                let mut found = control.offsets.with(|offsets| committed(offsets, &ask));
                control.begin_queues(&ask, &mut found);
                Answer::FetchOffsets(found)
            }
            Ask::ListGroups(_) => Answer::ListGroups(control.list_groups()),
            Ask::DescribeGroups(ask) => {
                let groups = ask.groups.iter().map(|group| control.describe_group(group));
                Answer::DescribeGroups(groups.collect())
            }
            Ask::DeleteGroups(ask) => {
                let mut answers = Vec::with_capacity(ask.groups.len());
                for group in &ask.groups {
                    answers.push(self.delete_group(control, group).await);
                }
                Answer::DeleteGroups(answers)
            }
            Ask::DeleteOffsets(ask) => Answer::DeleteOffsets(self.delete_offsets(control, ask).await?),
            Ask::ConsumerHeartbeat(ask) => self.hear_consumer(control, now, ask).await?,
            Ask::ListConsumerGroups(_) => Answer::ListConsumerGroups(control.list_consumer_groups()),
            Ask::DescribeConsumerGroups(ask) => {
                Answer::DescribeConsumerGroups(control.describe_consumer_groups(&ask))
            }
            Ask::ShareHeartbeat(ask) => Answer::ShareHeartbeat(self.hear_sharer(control, ask).await?),
            Ask::DescribeShareGroups(ask) => {
                let groups = ask.groups.iter().map(|group| control.describe_share_group(group, now.mono));
                Answer::DescribeShareGroups(groups.collect())
            }
            Ask::AlterShareGroup(ask) => Answer::AlterShareGroup(self.alter_share_group(control, ask).await?),
            Ask::ClearOffsets(ask) => Answer::ClearOffsets(self.clear_offsets(control, ask).await?),
            Ask::AlterGroupSettings(ask) => {
                Answer::AlterGroupSettings(self.alter_group_settings(control, ask).await?)
            }
            Ask::ListGroupSettings(ask) => Answer::ListGroupSettings(control.list_group_settings(&ask)),
        })
    }

    async fn clear_offsets(&self, control: &Control<B>, request: ClearOffsets) -> Result<()> {
        let ClearOffsets { mut commit, cleared } = request;
        let subscription = SubscriptionName::of_group(&commit.group)?;
        let is_known = control.offsets.with(|offsets| offsets.subscription(&commit.group).is_some());
        // The member is fenced as if it committed in the cleared partitions too.
        let (committed, mut by_topic) = (commit.offsets.len(), BTreeMap::<_, Vec<_>>::new());
        for (topic, partition) in cleared {
            by_topic.entry(topic).or_default().push(partition);
            commit.offsets.push(Entry {
                topic,
                partition,
                offset: Offset(0),
                leader_epoch: -1,
                metadata: "".into(),
            });
        }
        control.check_kind(&Ask::CommitOffsets(commit.clone()))?;
        control.check_queues(&commit)?;
        control.desk.coordinator.borrow_mut().check_commit(self.moment(), &commit, is_known)?;
        commit.offsets.truncate(committed);
        for (topic, partitions) in by_topic {
            let reset = Command::Reset { subscription: subscription.clone(), topic, partitions };
            // The commit follows it in the log, so both are durable when that is.
            drop(self.propose_offsets_command(&reset)?);
        }
        self.commit_offsets(control, commit).await
    }

    async fn commit_offsets(&self, control: &Control<B>, ask: CommitOffsets) -> Result<()> {
        let now = self.moment();
        let is_known = control.offsets.with(|offsets| offsets.subscription(&ask.group).is_some());
        control.check_queues(&ask)?;
        // Whatever there is can be moved, but no new native subscription gets such a name.
        let subscription = match ask.is_native && !is_known {
            true => SubscriptionName::new(&ask.group)?,
            false => SubscriptionName::of_group(&ask.group)?,
        };
        control.desk.coordinator.borrow_mut().check_commit(now, &ask, is_known)?;
        let _committing = control.desk.note_commit(&subscription);
        // Proposed before anything else can happen to the group: so the log has all in the order of this check.
        if !(is_known || ask.is_native || control.desk.coordinator.borrow().has(&ask.group)) {
            // Consumers that belong to no group: a native subscription would stay for ever.
            let (group, generation) = (subscription.clone(), Generation::of_nobody(now.wall));
            let set = SetGeneration { group, bounds: self.bounds(), generation };
            drop(self.propose_offsets_command(&Command::SetGeneration(set)));
        }
        let commit = Commit { subscription, time: now.wall, bounds: self.bounds(), entries: ask.offsets };
        self.commit_offsets_command(&Command::Commit(commit)).await.map(|_| ())
    }

    async fn delete_group(&self, control: &Control<B>, group: &str) -> Result<()> {
        let subscription = SubscriptionName::of_group(group)?;
        control.desk.coordinator.borrow().check_delete(group)?;
        self.commit_offsets_command(&Command::DeleteSubscription { subscription }).await.map(|_| ())
    }

    async fn delete_offsets(&self, control: &Control<B>, ask: DeleteOffsets) -> Result<Vec<Result<()>>> {
        check_named(&ask.group)?;
        let name = SubscriptionName::of_group(&ask.group)?;
        let is_known = control.offsets.with(|offsets| offsets.subscription(&ask.group).is_some());
        if !is_known && !control.desk.coordinator.borrow().has(&ask.group) {
            return Err(unknown_group(&ask.group));
        }
        control.desk.coordinator.borrow().check_forget(&ask.group, std::iter::empty())?;
        let mut answers = Vec::with_capacity(ask.topics.len());
        for topic in ask.topics {
            // Each check reads the subscriptions of all members.
            self.backend.yield_now().await;
            let names = std::iter::once(topic.name.as_str());
            let mut answer = control.desk.coordinator.borrow().check_forget(&ask.group, names)?.remove(0);
            // To the command, no partitions mean all of them.
            if answer.is_ok() && is_known && !topic.partitions.is_empty() {
                let (subscription, partitions) = (name.clone(), topic.partitions);
                let reset = Command::Reset { subscription, topic: topic.topic, partitions };
                answer = self.commit_offsets_command(&reset).await.map(|_| ());
            }
            answers.push(answer);
        }
        Ok(answers)
    }

    /// Does what the coordinator wants done.
    pub(super) fn carry_out(self: &Rc<Self>, control: &Control<B>) {
        let desk = &control.desk;
        let effects = desk.coordinator.borrow_mut().take_effects();
        for effect in effects {
            match effect {
                Effect::Joined(call, answer) => desk.give(call, answer.map(Answer::JoinGroup)),
                Effect::Synced(call, answer) => desk.give(call, answer.map(Answer::SyncGroup)),
                Effect::Heard(call, answer) => desk.give(call, answer.map(Answer::ConsumerHeartbeat)),
                Effect::Store { group, generation, why } => self.store(group, generation, why),
            }
        }
        let wake = desk.coordinator.borrow().next_wake();
        if wake.is_some_and(|wake| wake < desk.asleep_until.get()) {
            desk.earlier.notify_one();
        }
    }

    /// Proposed now, so that commits and generations stand in the log as they were decided.
    fn store(self: &Rc<Self>, group: SubscriptionName, generation: Generation, why: Why) {
        let set = SetGeneration { group: group.clone(), bounds: self.bounds(), generation };
        let proposed = self.propose_offsets_command(&Command::SetGeneration(set));
        let term = self.control().and_then(|control| control.desk.term.get());
        let this = self.clone();
        drop(self.backend.spawn(async move {
            let result = match proposed {
                Ok(taker) => taker.take().await.unwrap_or_else(|| Err(closing())).flatten().map(|_| ()),
                Err(error) => Err(error),
            };
            // Whoever has taken over since knows by himself what is durable.
            let is_same = |control: &&Control<B>| term.is_some() && control.desk.term.get() == term;
            let Some(control) = this.control().filter(is_same) else { return };
            control.desk.coordinator.borrow_mut().stored(this.moment(), &group, why, result);
            this.carry_out(control);
        }));
    }

    pub(crate) fn moment(&self) -> Now {
        Now { mono: self.backend.now(), wall: self.timestamp() }
    }

    pub(super) fn bounds(&self) -> Bounds {
        let subscriptions_max = u32::try_from(self.limits.subscriptions_max).unwrap_or(u32::MAX);
        let of_journal = self.log.journal_bytes() / OFFSETS_JOURNAL_DIVISOR;
        Bounds { subscriptions_max, state_bytes_max: OFFSETS_BYTES_MAX.min(of_journal) }
    }
}

impl<B: IoBackend> Control<B> {
    fn list_groups(&self) -> Vec<GroupListing> {
        self.offsets.with(|offsets| {
            let mut groups: BTreeMap<Box<str>, GroupListing> = BTreeMap::new();
            for (name, subscription) in offsets.subscriptions() {
                let empty = GroupListing {
                    group: name.as_str().into(),
                    protocol_type: type_of(subscription),
                    status: self.status_of_stored(name.as_str()),
                };
                groups.insert(empty.group.clone(), empty);
            }
            let live = self.desk.coordinator.borrow();
            groups.extend(live.list().map(|listing| (listing.group.clone(), listing)));
            groups.into_values().collect()
        })
    }

    /// Of a group without consumers.
    fn status_of_stored(&self, group: &str) -> GroupStatus {
        if self.desk.shares.members.borrow().has(group) { GroupStatus::Stable } else { GroupStatus::Empty }
    }

    fn describe_group(&self, group: &str) -> Result<GroupDescription> {
        if let Some(description) = self.desk.coordinator.borrow().describe(group) {
            return Ok(description);
        }
        self.offsets.with(|offsets| {
            let subscription = offsets.subscription(group).ok_or_else(|| unknown_group(group))?;
            Ok(GroupDescription {
                status: self.status_of_stored(group),
                protocol_type: type_of(subscription),
                protocol: Box::default(),
                members: Vec::new(),
            })
        })
    }
}

fn type_of(subscription: &Subscription) -> Box<str> {
    subscription.generation().map(|generation| generation.protocol_type.clone()).unwrap_or_default()
}

fn committed(offsets: &Offsets, ask: &FetchOffsets) -> Vec<CommittedOffset> {
    let Some(subscription) = offsets.subscription(&ask.group) else { return Vec::new() };
    let of = |topic, partition, committed_offset: &crate::offsets::OffsetAndMetadata| CommittedOffset {
        topic,
        partition,
        committed: committed_offset.clone(),
    };
    match &ask.of {
        None => subscription
            .offsets()
            .map(|(topic, number, committed_offset)| of(topic, number, committed_offset))
            .collect(),
        Some(wanted) => {
            let found = wanted.iter().filter_map(|&(topic, number)| {
                subscription
                    .committed_offset(topic, number)
                    .map(|committed_offset| of(topic, number, committed_offset))
            });
            found.collect()
        }
    }
}

pub(super) fn closing() -> Error {
    Error::new(Code::Closed, "the node is closing")
}
