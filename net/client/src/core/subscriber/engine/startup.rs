//! The startup of a partition's subscription: resolve its Raft group, then its start offset, then subscribe
//! at its leader. Each step sends at most one request and continues when the response arrives.

use super::discovery::WholeTopic;
use super::{PartId, SubscriberEngine};
use crate::core::calls::{CallId, OnLoss, Route, is_retriable};
use crate::core::moment::Moment;
use crate::core::routes::Lookup;
use crate::core::subscriber::events::EventKind;
use crate::core::subscriber::part::Phase;
use crate::core::subscriber::settings::Target;
use crate::security::is_security_refusal;
use bytes::Bytes;
use flumen_model::{Code, Error, Offset, PartitionNumber, Result, ShardId};
use flumen_wire::*;
use std::collections::BTreeMap;

impl SubscriberEngine {
    pub(super) fn expand_topics(&mut self, now: Moment) {
        if self.member.is_some() {
            return;
        }
        for name in std::mem::take(&mut self.pending_topics) {
            let count = match self.session.routes().topic(&name) {
                Lookup::Known(topic) => {
                    self.whole_topics.insert(name.clone(), WholeTopic::new(topic));
                    topic.partitions.len()
                }
                Lookup::Pending => {
                    self.pending_topics.push(name);
                    continue;
                }
                Lookup::Absent => {
                    self.deferred.retain(|(topic, _), _| *topic != name);
                    self.errors.push_back(self.session.explain(no_topic(&name)));
                    continue;
                }
            };
            (0..count as u32).for_each(|number| self.add_partition(&name, PartitionNumber(number), now));
        }
    }

    pub(super) fn run_part(&mut self, id: PartId, now: Moment) {
        if now < self.parts[id].not_before {
            return self.schedule.schedule(id, self.parts[id].not_before);
        }
        if self.parts[id].phase == Phase::Unrouted {
            self.route(id, now);
        }
        if self.parts[id].phase == Phase::NeedsOffset {
            self.resolve_offset(id, now);
        }
        if self.parts[id].phase == Phase::Ready {
            self.subscribe(id, now);
        }
    }

    fn route(&mut self, id: PartId, now: Moment) {
        let part = &mut self.parts[id];
        let missing = match self.session.routes().topic(&part.topic) {
            Lookup::Pending => return,
            // The coordinator learns of a new topic or new partitions before this cache does.
            found if self.member.as_ref().is_some_and(|member| !member.is_routed(&found, part.number)) => {
                self.session.routes().invalidate();
                return self.retry_later(id, now);
            }
            Lookup::Absent => no_topic(&part.topic),
            Lookup::Known(topic) => match topic.raft_group(part.number) {
                Some(raft_group) => {
                    if self.member.is_some() {
                        self.whole_topics.entry(topic.name.clone()).or_insert_with(|| WholeTopic::new(topic));
                    }
                    part.route = Some((topic.id, raft_group));
                    part.phase = Phase::NeedsOffset;
                    return;
                }
                None => Error::new(Code::UnknownTopic, "the topic has no such partition"),
            },
        };
        self.end(id, missing, now);
    }

    fn resolve_offset(&mut self, id: PartId, now: Moment) {
        let (_, raft_group) = self.parts[id].route.expect("a routed partition has a route");
        if self.parts[id].target == Target::Committed {
            if self.commits.includes(id) {
                // The commit of an earlier subscription decides where this one starts.
                return self.retry_later(id, now);
            }
            if let Some(offset) = self.parts[id].committed {
                return self.begin_at(id, offset);
            }
            if let (Some(name), None) = (&self.settings.name, &self.committed_offsets) {
                if self.fetch_offsets_call.is_none() {
                    let request = FetchOffsetsRequest { subscription: name.clone() };
                    let route = Route::Shard(ShardId(0));
                    self.fetch_offsets_call = Some(self.session.call(request, route, OnLoss::Retry, now));
                }
                return;
            }
            self.parts[id].target = match self
                .committed_offsets
                .as_ref()
                .and_then(|committed_offsets| committed_offsets.get(&raft_group))
                .copied()
            {
                Some(offset) => {
                    self.parts[id].committed = Some(offset);
                    Target::Offset(offset)
                }
                None if self.is_added_partition(id) => Target::Of(OffsetOf::Earliest),
                None => self.settings.start.into(),
            };
        }
        let part = &mut self.parts[id];
        match part.target {
            Target::Offset(offset) => self.begin_at(id, offset),
            Target::Of(of) => {
                let route = Route::Leader { topic: part.topic.to_string(), raft_group };
                let call = self.session.call(
                    ListOffsetsRequest { group: raft_group, of },
                    route,
                    OnLoss::Retry,
                    now,
                );
                self.offset_calls.insert(call, id);
                part.phase = Phase::ListingOffset(call);
            }
            Target::Committed => unreachable!("it was just looked up"),
        }
    }

    /// Sets a partition's resolved start offset.
    fn begin_at(&mut self, id: PartId, offset: Offset) {
        let overtaken = self.parts[id].reset_from.take();
        self.note_gap(id, overtaken, offset);
        if let Some(from) = overtaken.filter(|from| *from > offset) {
            self.events.push(id, EventKind::Reset { from, to: offset });
        }
        self.parts[id].begin_at(offset);
        self.commits.seek_resolved(id, offset);
    }

    fn subscribe(&mut self, id: PartId, now: Moment) {
        let part = &mut self.parts[id];
        let (_, raft_group) = part.route.expect("a routed partition has a route");
        let Some(place) = self.session.routes().endpoint(raft_group) else {
            return self.session.routes().invalidate();
        };
        let Some(connection) = self.session.link(place, now) else { return };
        self.last_handle = self.last_handle.wrapping_add(1);
        let handle = self.last_handle;
        let credit_bytes = part.first_credit(self.settings.credit_bytes);
        let request = SubscribeRequest { group: raft_group, handle, offset: part.fetch_offset, credit_bytes };
        let correlation = connection.send(&request).expect("a request is far below the frame limit");
        self.subscribe_requests.insert((place, correlation), handle);
        self.handles.insert(handle, id);
        part.phase = Phase::Live { place, handle };
    }

    pub(super) fn on_committed_offsets(&mut self, result: Result<Bytes>, now: Moment) {
        match result.and_then(|body| decode_reply::<FetchOffsetsRequest>(&body)) {
            Ok(reply) => {
                let committed_offsets =
                    reply.positions.into_iter().map(|position| (position.group, position.offset));
                self.committed_offsets = Some(committed_offsets.collect());
            }
            // A subscription is created by its first commit.
            Err(error) if error.code == Code::UnknownGroup => self.committed_offsets = Some(BTreeMap::new()),
            Err(error) if is_retriable(&error) || is_security_refusal(&error) => {}
            Err(error) => {
                let waits = |id: &PartId| self.parts[*id].phase == Phase::NeedsOffset;
                let waiting: Vec<PartId> = (0..self.parts.len()).filter(waits).collect();
                waiting.into_iter().for_each(|id| self.end(id, error.clone(), now));
            }
        }
        self.schedule_all(now);
    }

    pub(super) fn on_list_offsets(&mut self, id: PartId, call: CallId, result: Result<Bytes>, now: Moment) {
        let part = &mut self.parts[id];
        if part.phase != Phase::ListingOffset(call) {
            return;
        }
        part.phase = Phase::NeedsOffset;
        match result.and_then(|body| decode_reply::<ListOffsetsRequest>(&body)).map(|reply| reply.offset) {
            Ok(Some(offset)) => self.begin_at(id, offset),
            // No record is at or after the timestamp, so start at the end.
            Ok(None) => part.target = Target::Of(OffsetOf::Latest),
            // The caller is told of a refused login, and the partition continues if a later one succeeds.
            Err(error) if is_retriable(&error) || is_security_refusal(&error) => {
                return self.retry_later(id, now);
            }
            // The leader of an added partition may not know it yet. The refreshed metadata shows whether the
            // topic was deleted.
            Err(error) if error.code == Code::UnknownTopic => {
                self.session.routes().invalidate();
                return self.retry_later(id, now);
            }
            Err(error) => return self.end(id, error, now),
        }
        self.schedule.schedule(id, now);
    }
}

#[cold]
fn no_topic(topic: &str) -> Error {
    Error::new(Code::UnknownTopic, format!("topic {topic} does not exist; create it first"))
}
