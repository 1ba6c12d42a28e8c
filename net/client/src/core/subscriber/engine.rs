//! The subscriber's engine. It finds each partition's start offset, subscribes at the leader, grants credit
//! as records are read, and resumes after every failure without losses or duplicates. Records of a partition
//! are returned in order.

mod assignment;
mod committing;
mod discovery;
mod member;
mod startup;
mod transactional;

pub use assignment::AssignedPartition;
pub use transactional::ConsumedOffsets;

use crate::core::calls::{CallId, is_retriable};
use crate::core::connection::GapFrame;
use crate::core::link::Endpoint;
use crate::core::moment::{Moment, earlier};
use crate::core::schedule::Schedule;
use crate::core::session::{Engine, Notice, Session};
use crate::core::subscriber::end_offsets::EndOffsets;
use crate::core::subscriber::events::Events;
use crate::core::subscriber::open;
use crate::core::subscriber::part::{PartitionState, Phase};
use crate::core::subscriber::settings::{OutOfRange, SubscriberSettings, Target};
use crate::record::Record;
use crate::settings::Settings;
use bytes::Bytes;
use committing::Commits;
use discovery::WholeTopic;
use flumen_model::{Code, Error, Kind, Offset, PartitionNumber, RaftGroupId, Result, ShardId};
use flumen_wire::*;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

/// The result of a read.
#[derive(Debug)]
pub enum Read {
    /// The next record.
    Record(Record),
    /// A partition has stopped, or a topic cannot be read. The others continue.
    Error(Error),
}

/// An index into `parts`.
type PartId = usize;

/// The sans-I/O engine of a subscriber.
#[derive(Debug)]
pub struct SubscriberEngine {
    session: Session,
    settings: SubscriberSettings,
    /// Subscribed topics of which no partition has been assigned yet.
    pending_topics: Vec<Arc<str>>,
    deferred: BTreeMap<(Arc<str>, PartitionNumber), assignment::DeferredRequest>,
    paused_topics: BTreeSet<Arc<str>>,
    events: Events,
    end_offsets: EndOffsets,
    whole_topics: BTreeMap<Arc<str>, WholeTopic>,
    refresh_at: Option<Moment>,
    parts: Vec<PartitionState>,
    schedule: Schedule<PartId>,
    handles: BTreeMap<u32, PartId>,
    last_handle: u32,
    /// Subscribe requests without a response.
    subscribe_requests: BTreeMap<(Endpoint, u32), u32>,
    offset_calls: BTreeMap<CallId, PartId>,
    /// Offsets that were deleted unread, until the caller takes them: from the first gap to the end of the
    /// last.
    gaps: BTreeMap<PartId, Range<Offset>>,
    /// The committed offsets under the subscription's name, once fetched.
    committed_offsets: Option<BTreeMap<RaftGroupId, Offset>>,
    fetch_offsets_call: Option<CallId>,
    has_unsubscribed: bool,
    commits: Commits,
    /// Partitions with queued batches or a gap to pass, in round-robin order.
    ready: VecDeque<PartId>,
    /// The remaining records of the current batch, their partition, and the offset after the batch.
    records: VecDeque<Record>,
    reading: Option<(PartId, Offset)>,
    pub(crate) spare_headers: open::SpareHeaders,
    errors: VecDeque<Error>,
    member: Option<member::Member>,
    /// The request that registers this reader on the current connection, and the number of other readers when
    /// it started.
    announced: Option<u32>,
    others: Option<u32>,
}

impl SubscriberEngine {
    /// A subscriber without topics.
    pub fn new(settings: Settings, subscriber: SubscriberSettings) -> Result<SubscriberEngine> {
        subscriber.check()?;
        let mut session = Session::new(settings)?;
        session.probe_when_idle();
        Ok(SubscriberEngine {
            session,
            settings: subscriber,
            pending_topics: Vec::new(),
            deferred: BTreeMap::new(),
            paused_topics: BTreeSet::new(),
            events: Events::default(),
            end_offsets: EndOffsets::default(),
            whole_topics: BTreeMap::new(),
            refresh_at: None,
            parts: Vec::new(),
            schedule: Schedule::default(),
            handles: BTreeMap::new(),
            last_handle: 0,
            subscribe_requests: BTreeMap::new(),
            offset_calls: BTreeMap::new(),
            gaps: BTreeMap::new(),
            committed_offsets: None,
            fetch_offsets_call: None,
            has_unsubscribed: false,
            commits: Commits::default(),
            ready: VecDeque::new(),
            records: VecDeque::new(),
            reading: None,
            spare_headers: open::SpareHeaders::default(),
            errors: VecDeque::new(),
            member: None,
            announced: None,
            others: None,
        })
    }

    /// Subscribes to all partitions of a topic; those that are added later are read from their start. Call
    /// `step` afterwards.
    pub fn add_topic(&mut self, topic: &str) {
        if self.member.as_mut().is_none_or(|member| member.add_topic(topic)) {
            self.pending_topics.push(topic.into());
        }
    }

    /// Subscribes to one partition. Call `step` afterwards.
    pub fn add_partition(&mut self, topic: &str, number: PartitionNumber, now: Moment) {
        let message = "a consumer group assigns the partitions of its members; add the topic instead";
        match self.member {
            Some(_) => self.errors.push_back(Error::new(Code::InvalidRequest, message)),
            None => drop(self.assign(topic, number, now)),
        }
    }

    /// The position, the next offset to read, of each partition for which it is known.
    pub fn positions(&self) -> Vec<(Arc<str>, PartitionNumber, Offset)> {
        let position = |part: &PartitionState| Some((part.topic.clone(), part.number, part.position?));
        self.parts.iter().filter_map(position).collect()
    }

    /// The offset ranges that were deleted before they were read, since the last call. Records that
    /// compaction removed are not reported.
    #[inline]
    pub fn take_gaps(&mut self) -> Vec<(Arc<str>, PartitionNumber, Range<Offset>)> {
        // Callers ask after every record.
        if self.gaps.is_empty() {
            return Vec::new();
        }
        let gap = |(id, gap): (PartId, _)| (self.parts[id].topic.clone(), self.parts[id].number, gap);
        std::mem::take(&mut self.gaps).into_iter().map(gap).collect()
    }

    /// Records a gap if a partition that was at `from` continues at a higher offset.
    fn note_gap(&mut self, id: PartId, from: Option<Offset>, to: Offset) {
        if let Some(from) = from.filter(|from| *from < to) {
            let part = &self.parts[id];
            tracing::warn!(topic = &*part.topic, partition = %part.number, %from, %to,
                "records were deleted before they were read");
            self.gaps.entry(id).or_insert(from..to).end = to;
        }
    }

    /// Whether [`SubscriberEngine::next_read`] has anything to process.
    pub fn has_read(&self) -> bool {
        !self.records.is_empty() || !self.errors.is_empty() || !self.ready.is_empty()
    }

    /// The next buffered record, if any. It may queue a credit grant, so write the outgoing bytes afterwards.
    pub fn next_read(&mut self, now: Moment) -> Option<Read> {
        self.commits.is_processing = false;
        self.check_session(now);
        self.auto_commit_if_due(now);
        loop {
            if let Some(record) = self.records.pop_front() {
                let (id, behind) = self.reading.expect("buffered records belong to a partition");
                let position = if self.records.is_empty() { behind } else { record.offset.plus(1) };
                let wanted = self.parts[id].position.replace(position);
                self.parts[id].first_uncommitted.get_or_insert(record.offset);
                let lost_to =
                    self.parts[id].compacted_from.map_or(record.offset, |from| from.min(record.offset));
                self.note_gap(id, wanted, lost_to);
                self.commits.on_record();
                return Some(Read::Record(record));
            }
            if let Some(error) = self.errors.pop_front() {
                return Some(Read::Error(error));
            }
            let Some(id) = self.ready.pop_front() else {
                self.session.resume();
                return None;
            };
            self.open_next(id, now);
        }
    }

    /// The connection error that currently blocks a partition, if any. The engine retries forever.
    pub fn trouble(&mut self) -> Option<Error> {
        // While a leader is missing the session tries other nodes, and their errors are not the cause.
        let error = self.connection_error()?;
        Some(self.session.missing_leader().cloned().unwrap_or(error))
    }

    fn connection_error(&mut self) -> Option<Error> {
        let cut_off = |part: &&PartitionState| !matches!(part.phase, Phase::Live { .. } | Phase::Ended);
        for part in self.parts.iter().filter(cut_off) {
            let leader = part.route.and_then(|(_, raft_group)| self.session.routes().endpoint(raft_group));
            // Metadata comes from shard 0.
            for place in [Some(Endpoint::bootstrap(ShardId(0))), leader].into_iter().flatten() {
                if let Some(error) = self.session.trouble_at(place) {
                    return Some(error.clone());
                }
            }
        }
        let needs_bootstrap_node = !self.pending_topics.is_empty() || self.member.is_some();
        self.session.trouble(ShardId(0)).filter(|_| needs_bootstrap_node).cloned()
    }

    /// The number of other readers with the same subscription name when this one started, once the node has
    /// reported it. Each of them receives every record.
    pub fn other_readers(&self) -> Option<u32> {
        self.others
    }

    /// Registers this connection as a reader of its subscription name.
    fn announce(&mut self, now: Moment) {
        if let (Some(name), None, None) = (&self.settings.name, &self.member, self.announced)
            && let Some(connection) = self.session.link(Endpoint::bootstrap(ShardId(0)), now)
            && connection.check_has(FrameKind::Readers).is_ok()
        {
            self.announced =
                connection.send(&ReadersRequest { subscription: name.clone(), is_reader: true }).ok();
        }
    }

    fn on_readers(&mut self, body: &Bytes) {
        if let (None, Ok(reply)) = (self.others, decode_reply::<ReadersRequest>(body))
            && *self.others.insert(reply.readers + reply.members.len() as u32) > 0
        {
            tracing::warn!(
                subscription = self.settings.name,
                "other readers use this subscription name and each receives every record; use a \
                 consumer group to share the records"
            );
        }
    }

    fn find(&self, topic: &str, number: PartitionNumber) -> Option<PartId> {
        self.parts.iter().position(|part| part.number == number && *part.topic == *topic)
    }

    /// Decodes a partition's next batch and grants the node that much credit.
    fn open_next(&mut self, id: PartId, now: Moment) {
        let part = &mut self.parts[id];
        if part.is_paused {
            return;
        }
        if let Some((records, end)) = part.paused_batch.take() {
            self.records = records;
            self.reading = Some((id, end));
            return self.ready.push_back(id);
        }
        let Some(run) = part.queue.front_mut() else {
            // Everything received has been read, so only a skipped range can be left.
            let (from, to) = (part.position, part.fetch_offset);
            part.position = from.map(|from| from.max(to));
            return self.note_gap(id, from, to);
        };
        let from = part.position.expect("a partition with queued batches has a position");
        let opened = open::open_first(
            run,
            from,
            (&part.topic, part.number),
            &mut self.records,
            &mut self.spare_headers,
        );
        let opened = match opened {
            Ok(opened) => opened,
            Err(error) => {
                self.records.clear();
                return self.end(id, error, now);
            }
        };
        if run.is_empty() {
            part.queue.pop_front();
        }
        part.queued_bytes -= opened.bytes;
        part.leader_epoch = opened.leader_epoch;
        self.reading = Some((id, opened.next));
        if self.records.is_empty() {
            part.position = Some(opened.next.max(from));
        }
        let credit = part.spend(opened.bytes, self.settings.credit_bytes);
        if !part.queue.is_empty() || opened.next < part.fetch_offset {
            self.ready.push_back(id);
        }
        if let (Some(credit_bytes), Phase::Live { place, handle }) = (credit, part.phase)
            && let Some(connection) = self.session.link(place, now)
        {
            let request = CreditRequest { handle, credit_bytes };
            connection.send(&request).expect("a credit is far below the frame limit");
        }
    }

    /// Cancels a partition's subscription on the node.
    fn unsubscribe(&mut self, id: PartId, now: Moment) {
        let Phase::Live { place, handle } = self.parts[id].phase else { return };
        self.handles.remove(&handle);
        if let Some(connection) = self.session.link(place, now) {
            // The response is ignored.
            connection.send(&UnsubscribeRequest { handle }).expect("a request is far below the frame limit");
        }
    }

    /// Restarts a partition at another offset.
    fn move_to(&mut self, id: PartId, target: Target, now: Moment) {
        self.drop_open(id);
        self.parts[id].seek(target);
        self.schedule.schedule(id, now);
    }

    fn drop_open(&mut self, id: PartId) {
        self.ready.retain(|ready| *ready != id);
        self.parts[id].paused_batch = None;
        if self.reading.is_some_and(|(reading, _)| reading == id) {
            self.records.clear();
            self.reading = None;
        }
    }

    /// Stops a partition and keeps its position.
    fn stop(&mut self, id: PartId, now: Moment) {
        self.unsubscribe(id, now);
        self.drop_open(id);
        let part = &mut self.parts[id];
        part.queue.clear();
        part.queued_bytes = 0;
        part.phase = Phase::Ended;
        self.commits.lost(id);
    }

    pub(super) fn end(&mut self, id: PartId, error: Error, now: Moment) {
        self.stop(id, now);
        let part = &self.parts[id];
        let prefix = format!("partition {}/{}: ", part.topic, part.number);
        // The node may have named the partition already.
        let message = [&prefix, error.message.strip_prefix(&prefix).unwrap_or(&error.message)].concat();
        self.errors.push_back(self.session.explain(Error::new(error.code, message)));
    }

    fn handle_notice(&mut self, notice: Notice, now: Moment) {
        match notice {
            Notice::Up => {
                self.announce(now);
                self.schedule_all(now);
            }
            Notice::Down(place) => self.lost(place, now),
            Notice::Refused(error) => {
                self.commits.end_all(&error);
                self.end_offsets.refuse(&error);
                if !self.errors.contains(&error) {
                    self.errors.push_back(error);
                }
            }
            Notice::Routes => {
                self.add_new_partitions(now);
                self.check_routes(now);
            }
            Notice::Reply { place, correlation, body }
                if place == Endpoint::bootstrap(ShardId(0)) && self.announced == Some(correlation) =>
            {
                self.on_readers(&body)
            }
            Notice::Reply { place, correlation, body } => self.subscribed(place, correlation, &body, now),
            Notice::Push { handle, push } => self.pushed(handle, push, now),
            Notice::Gap { handle, frame: GapFrame::Skip(offset) } => self.skip(handle, offset),
            Notice::Gap { handle, frame: GapFrame::Compacted(from) } => {
                if let Some(&id) = self.handles.get(&handle) {
                    // The queued batches of an earlier subscription may lie below a later log start offset.
                    self.parts[id].compacted_from.get_or_insert(from);
                }
            }
            Notice::PushEnd { handle, error } => {
                if let Some(id) = self.handles.remove(&handle) {
                    self.refused(id, error, now);
                }
            }
            Notice::CallCompleted { call, result } => self.on_call_completed(call, result, now),
            // A subscriber sends no batches.
            Notice::Appended { .. } => {}
        }
    }

    pub(super) fn schedule_all(&mut self, now: Moment) {
        (0..self.parts.len()).for_each(|id| self.schedule.schedule(id, now));
    }

    fn lost(&mut self, lost: Endpoint, now: Moment) {
        self.announced.take_if(|_| lost == Endpoint::bootstrap(ShardId(0)));
        self.subscribe_requests.retain(|(subscribe_requests, _), _| *subscribe_requests != lost);
        for part in &mut self.parts {
            if let Phase::Live { place, handle } = part.phase
                && place == lost
            {
                self.handles.remove(&handle);
                part.phase = Phase::Ready;
            }
        }
        self.schedule_all(now);
    }

    /// After a metadata refresh, stops the partitions whose topic was deleted.
    fn check_routes(&mut self, now: Moment) {
        for id in 0..self.parts.len() {
            let part = &self.parts[id];
            let Some((topic_id, _)) = part.route.filter(|_| part.phase != Phase::Ended) else { continue };
            let lives = self.session.routes().known(&part.topic).is_some_and(|topic| topic.id == topic_id);
            if lives {
                self.follow_leader(id, now);
            } else {
                self.end(id, Error::new(Code::UnknownTopic, "the topic was deleted"), now);
                self.parts[id].route = None;
            }
        }
        self.schedule_all(now);
    }

    /// If a partition has a new leader, resubscribes there after the records already received.
    fn follow_leader(&mut self, id: PartId, now: Moment) {
        let part = &self.parts[id];
        let (Phase::Live { place, .. }, Some((_, raft_group))) = (part.phase, part.route) else { return };
        if self.session.routes().endpoint(raft_group).is_some_and(|leader| leader != place) {
            self.unsubscribe(id, now);
            self.parts[id].phase = Phase::Ready;
        }
    }

    fn subscribed(&mut self, place: Endpoint, correlation: u32, body: &Bytes, now: Moment) {
        let Some(handle) = self.subscribe_requests.remove(&(place, correlation)) else { return };
        let Some(&id) = self.handles.get(&handle) else { return };
        match decode_reply::<SubscribeRequest>(body) {
            Ok(_) => self.parts[id].backoff.reset(),
            Err(error) => {
                self.handles.remove(&handle);
                self.refused(id, error, now);
            }
        }
    }

    /// Handles a subscription that was rejected or has ended.
    fn refused(&mut self, id: PartId, error: Error, now: Moment) {
        self.parts[id].phase = Phase::Ready;
        if error.code == Code::OffsetOutOfRange {
            // The queued batches were received in order and remain valid.
            return self.out_of_range(id, error, now);
        }
        if is_retriable(&error) || error.code == Code::UnknownTopic {
            if error.kind() != Kind::Retry {
                self.session.routes().invalidate();
            }
            return self.retry_later(id, now);
        }
        if self.has_unread(id) {
            return self.retry_later(id, now);
        }
        self.end(id, error, now);
    }

    /// Whether a partition has unread records. They are returned first; the retry then gets the same error
    /// again.
    fn has_unread(&self, id: PartId) -> bool {
        let is_open = !self.records.is_empty() && self.reading.is_some_and(|(reading, _)| reading == id);
        is_open || self.parts[id].paused_batch.is_some() || !self.parts[id].queue.is_empty()
    }

    fn out_of_range(&mut self, id: PartId, error: Error, now: Moment) {
        if self.has_unread(id) {
            return self.retry_later(id, now);
        }
        let of = match self.settings.out_of_range {
            OutOfRange::Earliest => OffsetOf::Earliest,
            OutOfRange::Latest => OffsetOf::Latest,
            OutOfRange::Error => return self.end(id, error, now),
        };
        let position = self.parts[id].position;
        self.move_to(id, Target::Of(of), now);
        self.parts[id].reset_from = position;
    }

    pub(super) fn retry_later(&mut self, id: PartId, now: Moment) {
        let part = &mut self.parts[id];
        part.not_before = now.plus(part.backoff.wait(self.session.rng()));
        self.schedule.schedule(id, part.not_before);
    }

    fn pushed(&mut self, handle: u32, push: Push, now: Moment) {
        let Some(&id) = self.handles.get(&handle) else { return };
        let behind = match open::check(&push.batches) {
            Ok(behind) => behind,
            Err(error) => return self.end(id, error, now),
        };
        let part = &mut self.parts[id];
        part.fetch_offset = part.fetch_offset.max(behind);
        part.queued_bytes += push.batches.len();
        if part.queue.is_empty() {
            self.ready.push_back(id);
        }
        part.queue.push_back(push.batches);
    }

    /// The records below `offset` that have not been received no longer exist. The position follows after the
    /// queued ones.
    fn skip(&mut self, handle: u32, offset: Offset) {
        let Some(&id) = self.handles.get(&handle) else { return };
        let part = &mut self.parts[id];
        if offset > part.fetch_offset {
            part.fetch_offset = offset;
            if part.queue.is_empty() {
                self.ready.push_back(id);
            }
        }
    }

    fn on_call_completed(&mut self, call: CallId, result: Result<Bytes>, now: Moment) {
        if self.fetch_offsets_call == Some(call) {
            self.fetch_offsets_call = None;
            return self.on_committed_offsets(result, now);
        }
        if let Some(id) = self.offset_calls.remove(&call) {
            return self.on_list_offsets(id, call, result, now);
        }
        self.end_offsets.on_response(call, &result, &mut self.session);
        self.on_heartbeat_response(call, &result, now);
        self.on_commit_response(call, result, now);
    }
}

impl Engine for SubscriberEngine {
    fn session(&mut self) -> &mut Session {
        &mut self.session
    }

    fn work(&mut self, now: Moment) {
        while let Some(notice) = self.session.next_notice(now) {
            self.handle_notice(notice, now);
        }
        self.check_session(now);
        self.auto_commit_if_due(now);
        self.run_member(now);
        self.expand_topics(now);
        self.apply_deferred(now);
        self.end_offsets.run(&mut self.session, now);
        self.refresh_if_due(now);
        while let Some(id) = self.schedule.take_due(now) {
            self.run_part(id, now);
        }
        self.send_commits(now);
        self.session.routes().forget_absent();
    }

    fn deadline(&self, now: Moment) -> Option<Moment> {
        let own = earlier(earlier(self.schedule.first(), self.refresh_at), self.commits.deadline());
        let own = earlier(own, self.member.as_ref().and_then(member::Member::deadline));
        earlier(own, self.session.deadline(now))
    }
}
