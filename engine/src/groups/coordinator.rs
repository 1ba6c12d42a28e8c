//! Request dispatch of the group coordinator. The state machine of `flumen-state` makes the decisions; the
//! changes that it wants durable are committed to the offsets log before any client gets a response.

use super::queues::KnownQueues;
use super::share_groups::ShareGroups;
use super::{
    Answer, Ask, CallId, ClearOffsets, CommitOffsets, CommittedOffset, Coordinator, DeleteOffsets, Effect,
    FetchOffsets, GroupDescription, GroupListing, GroupRequest, GroupStatus, Now, Settings, StoreReason,
    check_named, unknown_group,
};
use crate::controller::Controller;
use crate::offsets::{
    Bounds, Command, Commit, Entry, Generation, Offsets, SetGeneration, Subscription, SubscriptionName,
};
use crate::oneshot::{Receiver, Sender, oneshot};
use crate::shard::Shard;
use flumen_io::local::Notify;
use flumen_io::{IoBackend, Mono};
use flumen_model::node::limits::{Limits, OFFSETS_BYTES_MAX, OFFSETS_JOURNAL_DIVISOR};
use flumen_model::{Code, Error, Offset, Result, TopicId};
use flumen_replication::Term;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The group state machine and the requests that wait for it.
pub(crate) struct GroupCoordinator {
    pub(super) coordinator: RefCell<Coordinator>,
    pub(super) shares: ShareGroups,
    pending_calls: RefCell<BTreeMap<CallId, Sender<Result<Answer>>>>,
    next_call: Cell<u64>,
    /// The number of pending offset commits per group. The committed state does not show yet that these
    /// groups are in use.
    committing: RefCell<BTreeMap<SubscriptionName, usize>>,
    /// The term in which this node is the active coordinator and has loaded the durable groups. Membership is
    /// unknown before that.
    pub(super) term: Cell<Option<Term>>,
    /// Deleted topics whose committed offsets have been deleted too.
    pub(super) cleaned_topics: RefCell<BTreeSet<TopicId>>,
    /// The known queues, so that the members of a queue's group can be evicted when a new queue reuses the
    /// name.
    pub(super) queues: RefCell<KnownQueues>,
    /// When the timer task wakes up next.
    pub(super) asleep_until: Cell<Mono>,
    pub(super) wakeup: Notify,
}

impl GroupCoordinator {
    pub(crate) fn new(limits: &Limits) -> GroupCoordinator {
        GroupCoordinator {
            coordinator: RefCell::new(Coordinator::new(Settings::of(limits))),
            shares: ShareGroups::default(),
            pending_calls: RefCell::default(),
            next_call: Cell::new(0),
            committing: RefCell::default(),
            term: Cell::new(None),
            cleaned_topics: RefCell::default(),
            queues: RefCell::default(),
            asleep_until: Cell::new(Mono(0)),
            wakeup: Notify::new(),
        }
    }

    /// Stops serving, and fails all pending requests with `why`.
    pub(crate) fn close(&self, why: &Error) {
        self.term.set(None);
        self.shares.members.take();
        let waiting = self.pending_calls.take();
        waiting.into_values().for_each(|sender| sender.send(Err(why.clone())));
        self.wakeup.notify_one();
    }

    /// Wakes the timer task early, because there may be work.
    pub(crate) fn wake(&self) {
        if self.term.get().is_some() {
            self.wakeup.notify_one();
        }
    }

    pub(super) fn register_call(&self) -> (CallId, Receiver<Result<Answer>>) {
        let call = CallId(self.next_call.get());
        self.next_call.set(call.0 + 1);
        let (sender, receiver) = oneshot();
        self.pending_calls.borrow_mut().insert(call, sender);
        (call, receiver)
    }

    fn respond(&self, call: CallId, response: Result<Answer>) {
        let sender = self.pending_calls.borrow_mut().remove(&call);
        if let Some(sender) = sender {
            sender.send(response);
        }
    }

    /// Tracks an offset commit until it completes.
    fn track_commit(&self, group: &SubscriptionName) -> PendingCommit<'_> {
        *self.committing.borrow_mut().entry(group.clone()).or_default() += 1;
        PendingCommit { desk: self, group: group.clone() }
    }

    /// Whether the group has a pending commit, which its committed state does not show yet.
    pub(super) fn has_pending_commit(&self, group: &SubscriptionName) -> bool {
        self.committing.borrow().contains_key(group)
    }
}

/// A pending offset commit.
struct PendingCommit<'a> {
    desk: &'a GroupCoordinator,
    group: SubscriptionName,
}

impl Drop for PendingCommit<'_> {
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
    /// Handles a typed consumer group request.
    ///
    /// # Errors
    /// The request's own errors, and [`Code::NotReady`] or [`Code::Closed`] while the node starts or shuts
    /// down.
    pub async fn request<Q: GroupRequest>(self: &Rc<Self>, request: Q) -> Result<Q::Response> {
        self.handle_request(request.into()).await.map(Q::from_response)
    }

    /// Handles a consumer group request from any core or node.
    ///
    /// # Errors
    /// As [`Shard::request`].
    pub async fn handle_request(self: &Rc<Self>, request: Ask) -> Result<Answer> {
        let controller = self.require_controller()?;
        let desk = &controller.desk;
        // Corrupt offsets are never served, and membership is stored in the same log.
        let term = controller.offsets.check_serving()?;
        if desk.term.get() != Some(term) {
            let message = "the group coordinator is loading or shutting down; retry";
            return Err(Error::new(Code::NotReady, message));
        }
        self.evict_stale_queue_owners(controller);
        let now = self.now();
        desk.coordinator.borrow_mut().set_metadata(self.view());
        desk.shares.members.borrow_mut().sweep(now.mono);
        controller.check_kind(&request)?;
        Ok(match request {
            Ask::JoinGroup(request) => {
                let (call, receiver) = desk.register_call();
                let chance = (u128::from(self.backend.entropy()) << 64) | u128::from(self.backend.entropy());
                controller.offsets.with(|offsets| {
                    let stored = offsets.subscription(&request.group).and_then(Subscription::generation);
                    desk.coordinator.borrow_mut().join(now, call, request, chance, stored);
                });
                self.apply_effects(controller);
                receiver.receive().await.ok_or_else(closing)??
            }
            Ask::SyncGroup(request) => {
                let (call, receiver) = desk.register_call();
                desk.coordinator.borrow_mut().sync(now, call, request);
                self.apply_effects(controller);
                receiver.receive().await.ok_or_else(closing)??
            }
            Ask::Heartbeat(request) => {
                Answer::Heartbeat(desk.coordinator.borrow_mut().heartbeat(now, &request)?)
            }
            Ask::LeaveGroup(request) => {
                let responses = desk.coordinator.borrow_mut().leave(now, request);
                self.apply_effects(controller);
                Answer::LeaveGroup(responses?)
            }
            Ask::CommitOffsets(request) => {
                Answer::CommitOffsets(self.commit_offsets(controller, request).await?)
            }
            Ask::FetchOffsets(request) => {
                controller.check_topics_known(&request)?;
                self.confirm_leadership(&controller.offsets).await?;
                let mut found = controller.offsets.with(|offsets| committed(offsets, &request));
                controller.add_queue_start_offsets(&request, &mut found);
                Answer::FetchOffsets(found)
            }
            Ask::ListGroups(_) => Answer::ListGroups(controller.list_groups()),
            Ask::DescribeGroups(request) => {
                let groups = request.groups.iter().map(|group| controller.describe_group(group));
                Answer::DescribeGroups(groups.collect())
            }
            Ask::DeleteGroups(request) => {
                let mut responses = Vec::with_capacity(request.groups.len());
                for group in &request.groups {
                    responses.push(self.delete_group(controller, group).await);
                }
                Answer::DeleteGroups(responses)
            }
            Ask::DeleteOffsets(request) => {
                Answer::DeleteOffsets(self.delete_offsets(controller, request).await?)
            }
            Ask::ConsumerHeartbeat(request) => {
                self.handle_consumer_heartbeat(controller, now, request).await?
            }
            Ask::ListConsumerGroups(_) => Answer::ListConsumerGroups(controller.list_consumer_groups()),
            Ask::DescribeConsumerGroups(request) => {
                Answer::DescribeConsumerGroups(controller.describe_consumer_groups(&request))
            }
            Ask::ShareHeartbeat(request) => {
                Answer::ShareHeartbeat(self.handle_share_heartbeat(controller, request).await?)
            }
            Ask::DescribeShareGroups(request) => {
                let groups =
                    request.groups.iter().map(|group| controller.describe_share_group(group, now.mono));
                Answer::DescribeShareGroups(groups.collect())
            }
            Ask::AlterShareGroup(request) => {
                Answer::AlterShareGroup(self.alter_share_group(controller, request).await?)
            }
            Ask::ClearOffsets(request) => {
                Answer::ClearOffsets(self.clear_offsets(controller, request).await?)
            }
            Ask::AlterGroupSettings(request) => {
                Answer::AlterGroupSettings(self.alter_group_settings(controller, request).await?)
            }
            Ask::ListGroupSettings(request) => {
                Answer::ListGroupSettings(controller.list_group_settings(&request))
            }
        })
    }

    async fn clear_offsets(&self, controller: &Controller<B>, request: ClearOffsets) -> Result<()> {
        let ClearOffsets { mut commit, cleared } = request;
        let subscription = SubscriptionName::of_group(&commit.group)?;
        let is_known = controller.offsets.with(|offsets| offsets.subscription(&commit.group).is_some());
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
        controller.check_kind(&Ask::CommitOffsets(commit.clone()))?;
        controller.check_queue_commit(&commit)?;
        controller.desk.coordinator.borrow_mut().check_commit(self.now(), &commit, is_known)?;
        commit.offsets.truncate(committed);
        for (topic, partitions) in by_topic {
            let reset = Command::Reset { subscription: subscription.clone(), topic, partitions };
            // The commit follows the reset in the log, so both are durable once the commit is.
            drop(self.propose_offsets_command(&reset)?);
        }
        self.commit_offsets(controller, commit).await
    }

    async fn commit_offsets(&self, controller: &Controller<B>, request: CommitOffsets) -> Result<()> {
        let now = self.now();
        let is_known = controller.offsets.with(|offsets| offsets.subscription(&request.group).is_some());
        controller.check_queue_commit(&request)?;
        // An existing subscription of any name can be committed to, but a new native one needs a valid native
        // name.
        let subscription = match request.is_native && !is_known {
            true => SubscriptionName::new(&request.group)?,
            false => SubscriptionName::of_group(&request.group)?,
        };
        controller.desk.coordinator.borrow_mut().check_commit(now, &request, is_known)?;
        let _committing = controller.desk.track_commit(&subscription);
        // Propose before anything else can change the group, so that the log has the order of these checks.
        if !(is_known || request.is_native || controller.desk.coordinator.borrow().has(&request.group)) {
            // Mark the group of standalone consumers as expirable: without a generation it would count as a
            // native subscription, which never expires.
            let (group, generation) = (subscription.clone(), Generation::without_members(now.wall));
            let set = SetGeneration { group, bounds: self.bounds(), generation };
            drop(self.propose_offsets_command(&Command::SetGeneration(set)));
        }
        let commit = Commit { subscription, time: now.wall, bounds: self.bounds(), entries: request.offsets };
        self.commit_offsets_command(&Command::Commit(commit)).await.map(|_| ())
    }

    async fn delete_group(&self, controller: &Controller<B>, group: &str) -> Result<()> {
        let subscription = SubscriptionName::of_group(group)?;
        controller.desk.coordinator.borrow().check_delete(group)?;
        self.commit_offsets_command(&Command::DeleteSubscription { subscription }).await.map(|_| ())
    }

    async fn delete_offsets(
        &self,
        controller: &Controller<B>,
        request: DeleteOffsets,
    ) -> Result<Vec<Result<()>>> {
        check_named(&request.group)?;
        let name = SubscriptionName::of_group(&request.group)?;
        let is_known = controller.offsets.with(|offsets| offsets.subscription(&request.group).is_some());
        if !is_known && !controller.desk.coordinator.borrow().has(&request.group) {
            return Err(unknown_group(&request.group));
        }
        controller.desk.coordinator.borrow().check_delete_offsets(&request.group, std::iter::empty())?;
        let mut responses = Vec::with_capacity(request.topics.len());
        for topic in request.topics {
            // Each check reads the subscriptions of all members.
            self.backend.yield_now().await;
            let names = std::iter::once(topic.name.as_str());
            let mut response =
                controller.desk.coordinator.borrow().check_delete_offsets(&request.group, names)?.remove(0);
            // In the command, an empty partition list means all partitions.
            if response.is_ok() && is_known && !topic.partitions.is_empty() {
                let (subscription, partitions) = (name.clone(), topic.partitions);
                let reset = Command::Reset { subscription, topic: topic.topic, partitions };
                response = self.commit_offsets_command(&reset).await.map(|_| ());
            }
            responses.push(response);
        }
        Ok(responses)
    }

    /// Carries out the effects that the state machine has queued.
    pub(super) fn apply_effects(self: &Rc<Self>, controller: &Controller<B>) {
        let desk = &controller.desk;
        let effects = desk.coordinator.borrow_mut().take_effects();
        for effect in effects {
            match effect {
                Effect::Joined(call, response) => desk.respond(call, response.map(Answer::JoinGroup)),
                Effect::Synced(call, response) => desk.respond(call, response.map(Answer::SyncGroup)),
                Effect::HeartbeatResponse(call, response) => {
                    desk.respond(call, response.map(Answer::ConsumerHeartbeat))
                }
                Effect::Store { group, generation, reason: why } => {
                    self.store_generation(group, generation, why)
                }
            }
        }
        let wake = desk.coordinator.borrow().next_wake();
        if wake.is_some_and(|wake| wake < desk.asleep_until.get()) {
            desk.wakeup.notify_one();
        }
    }

    /// Proposes immediately, so that commits and generations are logged in the order of the decisions.
    fn store_generation(self: &Rc<Self>, group: SubscriptionName, generation: Generation, why: StoreReason) {
        let set = SetGeneration { group: group.clone(), bounds: self.bounds(), generation };
        let proposed = self.propose_offsets_command(&Command::SetGeneration(set));
        let term = self.controller().and_then(|controller| controller.desk.term.get());
        let this = self.clone();
        drop(self.backend.spawn(async move {
            let result = match proposed {
                Ok(receiver) => {
                    receiver.receive().await.unwrap_or_else(|| Err(closing())).flatten().map(|_| ())
                }
                Err(error) => Err(error),
            };
            // A coordinator that has taken over since then has loaded the durable state itself.
            let is_same = |controller: &&Controller<B>| term.is_some() && controller.desk.term.get() == term;
            let Some(controller) = this.controller().filter(is_same) else { return };
            controller.desk.coordinator.borrow_mut().stored(this.now(), &group, why, result);
            this.apply_effects(controller);
        }));
    }

    pub(crate) fn now(&self) -> Now {
        Now { mono: self.backend.now(), wall: self.timestamp() }
    }

    pub(super) fn bounds(&self) -> Bounds {
        let subscriptions_max = u32::try_from(self.limits.consumer_groups_max).unwrap_or(u32::MAX);
        let of_journal = self.log.journal_bytes() / OFFSETS_JOURNAL_DIVISOR;
        Bounds { subscriptions_max, state_bytes_max: OFFSETS_BYTES_MAX.min(of_journal) }
    }
}

impl<B: IoBackend> Controller<B> {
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

    /// The status of a group without consumers.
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

fn committed(offsets: &Offsets, request: &FetchOffsets) -> Vec<CommittedOffset> {
    let Some(subscription) = offsets.subscription(&request.group) else { return Vec::new() };
    let of = |topic, partition, committed_offset: &crate::offsets::OffsetAndMetadata| CommittedOffset {
        topic,
        partition,
        committed: committed_offset.clone(),
    };
    match &request.partitions {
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
    Error::new(Code::Closed, "the node is shutting down")
}
