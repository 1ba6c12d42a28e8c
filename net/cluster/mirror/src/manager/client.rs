//! The controller's client of a source. It keeps one connection to each broker, and selects topics and
//! groups.

use super::patterns::Patterns;
use super::refusal;
use crate::Context;
use crate::fetcher::offset_of;
use crate::source::{Connection, Source, UNKNOWN_SERVER_ERROR, check_code};
use bytes::Bytes;
use flumen_engine::Shard;
use flumen_engine::groups::SHARE;
use flumen_engine::metadata::{Mirror, MirrorOptions, Topic};
use flumen_io::IoBackend;
use flumen_kafka::source::*;
use flumen_model::node::topic::{REDRIVE_GROUP_PREFIX, check_name, check_not_reserved};
use flumen_model::{Code, Error, Offset, PartitionNumber, Result};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

const OFFSETS_TOPIC: &str = "__consumer_offsets";
const DOWNLOAD_WAITS: usize = 3;
const DOWNLOAD_WAIT_MS: i32 = 5000;
const GROUPS_PER_REQUEST: usize = 100;
const RESOURCES_PER_REQUEST: usize = 50;
/// The requests in flight on one connection.
const PIPELINE: usize = 32;

/// A source's metadata.
pub(super) struct SourceView {
    pub(super) cluster: String,
    /// The matching topics, and those that the mirror already copies, sorted by name.
    pub(super) topics: Vec<SourceTopic>,
    /// An error if some groups have no coordinator, so that no broker lists them; a warning if that is
    /// possible.
    pub(super) coordinators: Result<Option<&'static str>>,
}

impl SourceView {
    /// The topic from which a local one was copied, unless it was deleted or recreated.
    pub(super) fn source_of(&self, local: &Topic) -> Option<&SourceTopic> {
        let expected = local.link.as_ref()?.source_topic;
        self.topic(local.name.as_str()).filter(|source| expected.is_nil() || source.id == expected)
    }

    pub(super) fn topic(&self, name: &str) -> Option<&SourceTopic> {
        self.topics.binary_search_by_key(&name, |topic| topic.name.as_str()).ok().map(|at| &self.topics[at])
    }
}

/// A broker's id; `None` for any broker.
pub(super) type Broker = Option<i32>;

pub(super) struct SourceClient<B: IoBackend> {
    shard: Rc<Shard<B>>,
    /// The mirror as it was when this client was created.
    pub(super) mirror: Mirror,
    pub(super) source: Source<B>,
    pub(super) topics: Patterns,
    pub(super) groups: Patterns,
    groups_per_request: Cell<usize>,
    /// The idle connections. A call takes its connection, so that an error or a cancellation closes it.
    idle: RefCell<BTreeMap<Broker, Connection<B>>>,
}

impl<B: IoBackend> SourceClient<B> {
    pub(super) fn new(context: &Context<B>, mirror: &Mirror) -> Self {
        SourceClient {
            shard: context.shard.clone(),
            mirror: mirror.clone(),
            source: Source::of(context, mirror),
            topics: Patterns::new(&mirror.source.topics, &mirror.options.excluded_topics),
            groups: Patterns::new(&mirror.source.groups, &mirror.options.excluded_groups),
            groups_per_request: Cell::new(GROUPS_PER_REQUEST),
            idle: RefCell::default(),
        }
    }

    /// Whether an operator has not altered the mirror since.
    pub(super) fn is_for(&self, mirror: &Mirror) -> bool {
        let options =
            MirrorOptions { brokers: self.mirror.options.brokers.clone(), ..mirror.options.clone() };
        (&mirror.source, &options) == (&self.mirror.source, &self.mirror.options)
    }

    pub(super) fn matches_topic(&self, name: &str) -> bool {
        self.topics.matches(name)
    }

    /// The state of a redrive belongs to one cluster.
    pub(super) fn matches_group(&self, name: &str) -> bool {
        self.groups.matches(name) && !name.starts_with(REDRIVE_GROUP_PREFIX)
    }

    /// Whether the operator has neither included nor excluded a group.
    pub(super) fn is_group_undecided(&self, name: &str) -> bool {
        !self.groups.matches(name) && !self.groups.excludes(name) && !name.starts_with(REDRIVE_GROUP_PREFIX)
    }

    /// An idle connection may be broken, or lead to a broker with stale metadata.
    pub(super) fn disconnect(&self) {
        self.idle.take();
    }

    async fn connection(&self, broker: Broker) -> Result<Connection<B>> {
        let idle = self.idle.borrow_mut().remove(&broker);
        match (idle, broker) {
            (Some(connection), _) => Ok(connection),
            (None, Some(broker)) => self.source.connect_to(broker).await,
            (None, None) => self.source.connect_to_any().await,
        }
    }

    pub(super) async fn with_connection<T>(
        &self,
        broker: Broker,
        work: impl AsyncFnOnce(&mut Connection<B>) -> Result<T>,
    ) -> Result<T> {
        let mut connection = Box::pin(self.connection(broker)).await?;
        let result = work(&mut connection).await?;
        self.idle.borrow_mut().insert(broker, connection);
        Ok(result)
    }

    pub(super) async fn call<R: SourceRequest>(&self, broker: Broker, request: &R) -> Result<R::Response> {
        self.with_connection(broker, async |connection| connection.call(request).await).await
    }

    /// Pipelines requests, and holds one response at a time. `handle` gets the request's index too.
    pub(super) async fn call_each<R: SourceRequest>(
        &self,
        broker: Broker,
        requests: &[R],
        mut handle: impl AsyncFnMut(usize, R::Response),
    ) -> Result<()> {
        for (chunk, some) in requests.chunks(PIPELINE).enumerate() {
            let pipeline = async |connection: &mut Connection<B>| {
                let version = connection.version::<R>(i16::MAX)?;
                for request in some {
                    connection.send(request, version).await?;
                }
                for at in 0..some.len() {
                    let (response, _) = connection.receive::<R>(version).await?;
                    handle(chunk * PIPELINE + at, response).await;
                }
                Ok(())
            };
            self.with_connection(broker, pipeline).await?;
        }
        Ok(())
    }

    pub(super) async fn metadata(&self) -> Result<SourceView> {
        let SourceMetadata { cluster, mut topics, .. } = self
            .with_connection(None, async |connection| self.source.metadata(connection, None).await)
            .await?;
        self.idle.borrow_mut().retain(|broker, _| broker.is_none_or(|broker| self.source.has_broker(broker)));
        let coordinators = self.check_coordinators(&cluster, &topics);
        let view = self.shard.view();
        let is_linked = |name: &str| {
            view.topic(name)
                .and_then(|topic| topic.link.as_ref())
                .is_some_and(|link| link.mirror == self.mirror.id)
        };
        let is_valid = |name: &str| check_name("topic", name).and(check_not_reserved(name)).is_ok();
        topics.retain(|SourceTopic { name, is_internal, .. }| {
            !is_internal && is_valid(name) && (self.matches_topic(name) || is_linked(name))
        });
        topics.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        Ok(SourceView { cluster, topics, coordinators })
    }

    fn check_coordinators(&self, cluster: &str, topics: &[SourceTopic]) -> Result<Option<&'static str>> {
        // Only Flumen's cluster ids are UUIDs with hyphens. It fails a listing while it has no coordinator.
        if cluster.parse::<uuid::Uuid>().is_ok() {
            return Ok(None);
        }
        let Some(offsets) = topics.iter().find(|topic| topic.name == OFFSETS_TOPIC) else {
            let is_degraded =
                topics.iter().flat_map(|topic| &topic.partitions).any(|one| one.has_offline_replica);
            return Ok(is_degraded.then_some(
                "a broker of the source is offline, and its groups may be missing; start it, or grant the \
                 mirror's user Describe on __consumer_offsets there",
            ));
        };
        match offsets.partitions.iter().find(|partition| !self.source.has_broker(partition.leader)) {
            Some(SourcePartition { number, .. }) => Err(refusal(format!(
                "{OFFSETS_TOPIC}/{number} has no leader at the source, so its groups are unknown; start its \
                 brokers"
            ))),
            None => Ok(None),
        }
    }

    /// The groups that a broker coordinates, also those that do not match.
    pub(super) async fn groups(&self, broker: i32) -> Result<Vec<SourceGroup>> {
        let (error, groups) = self.call(Some(broker), &ListGroups).await?;
        check_code(error, "Describe on the groups").map(|()| groups)
    }

    /// Reads the offsets of groups from their coordinator, in as few requests as it allows.
    pub(super) async fn offsets(
        &self,
        broker: i32,
        groups: &[SourceGroup],
        require_stable: bool,
        mut handle: impl AsyncFnMut(&SourceGroup, GroupOffsets),
    ) -> Result<()> {
        for is_share in [false, true] {
            let groups = Vec::from_iter(groups.iter().filter(|group| (group.protocol == SHARE) == is_share));
            if groups.is_empty() {
                continue;
            }
            let names = Vec::from_iter(groups.iter().map(|group| group.name.as_str()));
            let version = self
                .with_connection(Some(broker), async |one| one.version::<OffsetFetch<'_>>(i16::MAX))
                .await?;
            let has_names = is_share || version >= OFFSET_FETCH_MANY;
            let size = if has_names { self.groups_per_request.get() } else { 1 };
            let handle_all = async |at: usize, response: Vec<(String, GroupOffsets)>| {
                let mut found = BTreeMap::from_iter(response);
                for group in groups.iter().skip(at * size).take(size) {
                    let offsets = found.remove(if has_names { group.name.as_str() } else { "" });
                    handle(
                        group,
                        offsets.unwrap_or(GroupOffsets { topics: Vec::new(), error: UNKNOWN_SERVER_ERROR }),
                    )
                    .await;
                }
            };
            let result = if is_share {
                self.call_each(
                    Some(broker),
                    &Vec::from_iter(names.chunks(size).map(ShareOffsets)),
                    handle_all,
                )
                .await
            } else {
                let requests =
                    Vec::from_iter(names.chunks(size).map(|groups| OffsetFetch { groups, require_stable }));
                self.call_each(Some(broker), &requests, handle_all).await
            };
            // Groups with very many partitions can exceed the limit of a response.
            if result.as_ref().is_err_and(|error| error.code == Code::Corrupt) {
                self.groups_per_request.set(size.div_ceil(4));
            }
            result?;
        }
        Ok(())
    }

    /// Reads the offsets of groups from their coordinators. `handle` gets `None` if one confirms that a group
    /// has none. A listing proves no such thing, because no broker lists a group while its coordinator
    /// changes.
    pub(super) async fn confirm_groups(
        &self,
        groups: &[SourceGroup],
        require_stable: bool,
        mut handle: impl AsyncFnMut(&SourceGroup, Result<Option<GroupOffsets>>),
    ) -> Result<()> {
        let requests = Vec::from_iter(groups.iter().map(|group| FindCoordinator(&group.name)));
        let mut by_coordinator = BTreeMap::<i32, Vec<SourceGroup>>::new();
        let sort = async |at: usize, (error, broker)| match check_code(error, "Describe on the group") {
            Ok(()) => by_coordinator.entry(broker).or_default().push(groups[at].clone()),
            Err(error) => handle(&groups[at], Err(error)).await,
        };
        self.call_each(None, &requests, sort).await?;
        for (broker, groups) in by_coordinator {
            let confirm = async |group: &SourceGroup, found| handle(group, unless_deleted(found)).await;
            self.offsets(broker, &groups, require_stable, confirm).await?;
        }
        Ok(())
    }

    /// Reads the settings of resources. `handle` gets each one's index too.
    pub(super) async fn settings(
        &self,
        kind: ResourceKind,
        names: &[&str],
        mut handle: impl AsyncFnMut(usize, SourceSettings),
    ) -> Result<()> {
        for (chunk, some) in names.chunks(RESOURCES_PER_REQUEST).enumerate() {
            let mut found = BTreeMap::from_iter(self.call(None, &DescribeConfigs(kind, some, None)).await?);
            for (at, name) in (chunk * RESOURCES_PER_REQUEST..).zip(some) {
                handle(at, found.remove(*name).unwrap_or((UNKNOWN_SERVER_ERROR, Vec::new()))).await;
            }
        }
        Ok(())
    }

    /// One bound of each partition of these topics, from their leaders.
    pub(super) async fn bounds(&self, bound: Bound, topics: &[&SourceTopic]) -> Bounds {
        let mut by_leader = BTreeMap::<_, BTreeMap<_, Vec<_>>>::new();
        let mut found = Bounds::default();
        for (topic, one) in
            topics.iter().flat_map(|topic| topic.partitions.iter().map(move |one| (topic, one)))
        {
            by_leader.entry(one.leader).or_default().entry(topic.name.as_str()).or_default().push(one.number);
        }
        for (leader, partitions) in by_leader {
            let partitions = Vec::from_iter(partitions);
            match self.call(Some(leader), &ListOffsets(bound, &partitions)).await {
                Ok(response) => found.0.extend(response.into_iter().flat_map(|(topic, all)| {
                    all.into_iter().map(move |(number, error, offset)| {
                        (
                            (topic.clone(), number),
                            check_code(error, "Describe on the topic").and_then(|()| offset_of(offset)),
                        )
                    })
                })),
                Err(error) => {
                    for (topic, numbers) in partitions {
                        found.0.extend(
                            numbers
                                .into_iter()
                                .map(|number| ((topic.to_owned(), number), Err(error.clone()))),
                        );
                    }
                }
            }
        }
        found
    }

    /// Fetches one partition. It waits only for records that exist, which a source may have to download from
    /// its tier.
    pub(super) async fn fetch(
        &self,
        topic: &SourceTopic,
        partition: SourcePartition,
        offset: Offset,
        bytes_max: i32,
    ) -> Result<(FetchedPartition, Bytes)> {
        let mut fetched = self.fetch_once(topic, partition, offset, (bytes_max, 0)).await?;
        for _ in 0..DOWNLOAD_WAITS {
            if fetched.0.error == 0 && fetched.1.is_empty() && (offset.0 as i64) < fetched.0.last_stable {
                fetched = self.fetch_once(topic, partition, offset, (bytes_max, DOWNLOAD_WAIT_MS)).await?;
            }
        }
        Ok(fetched)
    }

    async fn fetch_once(
        &self,
        topic: &SourceTopic,
        partition: SourcePartition,
        offset: Offset,
        (bytes_max, wait_ms): (i32, i32),
    ) -> Result<(FetchedPartition, Bytes)> {
        let SourcePartition { number, leader, leader_epoch, .. } = partition;
        let positions = &[FetchPosition {
            topic: &topic.name,
            topic_id: topic.id,
            partition: number,
            leader_epoch,
            offset: offset.0 as i64,
        }];
        let fetch = async |connection: &mut Connection<B>| {
            let version = connection.version::<Fetch<'_>>(FETCH_BY_ID - i16::from(topic.id.is_nil()))?;
            connection.send(&Fetch { wait_ms, bytes_max, session: (0, -1), positions }, version).await?;
            connection.receive::<Fetch<'_>>(version).await
        };
        let (response, frame) = self.with_connection(Some(leader), fetch).await?;
        let part = response.topics.into_iter().flat_map(|(.., partitions)| partitions).next();
        // A response that a quota throttles has no partitions.
        let part =
            part.ok_or_else(|| Error::new(Code::NotReady, "the source has returned no records; retry"))?;
        let records = frame.bytes.freeze().slice(part.records.clone());
        Ok((part, records))
    }
}

/// `None` if a coordinator's response says that the group has no offsets.
fn unless_deleted(found: GroupOffsets) -> Result<Option<GroupOffsets>> {
    if found.error == Code::UnknownGroup.kafka() {
        return Ok(None);
    }
    check_code(found.error, "Describe on the group")?;
    let has_any =
        found.topics.iter().flat_map(|(_, offsets)| offsets).any(|one| one.offset >= 0 || one.error != 0);
    Ok(has_any.then_some(found))
}

/// Offsets at a source, by topic and partition.
#[derive(Default)]
pub(super) struct Bounds(BTreeMap<(String, i32), Result<Offset>>);

impl Bounds {
    pub(super) fn of(&self, topic: &str, partition: PartitionNumber) -> Result<Offset> {
        let found = self.0.get(&(topic.to_owned(), partition.0 as i32)).cloned();
        found.unwrap_or_else(|| Err(Error::new(Code::NotReady, "the source does not have this partition")))
    }
}
