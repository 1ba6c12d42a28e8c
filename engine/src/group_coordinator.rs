//! The group coordinator: consumer groups, share groups and their committed offsets.
//!
//! It exists on shard 0 of every node, and is active on the node that leads the offsets Raft group. The group
//! state machine of `flumen-state` makes the decisions. This module gives it a clock, and commits the changes
//! that it wants durable to the offsets log before any client gets a response.

mod admin;
mod consumers;
mod events;
mod leadership;
mod offsets;
mod queues;
mod requests;
mod settings;
mod share_groups;
mod transactions;
mod usage;

pub use usage::LimitUsage;

use crate::groups::{AnyGroupResponse, CallId, Coordinator, Effect, Now, Settings, StoreReason};
use crate::metadata::MetadataView;
use crate::offsets::{Bounds, Command, Generation, Offsets, Outcome, SetGeneration, SubscriptionName};
use crate::oneshot::{Receiver, Sender, oneshot};
use crate::shard::{Shard, shutting_down};
use crate::state_machine::{ReplicatedStateMachine, StateMachine, reject_unsupported};
use bytes::Bytes;
use flumen_io::local::{DELIVERIES_PER_STEP, Notify, yield_to_deliveries};
use flumen_io::{IoBackend, Mono};
use flumen_log::Pieces;
use flumen_model::node::limits::{Limits, OFFSETS_BYTES_MAX, OFFSETS_JOURNAL_DIVISOR};
use flumen_model::{Error, Result, TopicId};
use flumen_replication::Term;
use offsets::PendingCommits;
use queues::KnownQueues;
use share_groups::ShareGroups;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};

impl StateMachine for Offsets {
    const CONTENTS: &str = "committed offsets";
    const LEADER: &str = "group coordinator";

    type Outcome = Result<Outcome>;

    fn apply(&mut self, index: u64, command: &[u8]) -> Result<Result<Outcome>> {
        reject_unsupported(Offsets::apply(self, index, command))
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

/// The group coordinator of one node. Get it from [`Shard::group_coordinator`].
pub struct GroupCoordinator<B: IoBackend> {
    /// Shard 0, which owns the coordinator and runs its Raft group.
    shard: Weak<Shard<B>>,
    /// The committed offsets, and the durable state of each group.
    pub offsets: ReplicatedStateMachine<B, Offsets>,
    /// The live state of consumer groups.
    groups: RefCell<Coordinator>,
    shares: ShareGroups,
    /// Joins, syncs and heartbeats that wait for the state machine's response.
    pending_calls: RefCell<BTreeMap<CallId, Sender<Result<AnyGroupResponse>>>>,
    next_call: Cell<u64>,
    pending_commits: PendingCommits,
    rejections: usage::Rejections,
    /// The term in which this node is the active coordinator and has loaded the durable groups. Membership is
    /// unknown before that.
    term: Cell<Option<Term>>,
    /// Deleted topics whose committed offsets have been deleted too.
    cleaned_topics: RefCell<BTreeSet<TopicId>>,
    /// The known queues, so that the members of a queue's group can be evicted when a new queue reuses the
    /// name.
    queues: RefCell<KnownQueues>,
    /// When the timer task wakes up next.
    asleep_until: Cell<Mono>,
    wakeup: Notify,
    /// Notified when this node becomes the active coordinator.
    pub activated: Notify,
}

impl<B: IoBackend> GroupCoordinator<B> {
    pub(crate) fn new(
        shard: Weak<Shard<B>>,
        offsets: ReplicatedStateMachine<B, Offsets>,
        limits: &Limits,
    ) -> GroupCoordinator<B> {
        GroupCoordinator {
            shard,
            offsets,
            groups: RefCell::new(Coordinator::new(Settings::of(limits))),
            shares: ShareGroups::default(),
            pending_calls: RefCell::default(),
            next_call: Cell::new(0),
            pending_commits: PendingCommits::default(),
            rejections: usage::Rejections::default(),
            term: Cell::new(None),
            cleaned_topics: RefCell::default(),
            queues: RefCell::default(),
            asleep_until: Cell::new(Mono(0)),
            wakeup: Notify::new(),
            activated: Notify::new(),
        }
    }

    fn shard(&self) -> Rc<Shard<B>> {
        self.shard.upgrade().expect("the shard owns its group coordinator")
    }

    /// The latest committed metadata on this node, which may be ahead of the shard's view.
    fn latest_view(&self) -> MetadataView {
        self.shard().controller().expect("shard 0 has a controller").view()
    }

    /// Stops serving, and fails all pending requests with `error`.
    pub(crate) fn close(&self, error: &Error) {
        self.term.set(None);
        self.shares.members.take();
        let waiting = self.pending_calls.take();
        waiting.into_values().for_each(|sender| sender.send(Err(error.clone())));
        self.wakeup.notify_one();
    }

    /// Wakes the timer task early, because there may be work.
    pub(crate) fn wake(&self) {
        if self.term.get().is_some() {
            self.wakeup.notify_one();
        }
    }

    fn register_call(&self) -> (CallId, Receiver<Result<AnyGroupResponse>>) {
        let call = CallId(self.next_call.get());
        self.next_call.set(call.0 + 1);
        let (sender, receiver) = oneshot();
        self.pending_calls.borrow_mut().insert(call, sender);
        (call, receiver)
    }

    /// Sends responses that are already decided. A large group gets them in steps, so that acks pass between.
    fn respond(&self, responses: Vec<(CallId, Result<AnyGroupResponse>)>) {
        let mut pending = self.pending_calls.borrow_mut();
        let ready =
            responses.into_iter().filter_map(|(call, response)| Some((pending.remove(&call)?, response)));
        let ready = Vec::from_iter(ready);
        drop(pending);
        if ready.len() <= DELIVERIES_PER_STEP {
            return ready.into_iter().for_each(|(sender, response)| sender.send(response));
        }
        let shard = self.shard();
        drop(self.shard().backend.spawn(async move {
            for (sent, (sender, response)) in (1..).zip(ready) {
                sender.send(response);
                if sent % DELIVERIES_PER_STEP == 0 {
                    yield_to_deliveries(&shard.backend).await;
                }
            }
        }));
    }

    /// Commits a command to the offsets log.
    ///
    /// # Errors
    /// The state machine rejects the command, this node is not the active coordinator, or it is shutting
    /// down.
    pub async fn commit(&self, command: &Command) -> Result<Outcome> {
        let outcome = self.propose(command)?.receive().await.ok_or_else(shutting_down)??;
        // The transaction coordinator logs its own rejections.
        if let Err(error) = &outcome
            && !matches!(command, Command::Transaction(_))
        {
            self.rejections.note(self.shard().backend.now(), error);
        }
        outcome
    }

    /// Proposes a command, ordered after all earlier proposals. The receiver yields its outcome.
    fn propose(&self, command: &Command) -> Result<Receiver<Result<Result<Outcome>>>> {
        let shard = self.shard();
        let receiver = self.offsets.propose(command.encode())?;
        shard.mark_dirty(&self.offsets);
        shard.flush();
        Ok(receiver)
    }

    /// Carries out the effects that the state machine has queued, and logs its events.
    fn apply_effects(&self) {
        events::log(self.groups.borrow_mut().take_events());
        let effects = self.groups.borrow_mut().take_effects();
        let mut responses = Vec::new();
        for effect in effects {
            match effect {
                Effect::Joined(call, response) => {
                    responses.push((call, response.map(AnyGroupResponse::JoinGroup)))
                }
                Effect::Synced(call, response) => {
                    responses.push((call, response.map(AnyGroupResponse::SyncGroup)))
                }
                Effect::HeartbeatResponse(call, response) => {
                    responses.push((call, response.map(AnyGroupResponse::ConsumerHeartbeat)))
                }
                Effect::Store { group, generation, reason } => {
                    self.store_generation(group, generation, reason)
                }
            }
        }
        self.respond(responses);
        let wake = self.groups.borrow().next_wake();
        if wake.is_some_and(|wake| wake < self.asleep_until.get()) {
            self.wakeup.notify_one();
        }
    }

    /// Proposes immediately, so that commits and generations are logged in the order of the decisions.
    fn store_generation(&self, group: SubscriptionName, generation: Generation, reason: StoreReason) {
        let set = SetGeneration { group: group.clone(), bounds: self.bounds(), generation };
        let proposed = self.propose(&Command::SetGeneration(set));
        let shard = self.shard();
        let term = self.term.get();
        drop(self.shard().backend.spawn(async move {
            let result = match proposed {
                Ok(receiver) => {
                    receiver.receive().await.unwrap_or_else(|| Err(shutting_down())).flatten().map(|_| ())
                }
                Err(error) => Err(error),
            };
            // A coordinator that has taken over since then has loaded the durable state itself.
            let is_same_term = |this: &&Self| term.is_some() && this.term.get() == term;
            let Some(this) = shard.group_coordinator().filter(is_same_term) else { return };
            let result = result.inspect_err(|error| this.rejections.note(shard.backend.now(), error));
            this.groups.borrow_mut().stored(this.now(), &group, reason, result);
            this.apply_effects();
        }));
    }

    /// The random bits of a new member's id.
    fn random_member_id(&self) -> u128 {
        let shard = self.shard();
        (u128::from(shard.backend.entropy()) << 64) | u128::from(shard.backend.entropy())
    }

    fn now(&self) -> Now {
        Now { mono: self.shard().backend.now(), wall: self.shard().time().timestamp() }
    }

    fn bounds(&self) -> Bounds {
        let subscriptions_max = u32::try_from(self.shard().limits.consumer_groups_max).unwrap_or(u32::MAX);
        let of_journal = self.shard().log.journal_bytes() / OFFSETS_JOURNAL_DIVISOR;
        Bounds { subscriptions_max, state_bytes_max: OFFSETS_BYTES_MAX.min(of_journal) }
    }
}
