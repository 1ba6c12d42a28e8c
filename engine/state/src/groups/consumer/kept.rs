//! What is durable of a group: its target, in the form of a generation of the classic protocol, so that every release reads it.
//! One without a leader is this protocol's. A member's first protocol is then `consumer`, with what it wants, its assignor and
//! its expression; beside it stand those that all classic members know, so that an older coordinator finds one for all. Behind a
//! member's partitions stands what it had beyond them when they were shared: it may have that still.

use super::ConsumerGroup;
use super::assignor::Assignor;
use super::embedded::{EmbeddedAssignment, EmbeddedSubscription, NamedPartitions};
use super::member::{Held, Member, embedded_subscription};
use super::patterns::MatchBudget;
use super::share::{Place, Share, by_topic};
use super::target::Next;
use super::wanted::Wanted;
use crate::groups::classic_group::Context;
use crate::groups::member::millis;
use crate::metadata::MetadataView;
use crate::offsets::{Generation, Protocol};
use bytes::Bytes;
use flumen_model::Mono;
use std::rc::Rc;

/// The type of all members.
pub(super) const CONSUMER: &str = "consumer";

/// Whether a generation is a target of this protocol, and not one that a member assigned.
pub(in crate::groups) fn is_of_consumers(generation: &Generation) -> bool {
    generation.leader.is_empty() && !generation.protocol.is_empty()
}

impl ConsumerGroup {
    /// The group with a new target, as it is stored.
    pub(super) fn kept(&self, next: &Next, context: &Context<'_>) -> Generation {
        let common = self.common_protocols();
        let member = |(id, member): (&str, &Member)| {
            let target = &next.shares[id];
            // It may be given all of its old target until this one is durable.
            let before = member.holds().chain(&member.target);
            let beyond: Share = before.filter(|place| !target.contains(*place)).copied().collect();
            let beyond = match beyond.is_empty() {
                true => Bytes::new(),
                false => EmbeddedAssignment::write(&named(beyond.iter(), context.topics), &[]),
            };
            let assignment = EmbeddedAssignment::write(&named(target.iter(), context.topics), &beyond);
            let subscription = member.classic.clone().unwrap_or_else(|| protocols(member, &common));
            member.stored(id, assignment, subscription)
        };
        Generation {
            number: next.epoch,
            since: context.wall,
            protocol_type: CONSUMER.into(),
            protocol: next.assignor.name().into(),
            leader: Box::default(),
            members: self.each().map(member).collect(),
        }
    }

    /// The protocols that all classic members know.
    pub(super) fn common_protocols(&self) -> Vec<Box<str>> {
        let Some(first) = self.members.values().find_map(|member| member.classic.as_ref()) else {
            return Vec::new();
        };
        let names = first.iter().map(|protocol| &protocol.name);
        names.filter(|name| self.members.values().all(|member| member.knows(name))).cloned().collect()
    }

    /// A group that another coordinator had, or one whose members have assigned partitions themselves until now. What they
    /// have is a guess until they say so. `None` when what classic members say is not Kafka's.
    pub(in crate::groups) fn taken_over(
        generation: &Generation,
        now: Mono,
        topics: &MetadataView,
        matching: &mut MatchBudget,
    ) -> Option<ConsumerGroup> {
        let mut group = ConsumerGroup::new(generation.number, true);
        group.assignor = Assignor::of_name(&generation.protocol).unwrap_or_default();
        for kept in &generation.members {
            let (subscription, assignment) =
                (embedded_subscription(&kept.protocols)?, EmbeddedAssignment::read(&kept.assignment)?);
            // An assignor of the clients' own has something to say that nobody here understands.
            if !(assignment.user_data.is_empty() || is_of_consumers(generation)) {
                return None;
            }
            let is_own = is_of_consumers(generation) && &*kept.protocols[0].name == CONSUMER;
            let (assignor, pattern) = if is_own { wish(&subscription.user_data) } else { (None, None) };
            let target = found(&assignment.partitions, topics);
            let beyond = if is_of_consumers(generation) {
                EmbeddedAssignment::read(&assignment.user_data)?.partitions
            } else {
                subscription.owned
            };
            let beyond = found(&beyond, topics).into_iter().filter(|place| !target.contains(place));
            let member = Member {
                instance: kept.instance.clone(),
                client_id: kept.client_id.clone(),
                client_host: kept.client_host.clone(),
                session_ms: kept.session_timeout_ms,
                rebalance_ms: kept.rebalance_timeout_ms,
                wanted: Rc::default(),
                assignor,
                epoch: generation.number,
                epoch_before: generation.number,
                assigned: target.iter().map(|place| (*place, 0)).collect(),
                revoking: beyond.map(|place| (place, 0)).collect::<Held>(),
                target,
                is_guess: true,
                is_away: false,
                alive_until: now.plus(millis(kept.session_timeout_ms)),
                moves_until: None,
                waiting: None,
                classic: (!is_own).then(|| kept.protocols.clone()),
            };
            group.hold(member.holds());
            group.put(kept.id.clone(), member);
            group.want(topics, &kept.id, Wanted::new(subscription.topics, pattern.as_deref()));
        }
        group.seen = topics.version();
        group.match_patterns(topics, matching, now);
        // The stored target was computed with these matches; the comparison below finds a real difference.
        group.epoch = generation.number;
        // Partitions may have come that nobody had seen.
        let shared: Share = group.members.values().flat_map(|member| &member.target).copied().collect();
        if shared.len() != group.partitions.values().map(|count| *count as usize).sum::<usize>() {
            group.epoch = super::next(group.epoch);
        }
        Some(group)
    }
}

/// What a member of this protocol would say in those that others know.
fn protocols(member: &Member, common: &[Box<str>]) -> Vec<Protocol> {
    let mut wish = vec![member.assignor.map_or(0, |assignor| 1 + assignor as u8)];
    wish.extend(member.wanted.pattern.as_deref().unwrap_or_default().bytes());
    let own = Protocol {
        name: CONSUMER.into(),
        metadata: EmbeddedSubscription::write(member.wanted.names.iter(), &wish),
    };
    let subscription = EmbeddedSubscription::write(member.wanted.names.iter(), &[]);
    let others = common.iter().filter(|name| &***name != CONSUMER);
    let others = others.map(|name| Protocol { name: name.clone(), metadata: subscription.clone() });
    std::iter::once(own).chain(others).collect()
}

/// A member's assignor and its expression.
fn wish(bytes: &[u8]) -> (Option<Assignor>, Option<String>) {
    let Some((assignor, pattern)) = bytes.split_first() else { return (None, None) };
    let assignor = match assignor {
        1 => Some(Assignor::Uniform),
        2 => Some(Assignor::Range),
        _ => None,
    };
    (assignor, String::from_utf8(pattern.to_vec()).ok())
}

/// Partitions by the names of their topics, without those that are deleted.
pub(super) fn named<'a>(places: impl Iterator<Item = &'a Place>, topics: &MetadataView) -> NamedPartitions {
    let known = by_topic(places).into_iter();
    let known =
        known.filter_map(|(topic, numbers)| Some((topics.topic_by_id(topic)?.name.as_str().into(), numbers)));
    known.collect()
}

/// The partitions that there are of those that are named.
pub(super) fn found(named: &NamedPartitions, topics: &MetadataView) -> Share {
    let known = named.iter().filter_map(|(name, numbers)| Some((topics.topic(name)?, numbers)));
    let each = known.flat_map(|(topic, numbers)| numbers.iter().map(move |number| (topic, *number)));
    each.filter(|(topic, number)| topic.partition(*number).is_some())
        .map(|(topic, number)| (topic.id, number))
        .collect()
}
