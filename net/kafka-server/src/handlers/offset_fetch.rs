//! OffsetFetch: the committed offsets of consumer groups.

use super::bounded::Repeats;
use super::offset_commit::EARLIEST;
use super::{name_of, signed, text};
use crate::context::RequestContext;
use crate::{KafkaResult, kafka_code};
use bytes::Bytes;
use flumen_engine::groups::FetchOffsets;
use flumen_engine::metadata::MetadataView;
use flumen_engine::offsets::{EARLIEST_EPOCH, OffsetAndMetadata};
use flumen_io::IoBackend;
use flumen_kafka::client::Encodable;
use flumen_kafka::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use flumen_kafka::messages::{GroupId, OffsetFetchRequest, OffsetFetchResponse, TopicName};
use flumen_kafka::{Api, EncodedList, Header, StrBytes, codes};
use flumen_model::node::limits::TOPIC_PARTITIONS_MAX;
use flumen_model::{PartitionNumber, Result, TopicId};
use flumen_rpc::transactions::{FetchStableOffsets, StableOffsets};
use std::collections::{BTreeMap, BTreeSet};

/// The requested topics and partitions.
type RequestedTopics = Vec<(TopicName, Vec<i32>)>;
type Partition = (TopicId, PartitionNumber);
/// A group with one of its partitions, or with `None` for all of them.
type ResponseKey = (GroupId, Option<Partition>);

/// The coordinator's response for one group.
struct GroupOffsets {
    group: GroupId,
    /// The partitions to list, in this order.
    named: RequestedTopics,
    /// The named topics that the client may not describe.
    denied: BTreeSet<TopicName>,
    committed: BTreeMap<Partition, OffsetAndMetadata>,
    /// Whether the client waits for ongoing transactions, and the partitions that have one.
    requires_stable: bool,
    unstable: BTreeSet<Partition>,
}

/// The metadata with which a request looks up its topics.
struct RequestView {
    metadata: MetadataView,
    is_confirmed: bool,
}

impl RequestView {
    fn new<B: IoBackend>(context: &RequestContext<B>) -> RequestView {
        RequestView { metadata: context.view(), is_confirmed: false }
    }

    /// Brings it up to date, at most once. Otherwise a node that lags would report no offset for a new topic, and
    /// the client would apply its reset policy.
    async fn confirm<B: IoBackend>(&mut self, context: &RequestContext<B>) -> KafkaResult<()> {
        if !self.is_confirmed {
            let caught_up = Box::pin(context.router().try_catch_up(context.shard())).await;
            caught_up.map_err(|error| kafka_code(Api::OffsetFetch, &error))?;
            *self = RequestView { metadata: context.view(), is_confirmed: true };
        }
        Ok(())
    }
}

fn kafka_offset(committed: &OffsetAndMetadata) -> i64 {
    if committed.leader_epoch == EARLIEST_EPOCH { EARLIEST } else { signed(committed.offset.0) }
}

/// Builds a partition of the response from its number, its committed offset and its own error. The two
/// layouts have different types.
macro_rules! partition_entry {
    ($type:ident, $code:expr) => {
        |number, committed: Option<&OffsetAndMetadata>, error: Option<i16>| {
            $type::default()
                .with_partition_index(number)
                .with_committed_offset(committed.map_or(-1, kafka_offset))
                .with_committed_leader_epoch(committed.map_or(-1, |committed| committed.leader_epoch.max(-1)))
                .with_metadata(Some(
                    committed.map_or_else(StrBytes::new, |committed| text(&*committed.metadata)),
                ))
                .with_error_code(error.unwrap_or($code))
        }
    };
}

pub(super) async fn fetch_offsets<B: IoBackend>(
    context: &RequestContext<B>,
    request: OffsetFetchRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    if header.version < 8 {
        return fetch_offsets_of_one(context, request, header).await;
    }
    let mut view = RequestView::new(context);
    let mut repeats = Repeats::new();
    let mut groups = EncodedList::new(header);
    for group in request.groups {
        context.server.backend().yield_now().await;
        let id = group.group_id;
        let is_for_all = group.topics.is_none();
        if is_for_all && !repeats.allows(&(id.clone(), None)) {
            continue;
        }
        let named = group.topics.into_iter().flatten().map(|topic| (topic.name, topic.partition_indexes));
        let mut offsets = GroupOffsets::new(id.clone(), named.collect(), request.require_stable);
        let entry = OffsetFetchResponseGroup::default().with_group_id(id.clone());
        if let Err(code) = load_offsets(context, &mut view, &mut offsets, is_for_all).await {
            groups.push(&entry.with_error_code(code));
            continue;
        }
        if is_for_all && !offsets.committed.is_empty() {
            // Its partitions count their own bytes.
            repeats.record((id, None), 0);
        }
        let partition = partition_entry!(OffsetFetchResponsePartitions, codes::NONE);
        let topic = |name, parts| OffsetFetchResponseTopics::default().with_name(name).with_partitions(parts);
        let topics =
            encode_offsets(context, header, (&view.metadata, offsets), &mut repeats, partition, topic).await;
        groups.push_nested(topics, |topics| entry.clone().with_topics(topics));
    }
    groups.finish(|groups| OffsetFetchResponse::default().with_groups(groups))
}

/// Before version 8 a request names one group. Before version 2 an error is repeated in each partition.
async fn fetch_offsets_of_one<B: IoBackend>(
    context: &RequestContext<B>,
    request: OffsetFetchRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let mut view = RequestView::new(context);
    let is_for_all = request.topics.is_none();
    let named = request.topics.into_iter().flatten().map(|topic| (topic.name, topic.partition_indexes));
    let mut offsets = GroupOffsets::new(request.group_id, named.collect(), request.require_stable);
    let code = load_offsets(context, &mut view, &mut offsets, is_for_all).await.err().unwrap_or(codes::NONE);
    if code != codes::NONE && header.version >= 2 {
        let response = OffsetFetchResponse::default().with_error_code(code);
        return Ok(vec![flumen_kafka::encode_reply(header, &response)?]);
    }
    let partition = partition_entry!(OffsetFetchResponsePartition, code);
    let topic = |name, parts| OffsetFetchResponseTopic::default().with_name(name).with_partitions(parts);
    let topics =
        encode_offsets(context, header, (&view.metadata, offsets), &mut Repeats::new(), partition, topic)
            .await;
    topics.finish(|topics| OffsetFetchResponse::default().with_topics(topics))
}

/// Requests the named partitions from the coordinator, or all of them.
async fn load_offsets<B: IoBackend>(
    context: &RequestContext<B>,
    view: &mut RequestView,
    offsets: &mut GroupOffsets,
    is_for_all: bool,
) -> KafkaResult<()> {
    context.authorize_group(Api::OffsetFetch, &offsets.group).map_err(|error| error.code.kafka())?;
    let mut wanted = BTreeSet::new();
    for (name, numbers) in &offsets.named {
        if context.authorize_topic(Api::OffsetFetch, name).is_err() {
            offsets.denied.insert(name.clone());
            continue;
        }
        if view.metadata.topic(name.as_str()).is_none() {
            view.confirm(context).await?;
        }
        let Some(topic) = view.metadata.topic(name.as_str()) else { continue };
        for (done, number) in numbers.iter().filter_map(|number| u32::try_from(*number).ok()).enumerate() {
            // The coordinator may know of a new partition before this node does.
            let number = PartitionNumber(number);
            if topic.partition(number).is_some() || wanted.len() < TOPIC_PARTITIONS_MAX as usize {
                wanted.insert((topic.id, number));
            }
            context.pace(done).await;
        }
    }
    let of = (!is_for_all).then(|| Vec::from_iter(wanted));
    let request = FetchOffsets { group: offsets.group.as_str().to_owned(), partitions: of };
    let (found, unstable) = committed_offsets(context, request, offsets.requires_stable)
        .await
        .map_err(|error| kafka_code(Api::OffsetFetch, &error))?;
    offsets.committed = found.into_iter().map(|one| ((one.topic, one.partition), one.committed)).collect();
    offsets.unstable = unstable.into_iter().collect();
    if is_for_all {
        let mut by_topic = BTreeMap::<TopicId, Vec<i32>>::new();
        for (topic, number) in BTreeSet::from_iter(offsets.committed.keys().chain(&offsets.unstable)) {
            by_topic.entry(*topic).or_default().push(number.0 as i32);
        }
        let is_known =
            |id: &TopicId| view.metadata.topic_by_id(*id).is_some() || view.metadata.tombstone(*id).is_some();
        if !by_topic.keys().all(is_known) {
            view.confirm(context).await?;
        }
        let named = |(id, numbers)| Some((name_of(view.metadata.topic_by_id(id)?), numbers));
        offsets.named = by_topic.into_iter().filter_map(named).collect();
        offsets.named.retain(|(name, _)| context.may_describe_topic(name));
        offsets.named.sort_unstable();
    }
    Ok(())
}

async fn committed_offsets<B: IoBackend>(
    context: &RequestContext<B>,
    request: FetchOffsets,
    requires_stable: bool,
) -> Result<StableOffsets> {
    if requires_stable {
        return context.router().call_transaction_coordinator(FetchStableOffsets(request)).await;
    }
    Ok((context.router().call_coordinator(request).await?, Vec::new()))
}

async fn encode_offsets<B: IoBackend, P: Encodable + Default, T: Encodable + Default>(
    context: &RequestContext<B>,
    header: Header,
    (view, offsets): (&MetadataView, GroupOffsets),
    repeats: &mut Repeats<ResponseKey>,
    partition_entry: impl Fn(i32, Option<&OffsetAndMetadata>, Option<i16>) -> P,
    topic_entry: impl Fn(TopicName, Vec<P>) -> T,
) -> EncodedList<T> {
    let mut topics = EncodedList::new(header);
    for (name, numbers) in offsets.named {
        let denial = offsets.denied.contains(&name).then_some(codes::TOPIC_AUTHORIZATION_FAILED);
        let id = view.topic(name.as_str()).map(|topic| topic.id);
        let mut partitions = EncodedList::new(header);
        for (done, number) in numbers.into_iter().enumerate() {
            let partition = id.zip(u32::try_from(number).ok().map(PartitionNumber));
            let committed_offset = partition.and_then(|partition| offsets.committed.get(&partition));
            let key = (offsets.group.clone(), partition);
            let unstable = partition.filter(|partition| offsets.unstable.contains(partition));
            let error = denial.or(unstable.map(|_| codes::UNSTABLE_OFFSET_COMMIT));
            if committed_offset.is_none() || error.is_some() {
                partitions.push(&partition_entry(number, None, error));
            } else if repeats.allows(&key) {
                repeats.record(key, partitions.push(&partition_entry(number, committed_offset, None)));
            }
            context.pace(done).await;
        }
        topics.push_nested(partitions, |partitions| topic_entry(name.clone(), partitions));
        context.pace(topics.count()).await;
    }
    topics
}

impl GroupOffsets {
    fn new(group: GroupId, named: RequestedTopics, requires_stable: bool) -> GroupOffsets {
        GroupOffsets {
            group,
            named,
            denied: BTreeSet::new(),
            committed: BTreeMap::new(),
            requires_stable,
            unstable: BTreeSet::new(),
        }
    }
}
