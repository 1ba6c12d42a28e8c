//! The target assignment of a consumer-protocol group. It is recomputed when the members, their subscriptions
//! or the subscribed topics change, and is made durable before any member receives it. Changes that arrive
//! meanwhile go into the next one.

use super::ConsumerGroup;
use super::assignor::{Assignor, MemberSpec};
use super::partition_set::{PartitionCounts, PartitionSet, TopicPartition, Topics};
use super::patterns::MatchBudget;
use super::subscription::TopicSubscription;
use crate::groups::classic_group::Context;
use crate::groups::coordinator::{Effect, StoreReason};
use crate::metadata::MetadataView;
use flumen_model::node::limits::{GROUP_ASSIGNMENT_DELAY_PER_MEMBER, GROUP_TOPIC_REFRESH_INTERVAL};
use flumen_model::{Code, Error, Mono, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The delay before retrying a target assignment that could not be stored.
const STORE_RETRY: Duration = Duration::from_secs(1);

/// A target assignment that is being stored.
#[derive(Debug)]
pub(super) struct PendingTarget {
    pub(super) epoch: i32,
    pub(super) assignor: Assignor,
    pub(super) assignments: BTreeMap<Box<str>, PartitionSet>,
    /// Partitions of removed members, which become free once this target is durable.
    orphaned: Vec<TopicPartition>,
    /// Whether the group had a durable generation before.
    was_stored: bool,
}

impl ConsumerGroup {
    /// Sets a member's subscription. Returns whether it changed.
    pub(super) fn subscribe(
        &mut self,
        topics: &MetadataView,
        id: &str,
        subscription: TopicSubscription,
    ) -> bool {
        let member = self.members.get_mut(id).expect("the member was checked");
        if *member.subscription == subscription && self.subscriptions.contains_key(&member.subscription) {
            return false;
        }
        member.subscription = match self.subscriptions.get_key_value(&subscription) {
            Some((known, _)) => known.clone(),
            None => {
                subscription.pattern.iter().for_each(|pattern| self.patterns.add(pattern));
                let found = subscription.resolve(topics, &self.patterns);
                let subscription = Rc::new(subscription);
                self.partitions.extend(partition_counts(&found, topics));
                self.subscriptions.insert(subscription.clone(), Rc::new(found));
                subscription
            }
        };
        true
    }

    /// Drops the subscriptions that no member has any more.
    fn drop_unused(&mut self) {
        let count = self.subscriptions.len();
        self.subscriptions.retain(|subscription, _| Rc::strong_count(subscription) > 1);
        if self.subscriptions.len() < count {
            let used: BTreeSet<&str> = self
                .subscriptions
                .keys()
                .filter_map(|subscription| subscription.pattern.as_deref())
                .collect();
            self.patterns.retain(|pattern| used.contains(pattern));
        }
    }

    /// Resolves the subscriptions again if the metadata has changed. Returns whether their topics or
    /// partition counts changed.
    pub(super) fn check_metadata(&mut self, context: &mut Context<'_>) -> bool {
        if context.topics.version() == self.metadata_version || context.now < self.refresh_not_before {
            self.match_patterns(context.topics, context.matching, context.now);
            return false;
        }
        self.refresh_not_before = context.now.plus(GROUP_TOPIC_REFRESH_INTERVAL);
        self.metadata_version = context.topics.version();
        self.drop_unused();
        self.patterns.invalidate(self.metadata_version);
        self.patterns.advance(context.topics, context.matching, context.now);
        self.refresh(context.topics)
    }

    /// Does a slice of the pattern matching that is outstanding.
    pub(super) fn match_patterns(&mut self, topics: &MetadataView, budget: &mut MatchBudget, now: Mono) {
        self.drop_unused();
        if self.patterns.advance(topics, budget, now) {
            self.refresh(topics);
        }
    }

    /// Resolves all subscriptions to topics again. Returns whether that needs a new target.
    fn refresh(&mut self, topics: &MetadataView) -> bool {
        let mut partitions = PartitionCounts::new();
        let mut is_changed = false;
        for (subscription, known) in &mut self.subscriptions {
            let found = subscription.resolve(topics, &self.patterns);
            partitions.extend(partition_counts(&found, topics));
            if found != **known {
                *known = Rc::new(found);
                is_changed = true;
            }
        }
        is_changed |= partitions.iter().any(|(topic, count)| self.partitions.get(topic) != Some(count));
        let has_target =
            self.pending_target.as_ref().map_or(self.assignment_epoch, |next| next.epoch) == self.epoch;
        if is_changed && has_target {
            self.epoch = super::next(self.epoch);
        }
        self.partitions = partitions;
        is_changed
    }

    /// Whether the group needs a new target, and one can be computed.
    pub(super) fn needs_target(&self) -> bool {
        // Before its pattern is matched, a member would lose all of its partitions.
        self.epoch != self.assignment_epoch
            && (self.is_stored || !self.members.is_empty())
            && self.patterns.are_resolved()
    }

    /// Computes a new target assignment and starts storing it, if one is needed and none is pending or
    /// rate-limited.
    pub(super) fn compute_target(&mut self, context: &mut Context<'_>) {
        if self.pending_target.is_some() || !self.needs_target() || context.now < self.assign_not_before {
            return;
        }
        let members = self.members.iter().map(|(id, member)| MemberSpec {
            id,
            instance: member.instance.as_deref(),
            topics: self.subscriptions.get(&member.subscription).map_or(&NO_TOPICS, |topics| &**topics),
            previous: &member.target,
        });
        let members: Vec<MemberSpec<'_>> = members.collect();
        let assignor = Assignor::chosen(self.members.values().filter_map(|member| member.assignor));
        let assignments = assignor.assign(&members, &self.partitions);
        let assignments = self.members.keys().cloned().zip(assignments).collect();
        let left = std::mem::take(&mut self.orphaned);
        let was_stored = self.is_stored;
        let next = PendingTarget { epoch: self.epoch, assignor, assignments, orphaned: left, was_stored };
        let generation = self.to_generation(&next, context);
        // The pause grows with the group, so that a large group batches many joins into one target.
        self.assign_not_before =
            context.now.plus(GROUP_ASSIGNMENT_DELAY_PER_MEMBER * self.members.len() as u32);
        self.pending_target = Some(next);
        self.is_stored = true;
        let reason = StoreReason::TargetComputed { epoch: self.epoch };
        context.out.push(Effect::Store { group: context.name.clone(), generation, reason });
    }

    /// Handles the result of storing a target assignment.
    pub(in crate::groups) fn stored(&mut self, context: &mut Context<'_>, epoch: i32, result: Result<()>) {
        let Some(next) = self.pending_target.take_if(|next| next.epoch == epoch) else { return };
        match result {
            Ok(()) => self.install_target(context, next),
            Err(error) => {
                self.orphaned.extend(next.orphaned);
                self.is_stored = next.was_stored;
                self.fail(context, &error);
            }
        }
        self.compute_target(context);
    }

    fn install_target(&mut self, context: &mut Context<'_>, mut next: PendingTarget) {
        self.assignment_epoch = next.epoch;
        self.assignor = next.assignor;
        self.release(next.orphaned.iter());
        for (id, member) in &mut self.members {
            // Members that joined in the meantime are part of the next target.
            member.target = next.assignments.remove(id).unwrap_or_default();
        }
        let waiting = self.members.iter().filter(|(_, member)| member.waiting.is_some());
        let waiting: Vec<Box<str>> = waiting.map(|(id, _)| id.clone()).collect();
        waiting.iter().for_each(|id| self.respond(context, id));
    }

    /// Keeps the old target after a failed store. Waiting members receive the error, and new ones are
    /// removed. The exception is a capacity limit: that error is fatal to a client, so existing members
    /// continue with their current assignment.
    fn fail(&mut self, context: &mut Context<'_>, error: &Error) {
        self.assign_not_before = context.now.plus(STORE_RETRY);
        let mut refused = Vec::new();
        let mut continuing = Vec::new();
        for (id, member) in &mut self.members {
            if let Some(waiting) = &mut member.waiting
                && error.code == Code::LimitReached
                && member.epoch > 0
            {
                waiting.epoch = self.assignment_epoch;
                continuing.push(id.clone());
            } else if let Some(waiting) = member.waiting.take() {
                context.reject(waiting.call, member.classic.is_some(), error.clone());
                member.renew(context.now);
                refused.extend((member.epoch == 0 && member.assigned.is_empty()).then(|| id.clone()));
            }
        }
        refused.iter().for_each(|id| self.remove(context, id));
        continuing.iter().for_each(|id| self.respond(context, id));
    }
}

static NO_TOPICS: Topics = Topics::new();

/// The partition counts of these topics.
fn partition_counts(found: &Topics, topics: &MetadataView) -> Vec<(flumen_model::TopicId, u32)> {
    let partition_counts = found.iter().filter_map(|topic| topics.topic_by_id(*topic));
    partition_counts.map(|topic| (topic.id, topic.partitions.len() as u32)).collect()
}
