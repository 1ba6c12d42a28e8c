//! The durable state of a consumer-protocol group: its target assignment, stored as a classic generation so
//! that every release can read it. A generation without a leader belongs to the consumer protocol. The first
//! protocol of a consumer-protocol member is `consumer` and holds its topics, assignor and pattern. The
//! protocols that all classic members support follow, so that an older coordinator finds a common one. The
//! user data of an assignment lists the partitions that the member owned outside of its target, and may still
//! own.

use super::ConsumerGroup;
use super::assignor::Assignor;
use super::embedded::{EmbeddedAssignment, EmbeddedSubscription, NamedPartitions};
use super::member::{Member, OwnedPartitions, embedded_subscription};
use super::partition_set::{PartitionSet, TopicPartition, by_topic};
use super::patterns::MatchBudget;
use super::subscriber::Subscriber;
use super::subscription::TopicSubscription;
use super::target::PendingTarget;
use crate::groups::classic_group::Context;
use crate::groups::member::millis;
use crate::metadata::MetadataView;
use crate::offsets::{Generation, Protocol};
use bytes::Bytes;
use flumen_model::{Mono, TopicId};
use std::collections::BTreeSet;
use std::rc::Rc;

/// The protocol type of all members.
pub(super) const CONSUMER: &str = "consumer";
/// Set in the stored assignor if the member's identity precedes its pattern.
const HAS_SUBSCRIBER: u8 = 0x80;

/// Whether a generation is a target assignment of the consumer protocol, rather than a classic leader's
/// assignment.
pub(in crate::groups) fn is_consumer_protocol(generation: &Generation) -> bool {
    generation.leader.is_empty() && !generation.protocol.is_empty()
}

/// The existing topics of which a generation's members were assigned partitions, in either protocol. Unlike a
/// group's description, it lasts through a rebalance.
pub fn assigned_topics(generation: &Generation, topics: &MetadataView) -> BTreeSet<TopicId> {
    let consumers = generation.members.iter().filter(|_| &*generation.protocol_type == CONSUMER);
    consumers
        .filter_map(|member| EmbeddedAssignment::read(&member.assignment))
        .flat_map(|assignment| assignment.partitions)
        .filter(|(_, partitions)| !partitions.is_empty())
        .filter_map(|(name, _)| Some(topics.topic(&name)?.id))
        .collect()
}

impl ConsumerGroup {
    /// Encodes the group with a new target assignment for storage.
    pub(super) fn to_generation(&self, next: &PendingTarget, context: &Context<'_>) -> Generation {
        let common = self.common_protocols();
        let member = |(id, member): (&str, &Member)| {
            let target = &next.assignments[id];
            // Until the new target is durable, the member may still receive any partition of its old one.
            let before = member.holds().chain(&member.target);
            let beyond: PartitionSet = before.filter(|place| !target.contains(*place)).copied().collect();
            let beyond = match beyond.is_empty() {
                true => Bytes::new(),
                false => EmbeddedAssignment::write(&with_topic_names(beyond.iter(), context.topics), &[]),
            };
            let assignment =
                EmbeddedAssignment::write(&with_topic_names(target.iter(), context.topics), &beyond);
            let protocols = member.classic.clone().unwrap_or_else(|| protocols(member, &common));
            member.stored(id, assignment, protocols)
        };
        Generation {
            number: next.epoch,
            since: context.wall,
            protocol_type: CONSUMER.into(),
            protocol: next.assignor.name().into(),
            leader: Box::default(),
            members: self.members_by_id().map(member).collect(),
        }
    }

    /// The protocols that all classic members support.
    pub(super) fn common_protocols(&self) -> Vec<Box<str>> {
        let Some(first) = self.members.values().find_map(|member| member.classic.as_ref()) else {
            return Vec::new();
        };
        let names = first.iter().map(|protocol| &protocol.name);
        names.filter(|name| self.members.values().all(|member| member.supports(name))).cloned().collect()
    }

    /// Restores a group after a coordinator failover, or upgrades a classic group. Each member's owned
    /// partitions are unconfirmed until it reports them. `None` if the metadata of a classic member is not in
    /// Kafka's consumer format.
    pub(in crate::groups) fn from_generation(
        generation: &Generation,
        now: Mono,
        topics: &MetadataView,
        matching: &mut MatchBudget,
    ) -> Option<ConsumerGroup> {
        let mut group = ConsumerGroup::new(generation.number, true);
        group.assignor = Assignor::of_name(&generation.protocol).unwrap_or_default();
        for stored in &generation.members {
            let subscription = embedded_subscription(&stored.protocols)?;
            let assignment = EmbeddedAssignment::read(&stored.assignment)?;
            // The coordinator cannot interpret the user data of a custom client-side assignor.
            if !(assignment.user_data.is_empty() || is_consumer_protocol(generation)) {
                return None;
            }
            let is_own = is_consumer_protocol(generation) && &*stored.protocols[0].name == CONSUMER;
            let Preferences { assignor, subscriber, pattern } =
                Preferences::read(&subscription.user_data).filter(|_| is_own).unwrap_or_default();
            let target = with_topic_ids(&assignment.partitions, topics);
            let beyond = if is_consumer_protocol(generation) {
                EmbeddedAssignment::read(&assignment.user_data)?.partitions
            } else {
                subscription.owned
            };
            let beyond = with_topic_ids(&beyond, topics).into_iter().filter(|place| !target.contains(place));
            let member = Member {
                instance: stored.instance.clone(),
                client_id: stored.client_id.clone(),
                client_host: stored.client_host.clone(),
                session_ms: stored.session_timeout_ms,
                rebalance_ms: stored.rebalance_timeout_ms,
                subscription: Rc::default(),
                assignor,
                epoch: generation.number,
                previous_epoch: generation.number,
                assigned: target.iter().map(|place| (*place, 0)).collect(),
                revoking: beyond.map(|place| (place, 0)).collect::<OwnedPartitions>(),
                target,
                is_unconfirmed: true,
                has_left_temporarily: false,
                session_deadline: now.plus(millis(stored.session_timeout_ms)),
                rebalance_deadline: None,
                waiting: None,
                classic: (!is_own).then(|| stored.protocols.clone()),
            };
            group.hold(member.holds());
            group.put(stored.id.clone(), member);
            group.subscribe(
                topics,
                &stored.id,
                TopicSubscription::new(subscription.topics, pattern.as_deref(), subscriber),
            );
        }
        group.metadata_version = topics.version();
        group.match_patterns(topics, matching, now);
        // The stored target was computed with these matches; the comparison below finds a real difference.
        group.epoch = generation.number;
        // Partitions may have been added since the target was computed.
        let shared: PartitionSet =
            group.members.values().flat_map(|member| &member.target).copied().collect();
        if shared.len() != group.partitions.values().map(|count| *count as usize).sum::<usize>() {
            group.epoch = super::next(group.epoch);
        }
        Some(group)
    }
}

/// The stored protocols of a consumer-protocol member: its own, then those that the classic members have in
/// common.
fn protocols(member: &Member, common: &[Box<str>]) -> Vec<Protocol> {
    let mut preferences = vec![member.assignor.map_or(0, |assignor| 1 + assignor as u8)];
    if let Some(subscriber) = &member.subscription.subscriber {
        preferences[0] |= HAS_SUBSCRIBER;
        subscriber.put(&mut preferences);
    }
    preferences.extend(member.subscription.pattern.as_deref().unwrap_or_default().bytes());
    let own = Protocol {
        name: CONSUMER.into(),
        metadata: EmbeddedSubscription::write(member.subscription.names.iter(), &preferences),
    };
    let subscription = EmbeddedSubscription::write(member.subscription.names.iter(), &[]);
    let others = common.iter().filter(|name| &***name != CONSUMER);
    let others = others.map(|name| Protocol { name: name.clone(), metadata: subscription.clone() });
    std::iter::once(own).chain(others).collect()
}

/// The user data of a consumer-protocol member's own protocol.
#[derive(Default)]
struct Preferences {
    assignor: Option<Assignor>,
    subscriber: Option<Subscriber>,
    pattern: Option<String>,
}

impl Preferences {
    fn read(bytes: &[u8]) -> Option<Preferences> {
        let (first, rest) = bytes.split_first()?;
        let assignor = match first & !HAS_SUBSCRIBER {
            1 => Some(Assignor::Uniform),
            2 => Some(Assignor::Range),
            _ => None,
        };
        let (subscriber, pattern) = match first & HAS_SUBSCRIBER {
            0 => (None, rest),
            _ => Subscriber::read(rest).map(|(subscriber, rest)| (Some(subscriber), rest))?,
        };
        Some(Preferences { assignor, subscriber, pattern: String::from_utf8(pattern.to_vec()).ok() })
    }
}

/// Groups partitions by topic name, omitting deleted topics.
pub(super) fn with_topic_names<'a>(
    places: impl Iterator<Item = &'a TopicPartition>,
    topics: &MetadataView,
) -> NamedPartitions {
    let known = by_topic(places).into_iter();
    let known =
        known.filter_map(|(topic, numbers)| Some((topics.topic_by_id(topic)?.name.as_str().into(), numbers)));
    known.collect()
}

/// Resolves topic names to ids, omitting partitions that do not exist.
pub(super) fn with_topic_ids(named: &NamedPartitions, topics: &MetadataView) -> PartitionSet {
    let known = named.iter().filter_map(|(name, numbers)| Some((topics.topic(name)?, numbers)));
    let each = known.flat_map(|(topic, numbers)| numbers.iter().map(move |number| (topic, *number)));
    each.filter(|(topic, number)| topic.partition(*number).is_some())
        .map(|(topic, number)| (topic.id, number))
        .collect()
}
