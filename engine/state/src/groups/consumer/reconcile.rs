//! Reconciliation of a member's owned partitions with its target assignment. The member first revokes
//! partitions and confirms that, then acquires those that are free. A partition is never assigned while
//! another member owns it, or may own it.

use super::ConsumerGroup;
use super::member::{Member, OwnedPartitions};
use super::partition_set::{PartitionSet, TopicPartition, by_topic};
use crate::groups::classic_group::Context;
use crate::groups::coordinator::Effect;
use crate::groups::member::millis;
use crate::groups::requests::HeartbeatResponse;
use flumen_model::Mono;

impl ConsumerGroup {
    /// Responds to a member's pending request if the target assignment that it needs is durable.
    pub(super) fn respond(&mut self, context: &mut Context<'_>, id: &str) {
        let target = self.assignment_epoch;
        let Some(member) = self.members.get_mut(id) else { return };
        let Some(waiting) = member.waiting.take_if(|waiting| waiting.epoch <= target) else { return };
        let is_changed = self.reconcile(id, waiting.owned.as_ref(), context.now);
        let member = self.members.get_mut(id).expect("reconciling keeps the member");
        member.renew(context.now);
        if member.classic.is_some() {
            let joined = self.joined(id);
            context.out.push(Effect::Joined(waiting.call, Ok(joined)));
            return;
        }
        let response = HeartbeatResponse {
            member: id.into(),
            epoch: member.epoch,
            heartbeat_interval_ms: if member.is_complete() { context.heartbeat_ms } else { context.wait_ms },
            assigned: (waiting.sends_assignment || is_changed).then(|| by_topic(member.assigned.keys())),
        };
        context.out.push(Effect::HeartbeatResponse(waiting.call, Ok(response)));
    }

    /// Moves a member one step towards its target, given the partitions that it reports. Returns whether its
    /// assignment changed.
    pub(super) fn reconcile(&mut self, id: &str, owned: Option<&PartitionSet>, now: Mono) -> bool {
        let mut member = self.members.remove(id).expect("the member was checked");
        let is_changed = self.step(&mut member, owned, now);
        self.members.insert(id.into(), member);
        is_changed
    }

    fn step(&mut self, member: &mut Member, owned: Option<&PartitionSet>, now: Mono) -> bool {
        let has = |place: &TopicPartition| owned.is_none_or(|owned| owned.contains(place));
        let is_contradicted =
            owned.filter(|_| member.is_unconfirmed).is_some_and(|owned| !self.confirm_owned(member, owned));
        if member.revoking.keys().any(has) {
            return false;
        }
        let released = std::mem::take(&mut member.revoking);
        self.release(released.keys());
        let kept = member.assigned.len();
        let (assigned, revoked): (OwnedPartitions, OwnedPartitions) = std::mem::take(&mut member.assigned)
            .into_iter()
            .partition(|(place, _)| member.target.contains(place));
        member.assigned = assigned;
        let is_changed = is_contradicted || !revoked.is_empty();
        if revoked.keys().any(has) {
            member.revoking = revoked;
            member.rebalance_deadline = Some(now.plus(millis(member.rebalance_ms)));
            return true;
        }
        self.release(revoked.keys());
        member.rebalance_deadline = None;
        if member.epoch != self.assignment_epoch {
            member.previous_epoch = member.epoch;
            member.epoch = self.assignment_epoch;
        }
        let is_free = |place: &&TopicPartition| !self.holders.contains_key(*place);
        let free: Vec<TopicPartition> = member.target.iter().filter(is_free).copied().collect();
        self.hold(free.iter());
        member.assigned.extend(free.into_iter().map(|place| (place, member.epoch)));
        is_changed || member.assigned.len() != kept
    }

    /// Accepts the partitions that a restored member reports, except those that only another member is known
    /// to own. Returns whether all were accepted.
    fn confirm_owned(&mut self, member: &mut Member, owned: &PartitionSet) -> bool {
        member.is_unconfirmed = false;
        let guessed: OwnedPartitions = std::mem::take(&mut member.assigned)
            .into_iter()
            .chain(std::mem::take(&mut member.revoking))
            .collect();
        self.release(guessed.keys());
        let has =
            |place: &&TopicPartition| guessed.contains_key(*place) || !self.holders.contains_key(*place);
        member.assigned = owned.iter().filter(has).map(|place| (*place, 0)).collect();
        self.hold(member.assigned.keys());
        member.assigned.len() == owned.len()
    }

    /// Counts one more owner for each partition.
    pub(super) fn hold<'a>(&mut self, places: impl Iterator<Item = &'a TopicPartition>) {
        places.for_each(|place| *self.holders.entry(*place).or_default() += 1);
    }

    /// Counts one owner less for each partition.
    pub(super) fn release<'a>(&mut self, places: impl Iterator<Item = &'a TopicPartition>) {
        for place in places {
            if let Some(count) = self.holders.get_mut(place) {
                *count -= 1;
                if *count == 0 {
                    self.holders.remove(place);
                }
            }
        }
    }

    /// Whether a partition in the member's target is free and not yet assigned to it.
    pub(super) fn has_free_partitions(&self, member: &Member) -> bool {
        let lacks = |place: &&TopicPartition| !member.assigned.contains_key(*place);
        member.target.iter().filter(lacks).any(|place| !self.holders.contains_key(place))
    }
}
