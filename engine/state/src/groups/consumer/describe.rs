//! Descriptions of a consumer-protocol group for admin clients, in the terms of either protocol.

use super::ConsumerGroup;
use super::durable::{CONSUMER, with_topic_names};
use super::embedded::{EmbeddedAssignment, EmbeddedSubscription};
use super::member::Member;
use super::partition_set::by_topic;
use crate::groups::events::{GroupProgress, Stage};
use crate::groups::requests::{
    ConsumerDescription, ConsumerGroupDescription, ConsumerStatus, GroupDescription, GroupStatus,
    MemberDescription,
};
use crate::metadata::MetadataView;
use crate::offsets::Generation;
use flumen_model::{Code, Error, Result};

impl ConsumerGroup {
    pub(in crate::groups) fn status(&self) -> ConsumerStatus {
        let is_settled = |member: &Member| member.epoch == self.assignment_epoch && member.is_complete();
        if self.members.is_empty() {
            ConsumerStatus::Empty
        } else if self.epoch != self.assignment_epoch {
            ConsumerStatus::Assigning
        } else if self.members.values().all(is_settled) {
            ConsumerStatus::Stable
        } else {
            ConsumerStatus::Reconciling
        }
    }

    pub(in crate::groups) fn progress(&self) -> GroupProgress {
        let stage = match self.status() {
            ConsumerStatus::Assigning => Stage::Assigning,
            ConsumerStatus::Reconciling => Stage::Reconciling,
            ConsumerStatus::Empty | ConsumerStatus::Stable => Stage::Done,
        };
        GroupProgress { protocol: "consumer", generation: self.epoch, members: self.members.len(), stage }
    }

    pub(in crate::groups) fn describe(&self) -> ConsumerGroupDescription {
        let member = |(id, member): (&str, &Member)| ConsumerDescription {
            member: id.into(),
            instance: member.instance.clone(),
            epoch: member.epoch,
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            topics: member.subscription.names.clone(),
            pattern: member.subscription.pattern.clone(),
            assigned: by_topic(member.assigned.keys()),
            target: by_topic(member.target.iter()),
            is_classic: member.classic.is_some(),
        };
        ConsumerGroupDescription {
            status: self.status(),
            epoch: self.epoch,
            assignment_epoch: self.assignment_epoch,
            assignor: self.assignor.name().into(),
            members: self.members_by_id().map(member).collect(),
        }
    }

    /// The description for clients that only know the classic protocol.
    pub(in crate::groups) fn describe_as_classic(&self, topics: &MetadataView) -> GroupDescription {
        let member = |(id, member): (&str, &Member)| MemberDescription {
            member: id.into(),
            instance: member.instance.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: EmbeddedSubscription::write(member.subscription.names.iter(), &[]),
            assignment: EmbeddedAssignment::write(&with_topic_names(member.assigned.keys(), topics), &[]),
        };
        GroupDescription {
            status: self.status().as_classic(),
            protocol_type: CONSUMER.into(),
            protocol: self.assignor.name().into(),
            members: self.members_by_id().map(member).collect(),
        }
    }

    /// Checks whether the committed offsets of a topic may be deleted.
    pub(in crate::groups) fn check_delete_offsets(&self, topic: &str, topics: &MetadataView) -> Result<()> {
        let id = topics.topic(topic).map(|topic| topic.id);
        let is_read = self.members.values().any(|member| {
            let found = self.subscriptions.get(&member.subscription);
            let is_found = id.is_some_and(|id| found.is_some_and(|found| found.contains(&id)));
            is_found || member.subscription.names.binary_search_by(|name| (**name).cmp(topic)).is_ok()
        });
        if !is_read && self.patterns.are_resolved() {
            return Ok(());
        }
        let message =
            format!("cannot delete offsets of topic {topic} while members of the group are subscribed to it");
        Err(Error::new(Code::GroupSubscribed, message))
    }

    /// Whether the target assignment is current and no member is subscribed to the topic.
    pub(in crate::groups) fn is_unsubscribed_from(&self, topic: &str, topics: &MetadataView) -> bool {
        self.epoch == self.assignment_epoch && self.check_delete_offsets(topic, topics).is_ok()
    }
}

impl ConsumerStatus {
    /// The closest state of the classic protocol.
    pub(in crate::groups) fn as_classic(self) -> GroupStatus {
        match self {
            ConsumerStatus::Empty => GroupStatus::Empty,
            ConsumerStatus::Assigning => GroupStatus::PreparingRebalance,
            ConsumerStatus::Reconciling => GroupStatus::CompletingRebalance,
            ConsumerStatus::Stable => GroupStatus::Stable,
        }
    }
}

/// Describes an empty group whose last members used the consumer protocol.
pub(in crate::groups) fn describe_empty(last: &Generation) -> ConsumerGroupDescription {
    ConsumerGroupDescription {
        status: ConsumerStatus::Empty,
        epoch: last.number,
        assignment_epoch: last.number,
        assignor: last.protocol.clone(),
        members: Vec::new(),
    }
}
