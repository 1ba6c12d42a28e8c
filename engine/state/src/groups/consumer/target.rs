//! What everybody shall have: looked for whenever the members, what they want or its topics change, and told to nobody before it
//! is durable. What changes meanwhile waits for the next one.

use super::ConsumerGroup;
use super::assignor::{Assignor, Wish};
use super::patterns::MatchBudget;
use super::share::{Partitions, Place, Share, Topics};
use super::wanted::Wanted;
use crate::groups::classic_group::Context;
use crate::groups::coordinator::{Effect, StoreReason};
use crate::metadata::MetadataView;
use flumen_model::node::limits::{GROUP_LOOK_AGAIN, GROUP_SHARE_PAUSE};
use flumen_model::{Code, Error, Mono, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// A target that could not be stored is tried again after this long.
const AGAIN: Duration = Duration::from_secs(1);

/// A target that is about to be durable.
#[derive(Debug)]
pub(super) struct Next {
    pub(super) epoch: i32,
    pub(super) assignor: Assignor,
    pub(super) shares: BTreeMap<Box<str>, Share>,
    /// What is free once it is durable.
    left: Vec<Place>,
    /// Whether anything of the group was durable before.
    was_stored: bool,
}

impl ConsumerGroup {
    /// A member wants something; tells whether that is new.
    pub(super) fn want(&mut self, topics: &MetadataView, id: &str, wanted: Wanted) -> bool {
        let member = self.members.get_mut(id).expect("it was looked at");
        if *member.wanted == wanted && self.wants.contains_key(&member.wanted) {
            return false;
        }
        member.wanted = match self.wants.get_key_value(&wanted) {
            Some((known, _)) => known.clone(),
            None => {
                wanted.pattern.iter().for_each(|pattern| self.patterns.add(pattern));
                let found = wanted.find(topics, &self.patterns);
                let wanted = Rc::new(wanted);
                self.partitions.extend(counted(&found, topics));
                self.wants.insert(wanted.clone(), Rc::new(found));
                wanted
            }
        };
        true
    }

    /// Drops the subscriptions that no member has any more.
    fn drop_unused(&mut self) {
        let count = self.wants.len();
        self.wants.retain(|wanted, _| Rc::strong_count(wanted) > 1);
        if self.wants.len() < count {
            let used: BTreeSet<&str> =
                self.wants.keys().filter_map(|wanted| wanted.pattern.as_deref()).collect();
            self.patterns.retain(|pattern| used.contains(pattern));
        }
    }

    /// Looks for the wanted topics again when there may be others, and tells whether there are.
    pub(super) fn look(&mut self, context: &mut Context<'_>) -> bool {
        if context.topics.version() == self.seen || context.now < self.look_from {
            self.match_patterns(context.topics, context.matching, context.now);
            return false;
        }
        self.look_from = context.now.plus(GROUP_LOOK_AGAIN);
        self.seen = context.topics.version();
        self.drop_unused();
        self.patterns.invalidate(self.seen);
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
        let (mut partitions, mut is_changed) = (Partitions::new(), false);
        for (wanted, known) in &mut self.wants {
            let found = wanted.find(topics, &self.patterns);
            partitions.extend(counted(&found, topics));
            if found != **known {
                (*known, is_changed) = (Rc::new(found), true);
            }
        }
        is_changed |= partitions.iter().any(|(topic, count)| self.partitions.get(topic) != Some(count));
        let has_target = self.next.as_ref().map_or(self.assignment_epoch, |next| next.epoch) == self.epoch;
        if is_changed && has_target {
            self.epoch = super::next(self.epoch);
        }
        self.partitions = partitions;
        is_changed
    }

    /// Whether the group needs a new target, and one can be computed.
    pub(super) fn wants_target(&self) -> bool {
        // Before its pattern is matched, a member would lose all of its partitions.
        self.epoch != self.assignment_epoch
            && (self.is_stored || !self.members.is_empty())
            && self.patterns.are_resolved()
    }

    /// Shares the partitions anew if that is needed and can be now, and has it stored.
    pub(super) fn share(&mut self, context: &mut Context<'_>) {
        if self.next.is_some() || !self.wants_target() || context.now < self.share_from {
            return;
        }
        let members = self.members.iter().map(|(id, member)| Wish {
            id,
            instance: member.instance.as_deref(),
            topics: self.wants.get(&member.wanted).map_or(&NOTHING, |topics| &**topics),
            before: &member.target,
        });
        let members: Vec<Wish<'_>> = members.collect();
        let assignor = Assignor::chosen(self.members.values().filter_map(|member| member.assignor));
        let shares = assignor.share(&members, &self.partitions);
        let shares = self.members.keys().cloned().zip(shares).collect();
        let (left, was_stored) = (std::mem::take(&mut self.left), self.is_stored);
        let next = Next { epoch: self.epoch, assignor, shares, left, was_stored };
        let generation = self.kept(&next, context);
        // A large group takes in many members at once.
        self.share_from = context.now.plus(GROUP_SHARE_PAUSE * self.members.len() as u32);
        (self.next, self.is_stored) = (Some(next), true);
        let why = StoreReason::TargetComputed { epoch: self.epoch };
        context.out.push(Effect::Store { group: context.name.clone(), generation, reason: why });
    }

    /// A target is durable, or cannot be.
    pub(in crate::groups) fn stored(&mut self, context: &mut Context<'_>, epoch: i32, result: Result<()>) {
        let Some(next) = self.next.take_if(|next| next.epoch == epoch) else { return };
        match result {
            Ok(()) => self.hold_to(context, next),
            Err(error) => {
                self.left.extend(next.left);
                self.is_stored = next.was_stored;
                self.fail(context, &error);
            }
        }
        self.share(context);
    }

    fn hold_to(&mut self, context: &mut Context<'_>, mut next: Next) {
        (self.assignment_epoch, self.assignor) = (next.epoch, next.assignor);
        self.release(next.left.iter());
        for (id, member) in &mut self.members {
            // Whoever came since is in the next one.
            member.target = next.shares.remove(id).unwrap_or_default();
        }
        let waiting = self.members.iter().filter(|(_, member)| member.waiting.is_some());
        let waiting: Vec<Box<str>> = waiting.map(|(id, _)| id.clone()).collect();
        waiting.iter().for_each(|id| self.respond(context, id));
    }

    /// The old target holds. Whoever waits for the new one is told why there is none; a new member is none yet. Where only room
    /// lacks, which ends a client, members go on with what they have.
    fn fail(&mut self, context: &mut Context<'_>, error: &Error) {
        self.share_from = context.now.plus(AGAIN);
        let (mut refused, mut go_on) = (Vec::new(), Vec::new());
        for (id, member) in &mut self.members {
            if let Some(waiting) = &mut member.waiting
                && error.code == Code::LimitReached
                && member.epoch > 0
            {
                waiting.epoch = self.assignment_epoch;
                go_on.push(id.clone());
            } else if let Some(waiting) = member.waiting.take() {
                context.reject(waiting.call, member.classic.is_some(), error.clone());
                member.renew(context.now);
                refused.extend((member.epoch == 0 && member.assigned.is_empty()).then(|| id.clone()));
            }
        }
        refused.iter().for_each(|id| self.remove(context, id));
        go_on.iter().for_each(|id| self.respond(context, id));
    }
}

static NOTHING: Topics = Topics::new();

/// How many partitions these topics have.
fn counted(found: &Topics, topics: &MetadataView) -> Vec<(flumen_model::TopicId, u32)> {
    let counted = found.iter().filter_map(|topic| topics.topic_by_id(*topic));
    counted.map(|topic| (topic.id, topic.partitions.len() as u32)).collect()
}
