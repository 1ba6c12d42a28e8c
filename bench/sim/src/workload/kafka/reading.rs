//! A member's consumption: it fetches committed offsets, long-polls for records, and commits. Every response
//! goes to the oracle first.

use super::member::{GROUP, MemberTask};
use super::membership::PROTOCOL;
use super::{REQUEST_TIMEOUT, ResolvedPartition, by_topic, topic_name};
use crate::oracle::{Credentials, PartitionName};
use crate::payload::open;
use crate::transport::Dialect;
use crate::transport::kafka::group::must_rejoin;
use flumen_io::IoBackend;
use flumen_kafka::messages::fetch_request::{FetchPartition, FetchTopic};
use flumen_kafka::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use flumen_kafka::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use flumen_kafka::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use flumen_kafka::messages::*;
use flumen_kafka::{Api, codes};
use flumen_model::Code;
use std::sync::PoisonError;
use std::time::Duration;

/// The ListOffsets timestamp for the log start.
const EARLIEST: i64 = -2;

/// Takes a partition out of a fetch response, matching the topic by name or by id.
fn take_part(
    response: &mut FetchResponse,
    name: &PartitionName,
    resolved: ResolvedPartition,
) -> Option<PartitionData> {
    let is_its = |topic: &FetchableTopicResponse| match topic.topic_id.is_nil() {
        true => topic.topic.as_str() == name.0,
        false => topic.topic_id == resolved.topic.0,
    };
    response.responses.iter_mut().filter(|topic| is_its(topic)).find_map(|topic| {
        let place = topic.partitions.iter().position(|part| part.partition_index == name.1 as i32)?;
        Some(topic.partitions.swap_remove(place))
    })
}

impl MemberTask {
    /// Fetches from all assigned partitions.
    pub(super) async fn read(&mut self) {
        self.find_start_offsets().await;
        let wanted: Vec<(PartitionName, (ResolvedPartition, u64))> = {
            let kept = self.own.lock();
            let offsets = kept.membership.as_ref().map(|membership| membership.offsets()).unwrap_or_default();
            let with_resolved = |(name, next): (PartitionName, u64)| {
                let resolved = self.catalog.resolved_by_name.get(&name).copied()?;
                Some((name, (resolved, next)))
            };
            offsets.into_iter().filter_map(with_resolved).collect()
        };
        if wanted.is_empty() {
            return;
        }
        let is_long_poll = self.rng.one_in(3);
        let wait_ms = if is_long_poll { self.rng.below(500) as i32 } else { 0 };
        if self.rng.one_in(4) {
            self.bytes_max = self.rng.skewed(1, 1 << 20) as i32;
        }
        let bytes_max = self.bytes_max;
        let part = |((_, number), (_, next)): &(PartitionName, (ResolvedPartition, u64))| {
            FetchPartition::default()
                .with_partition(*number as i32)
                .with_fetch_offset(*next as i64)
                .with_partition_max_bytes(bytes_max)
        };
        let dialect = self.broker.dialect;
        let topics = by_topic(&wanted).map(|parts| {
            let topic = FetchTopic::default().with_partitions(parts.iter().map(part).collect());
            match dialect {
                Dialect::Java => topic.with_topic_id(parts[0].1.0.topic.0),
                Dialect::Librdkafka => topic.with_topic(topic_name(&parts[0].0.0)),
            }
        });
        let request = FetchRequest::default()
            .with_max_wait_ms(wait_ms)
            .with_min_bytes(1)
            .with_max_bytes(1 << 20)
            .with_topics(topics.collect());
        let request = match dialect {
            Dialect::Java => self.session.shorten(request),
            Dialect::Librdkafka => request,
        };
        let requested_at = self.backend.now().0;
        let within = REQUEST_TIMEOUT + Duration::from_millis(wait_ms as u64);
        let response: Option<FetchResponse> = self.broker.request(Api::Fetch, &request, within).await;
        self.session.on_response(response.as_ref());
        let Some(mut response) = response else { return };
        self.shared.count("fetches through Kafka", 1);
        if response.error_code != codes::NONE {
            return self.shared.count("fetch sessions reset", 1);
        }
        let mut passed = Vec::new();
        for (name, (resolved, next)) in wanted {
            // An incremental fetch omits partitions without changes.
            let Some(part) = take_part(&mut response, &name, resolved) else {
                assert!(response.session_id != 0, "a sessionless response has all partitions");
                continue;
            };
            // The committed offset would be out of range again, so reset to the log start.
            if part.error_code == Code::OffsetOutOfRange.kafka() {
                passed.push((name.clone(), ()));
            }
            self.take_fetched(&name, resolved, next, part, requested_at);
        }
        if !passed.is_empty() {
            self.fetch_log_start(&passed).await;
        }
    }

    fn take_fetched(
        &mut self,
        name: &PartitionName,
        resolved: ResolvedPartition,
        next: u64,
        part: PartitionData,
        requested_at: u64,
    ) {
        let now = self.backend.now().0;
        let mut sim = self.shared.lock();
        // A fetch by topic name may be served from another incarnation of the topic.
        let is_certain = self.broker.dialect == Dialect::Java
            || sim.oracle.topics.candidates(&name.0, name.1, requested_at, now) == [resolved.key];
        let reached = match part.error_code {
            codes::NONE if is_certain => {
                let reading = open(&part.records.unwrap_or_default());
                sim.stats.count("records fetched through Kafka", reading.records.len() as u64);
                sim.oracle.fetched(resolved.key, next, part.high_watermark as u64, &reading, now);
                let reached = reading.batches.last().map_or(next, |batch| batch.1);
                let mut progress = self.own.progress.lock().unwrap_or_else(PoisonError::into_inner);
                progress.insert(resolved.key, reached);
                Some(reached)
            }
            codes::NONE => None,
            code => {
                sim.stats.count(&format!("fetches refused through Kafka: {code}"), 1);
                if code == codes::UNKNOWN_TOPIC_ID { None } else { Some(next) }
            }
        };
        if reached.is_none() {
            self.catalog.resolved_by_name.remove(name);
        }
        if let Some(membership) = &mut self.own.lock().membership
            && let Some(next) = membership.owned.get_mut(name)
        {
            *next = reached;
        }
    }

    /// Finds the start offset of newly assigned partitions: the committed offset, or else the log start.
    async fn find_start_offsets(&mut self) {
        let of = |member: &MemberTask| {
            let kept = member.own.lock();
            let owned = kept.membership.iter().flat_map(|membership| &membership.owned);
            owned.filter(|(_, next)| next.is_none()).map(|(name, _)| (name.clone(), ())).collect::<Vec<_>>()
        };
        let unknown = of(self);
        if unknown.is_empty() {
            return;
        }
        if unknown.iter().any(|(name, ())| !self.catalog.resolved_by_name.contains_key(name)) {
            self.refresh_metadata().await;
        }
        self.fetch_committed(&unknown).await;
        let unknown = of(self);
        if !unknown.is_empty() {
            self.fetch_log_start(&unknown).await;
        }
    }

    async fn fetch_committed(&mut self, unknown: &[(PartitionName, ())]) {
        let numbers =
            |parts: &[(PartitionName, ())]| parts.iter().map(|((_, number), ())| *number as i32).collect();
        let request = OffsetFetchRequest::default();
        let request = match self.coordinator.dialect {
            Dialect::Librdkafka => {
                let topics = by_topic(unknown).map(|parts| {
                    let topic = OffsetFetchRequestTopic::default().with_name(topic_name(&parts[0].0.0));
                    topic.with_partition_indexes(numbers(parts))
                });
                request.with_group_id(PROTOCOL.id()).with_topics(Some(topics.collect()))
            }
            Dialect::Java => {
                let topics = by_topic(unknown).map(|parts| {
                    let topic = OffsetFetchRequestTopics::default().with_name(topic_name(&parts[0].0.0));
                    topic.with_partition_indexes(numbers(parts))
                });
                let group = OffsetFetchRequestGroup::default().with_group_id(PROTOCOL.id());
                request.with_groups(vec![group.with_topics(Some(topics.collect()))])
            }
        };
        let requested_at = self.backend.now().0;
        let response = self.coordinator.request(Api::OffsetFetch, &request, REQUEST_TIMEOUT).await;
        let Some(response): Option<OffsetFetchResponse> = response else { return };
        let code = response.groups.first().map_or(response.error_code, |group| group.error_code);
        if code != codes::NONE {
            return self.shared.count(&format!("offset fetches refused: {code}"), 1);
        }
        let single = response.topics.iter().flat_map(|topic| &topic.partitions);
        let single = single.map(|part| (part.error_code, part.committed_offset));
        let many = response.groups.iter().flat_map(|group| &group.topics).flat_map(|topic| &topic.partitions);
        let found = single.chain(many.map(|part| (part.error_code, part.committed_offset)));
        let window = (requested_at, self.backend.now().0);
        for ((name, ()), (_, offset)) in
            unknown.iter().zip(found).filter(|(_, (code, _))| *code == codes::NONE)
        {
            let Some(resolved) = self.catalog.resolved_by_name.get(name) else { continue };
            let offset = u64::try_from(offset).ok();
            self.shared.lock().oracle.committed_found(GROUP, resolved.key, offset, window);
            self.go_to(name, offset);
        }
    }

    fn go_to(&self, name: &PartitionName, to: Option<u64>) {
        if let Some(membership) = &mut self.own.lock().membership
            && let Some(next) = membership.owned.get_mut(name)
        {
            *next = to;
        }
    }

    async fn fetch_log_start(&mut self, unknown: &[(PartitionName, ())]) {
        let topics = by_topic(unknown).map(|parts| {
            let part = |((_, number), ()): &(PartitionName, ())| {
                ListOffsetsPartition::default().with_partition_index(*number as i32).with_timestamp(EARLIEST)
            };
            let topic = ListOffsetsTopic::default().with_name(topic_name(&parts[0].0.0));
            topic.with_partitions(parts.iter().map(part).collect())
        });
        let request =
            ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(topics.collect());
        let response = self.broker.request(Api::ListOffsets, &request, REQUEST_TIMEOUT).await;
        let Some(response): Option<ListOffsetsResponse> = response else { return };
        let found = response.topics.iter().flat_map(|topic| &topic.partitions);
        for ((name, ()), part) in unknown.iter().zip(found).filter(|(_, part)| part.error_code == codes::NONE)
        {
            self.go_to(name, u64::try_from(part.offset).ok());
        }
    }

    /// Commits the consumed offsets.
    pub(super) async fn commit(&mut self) {
        let of = self
            .own
            .lock()
            .membership
            .as_ref()
            .map(|membership| (membership.by.clone(), membership.offsets()));
        let Some((by, offsets)) = of.filter(|(_, offsets)| !offsets.is_empty()) else { return };
        let requested_at = self.backend.now().0;
        if let Some(code) = self.commit_as(&by, &offsets).await {
            self.handle_code(&by, code, requested_at);
        }
    }

    /// Commits with the given credentials. Returns the error code, if there was a response.
    pub(super) async fn commit_as(
        &mut self,
        by: &Credentials,
        offsets: &[(PartitionName, u64)],
    ) -> Option<i16> {
        let requested_at = self.backend.now().0;
        let id = self.shared.lock().oracle.groups.commits(GROUP, offsets, requested_at);
        let response = PROTOCOL.commit(&mut self.coordinator, by, offsets).await;
        let response: OffsetCommitResponse = response?;
        let now = self.backend.now().0;
        let mut parts =
            response.topics.iter().flat_map(|topic| &topic.partitions).map(|part| part.error_code);
        let codes: Vec<i16> = parts.by_ref().collect();
        let mut sim = self.shared.lock();
        // A deleted topic fails on its own; the rest of such a commit may or may not be stored.
        let refused = codes.iter().copied().find(|code| must_rejoin(*code));
        let code = refused.or_else(|| codes.iter().copied().find(|code| *code != codes::NONE));
        match code {
            None => {
                sim.stats.count("commits acked through Kafka", 1);
                sim.oracle.committed(GROUP, id, by, requested_at, now);
            }
            Some(_) if refused.is_some() => sim.oracle.groups.commit_refused(GROUP, id),
            Some(_) => {}
        }
        sim.event_log.log(now, || format!("{by:?} commits {offsets:?}: {code:?}"));
        Some(code.unwrap_or(codes::NONE))
    }
}
