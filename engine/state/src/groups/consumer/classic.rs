//! Classic members in a consumer-protocol group. They send JoinGroup, SyncGroup and Heartbeat as usual, but
//! do not wait for other members and compute no assignment. Their generation is their member epoch, and a
//! heartbeat response makes them rejoin when they have partitions to revoke or acquire. When only classic
//! members remain, the group is downgraded to a classic group.

use super::ConsumerGroup;
use super::durable::{CONSUMER, with_topic_ids, with_topic_names};
use super::embedded::EmbeddedAssignment;
use super::member::{Member, PendingRequest, embedded_subscription};
use super::subscription::TopicSubscription;
use crate::groups::classic_group::{Context, inconsistent, rebalancing, unknown_member, uuid};
use crate::groups::coordinator::Effect;
use crate::groups::member::{CallId, millis, owned};
use crate::groups::requests::{Heartbeat, JoinGroup, JoinResponse, Joined, SyncGroup, SyncResponse};
use crate::offsets::Generation;
use flumen_model::{Code, Error, Mono, Result};

impl ConsumerGroup {
    /// Handles a classic member's JoinGroup. The response is an effect.
    pub(in crate::groups) fn join_classic(
        &mut self,
        context: &mut Context<'_>,
        call: CallId,
        request: JoinGroup,
        random_bits: u128,
    ) -> Result<()> {
        let subscription =
            embedded_subscription(&request.protocols).filter(|_| request.protocol_type == CONSUMER);
        let subscription = subscription.ok_or_else(|| {
            inconsistent("the group consists of consumers, and this member is not a consumer")
        })?;
        let others =
            || self.members.iter().filter(|(id, _)| ***id != *request.member).map(|(_, member)| member);
        if !request.protocols.iter().any(|protocol| others().all(|member| member.supports(&protocol.name))) {
            return Err(inconsistent(
                "the member supports none of the protocols that all other members support",
            ));
        }
        let holder =
            request.instance.as_ref().and_then(|instance| self.static_members.get(&**instance)).cloned();
        let id: Box<str> = match request.member.as_str() {
            "" => {
                format!("{}-{}", request.instance.as_ref().unwrap_or(&request.client_id), uuid(random_bits))
                    .into()
            }
            id => id.into(),
        };
        if request.member.is_empty() && request.instance.is_none() && request.requires_member_id {
            context.out.push(Effect::Joined(call, Ok(JoinResponse::MemberIdRequired(id.into()))));
            return Ok(());
        }
        let is_new = !self.members.contains_key(&id);
        match holder.filter(|holder| *holder != id) {
            Some(holder) if request.member.is_empty() => self.replace_static_member(context, &holder, &id),
            Some(_) => {
                return Err(Error::new(
                    Code::FencedInstance,
                    "fenced: another member has joined with the same instance id",
                ));
            }
            None => {}
        }
        if !self.members.contains_key(&id) {
            self.check_capacity(context)?;
            self.add(context, &id, request.instance.as_deref(), request.session_timeout_ms);
        }
        let member = self.members.get_mut(&id).expect("the member exists or was just added");
        member.session_ms = request.session_timeout_ms;
        member.rebalance_ms = request.rebalance_timeout_ms;
        member.client_id = request.client_id.into();
        member.client_host = request.client_host.into();
        member.has_left_temporarily = false;
        member.assignor = None;
        member.classic = Some(owned(request.protocols));
        if self.subscribe(context.topics, &id, TopicSubscription::new(subscription.topics, None, None))
            || is_new
        {
            self.require_target(context, &id, is_new);
        }
        let owned = Some(with_topic_ids(&subscription.owned, context.topics));
        self.wait(context, &id, PendingRequest { call, epoch: self.epoch, owned, sends_assignment: true });
        Ok(())
    }

    /// The JoinGroup response for a classic member.
    pub(super) fn joined(&self, id: &str) -> JoinResponse {
        let member = &self.members[id];
        let protocol = member.classic.iter().flatten().map(|protocol| protocol.name.clone()).next();
        JoinResponse::Joined(Joined {
            generation: member.epoch,
            protocol_type: CONSUMER.into(),
            protocol: protocol.unwrap_or_default(),
            leader: Box::default(),
            member: id.into(),
            skip_assignment: false,
            members: Vec::new(),
        })
    }

    /// Handles a classic member's SyncGroup by sending its assignment.
    pub(in crate::groups) fn sync(
        &mut self,
        context: &mut Context<'_>,
        call: CallId,
        request: &SyncGroup,
    ) -> Result<()> {
        let epoch = self.epoch;
        let now = context.now;
        let member = self.classic_member(&request.member, request.instance.as_deref(), request.generation)?;
        if member.is_unconfirmed || (member.epoch != epoch && member.revoking.is_empty()) {
            return Err(member.require_rejoin(now));
        }
        member.renew(now);
        let member = &self.members[&*request.member];
        let synced = SyncResponse {
            protocol_type: CONSUMER.into(),
            protocol: request.protocol.as_deref().unwrap_or_default().into(),
            assignment: EmbeddedAssignment::write(
                &with_topic_names(member.assigned.keys(), context.topics),
                &[],
            ),
        };
        context.out.push(Effect::Synced(call, Ok(synced)));
        Ok(())
    }

    /// Handles a classic member's heartbeat. An error tells it to rejoin.
    pub(in crate::groups) fn heartbeat(&mut self, now: Mono, request: &Heartbeat) -> Result<()> {
        let epoch = self.epoch;
        let member = self.classic_member(&request.member, request.instance.as_deref(), request.generation)?;
        member.renew(now);
        let is_behind = member.is_unconfirmed || member.epoch != epoch || !member.revoking.is_empty();
        if is_behind || self.has_free_partitions(&self.members[&*request.member]) {
            let member = self.members.get_mut(&*request.member).expect("the member was checked");
            return Err(member.require_rejoin(now));
        }
        Ok(())
    }

    fn classic_member(&mut self, id: &str, instance: Option<&str>, generation: i32) -> Result<&mut Member> {
        self.check_member(id, instance)?;
        let member = self.members.get_mut(id).filter(|member| member.classic.is_some());
        let member = member.ok_or_else(unknown_member)?;
        if generation != member.epoch && !member.is_unconfirmed {
            let message =
                format!("the member's generation is {}, not {generation}; rejoin the group", member.epoch);
            return Err(Error::new(Code::IllegalGeneration, message));
        }
        Ok(member)
    }

    /// Whether the group has members, and all of them are classic.
    pub(in crate::groups) fn has_only_classic_members(&self) -> bool {
        !self.members.is_empty() && self.members.values().all(|member| member.classic.is_some())
    }

    /// Converts the group to a classic generation. Members with a pending request must rejoin.
    pub(in crate::groups) fn downgrade(&mut self, context: &mut Context<'_>) -> Generation {
        let protocol = self.common_protocols().into_iter().next().unwrap_or_default();
        let calls = self.members.values_mut().filter_map(|member| member.waiting.take());
        calls.for_each(|waiting| context.reject(waiting.call, true, rebalancing()));
        let member = |(id, member): (&str, &Member)| {
            let assignment =
                EmbeddedAssignment::write(&with_topic_names(member.assigned.keys(), context.topics), &[]);
            member.stored(id, assignment, member.classic.clone().unwrap_or_default())
        };
        Generation {
            // This lets the members continue until they have rejoined.
            number: self.members.values().map(|member| member.epoch).max().unwrap_or(self.epoch),
            since: context.wall,
            protocol_type: CONSUMER.into(),
            protocol,
            leader: self.members.keys().next().cloned().unwrap_or_default(),
            members: self.members_by_id().map(member).collect(),
        }
    }
}

impl Member {
    /// Makes the member rejoin within its rebalance timeout.
    fn require_rejoin(&mut self, now: Mono) -> Error {
        let until = now.plus(millis(self.rebalance_ms));
        self.rebalance_deadline.get_or_insert(until);
        rebalancing()
    }
}
