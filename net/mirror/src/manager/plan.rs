//! The checks before a mirror is created, and the report of what it would copy. They change nothing.

use super::client::{SourceClient, compile};
use super::settings::translate;
use super::topics::check_adoption;
use super::{acls, refusal, status};
use crate::Context;
use crate::api::{Difference, NewMirror, Plan, PlannedTopic, ROWS_MAX};
use crate::fetcher::next_batch;
use crate::source::{Connection, check_code, parse_address, within};
use flumen_engine::metadata::{Command, Mirror, MirrorChange, MirrorId, MirrorPhase, MirrorSource};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_kafka::source::{
    DescribeConfigs, DescribeLogDirs, FETCH_BY_ID, Fetch, FetchPosition, LogStart, SourcePartition,
    SourceTopic,
};
use flumen_model::batch::Batches;
use flumen_model::node::topic::{TopicSettings, check_name};
use flumen_model::security::Acl;
use flumen_model::{Result, ShardId};
use flumen_rpc::mirror::CheckSource;
use flumen_rpc::{CONTROLLER, DescribeDrive};
use std::collections::BTreeMap;
use std::time::Duration;

/// The most servers or patterns of a mirror, and their total size.
const LIST_MAX: usize = 64;
const DEFINITION_BYTES_MAX: usize = 16 << 10;
const NODE_TIMEOUT: Duration = Duration::from_secs(30);
const SAMPLE_BYTES: i32 = 64 << 10;
const DIFFERENCES_MAX: usize = 200;
const TOPICS_PER_DIFFERENCE: usize = 10;
/// A compacted topic is reported if its copy at this rate, and a short outage, would outlast its tombstones.
const ASSUMED_BYTES_PER_MS: u64 = 10_000;
const ASSUMED_OUTAGE_MS: u64 = 600_000;

/// Returns the mirror, its plan, and the ACLs to add.
pub(super) async fn prepare<B: IoBackend>(
    context: &Context<B>,
    new: &NewMirror,
) -> Result<(Mirror, Plan, Vec<Acl>)> {
    let mut mirror = define(context, new)?;
    let client = SourceClient::new(context, &mirror.source, None);
    let metadata = client.metadata().await?;
    if context.view()?.identity().is_some_and(|own| own.cluster.to_string() == metadata.cluster) {
        return Err(refusal(
            "the source is this cluster; pass the target as --server, and the source's Kafka listener as --from",
        ));
    }
    mirror.source_cluster = format!("{:.255}", metadata.cluster);
    let plan = Plan {
        source_cluster: mirror.source_cluster.clone(),
        topic_count: metadata.topics.len() as u64,
        ..Plan::default()
    };
    let mut planner =
        Planner { context, client: &client, is_dry_run: new.dry_run, plan, sizes: BTreeMap::new() };
    planner.check_nodes(&mirror.source).await?;
    planner.check_brokers(&metadata.topics).await;
    let requests = Vec::from_iter(metadata.topics.iter().map(|topic| DescribeConfigs(&topic.name, None)));
    let add = async |at: usize, described| {
        let topic = &metadata.topics[at];
        let added = Box::pin(planner.add_topic(topic, translate(described))).await;
        planner.note(added.map_err(|error| within(&topic.name, error)));
    };
    client.call_each(None, &requests, add).await?;
    let mut acls = Vec::new();
    if new.acls {
        if !new.dry_run {
            acls::check_security(context)?;
        }
        planner.note(acls::check_security(context));
        acls = Box::pin(acls::missing(context, &client)).await?;
    }
    Ok((mirror, Plan { acls: acls::preview(&acls), ..planner.finish(new)? }, acls))
}

fn define<B: IoBackend>(context: &Context<B>, new: &NewMirror) -> Result<Mirror> {
    let NewMirror { name, servers, credentials, topics, groups, .. } = new.clone();
    check_name("mirror", &name)?;
    if !credentials.is_empty() && check_name("credentials", &credentials).is_err() {
        return Err(refusal(
            "--source-credentials must be the name of a folder in each node's mirror_credentials, and not a path",
        ));
    }
    let lists = [&servers, &topics, &groups];
    if servers.is_empty() || topics.is_empty() {
        return Err(refusal("a mirror needs --from and --topics"));
    }
    if lists.iter().any(|list| list.len() > LIST_MAX)
        || lists.into_iter().flatten().map(String::len).sum::<usize>() > DEFINITION_BYTES_MAX
    {
        return Err(refusal(format!(
            "a mirror has at most {LIST_MAX} servers and patterns of each kind, of 16 KiB in all; use wider patterns"
        )));
    }
    servers.iter().try_for_each(|server| parse_address(server).map(drop))?;
    topics.iter().chain(&groups).try_for_each(|pattern| compile(pattern).map(drop))?;
    let (id, source) =
        (MirrorId(context.backend().entropy()), MirrorSource { servers, credentials, topics, groups });
    let mirror = Mirror { id, name, source, source_cluster: String::new(), phase: MirrorPhase::Running };
    let create = Command::Mirror(Box::new(MirrorChange::Create(mirror.clone())));
    context.controller()?.metadata.with(|metadata| metadata.validate(&create)).map(|_| mirror)
}

struct Planner<'a, B: IoBackend> {
    context: &'a Context<B>,
    client: &'a SourceClient<B>,
    /// Only a dry run reads records.
    is_dry_run: bool,
    plan: Plan,
    /// The largest replica of each partition.
    sizes: BTreeMap<&'a str, Vec<u64>>,
}

impl<'a, B: IoBackend> Planner<'a, B> {
    fn note(&mut self, result: Result<()>) {
        self.plan.problems.extend(result.err().map(|error| error.message));
    }

    fn differs(&mut self, topic: Option<&str>, text: &str) {
        let all = &mut self.plan.differences;
        if all.len() < DIFFERENCES_MAX && all.iter().all(|known| known.text != text) {
            all.push(Difference { text: text.to_owned(), ..Difference::default() });
        }
        if let Some((known, topic)) = all.iter_mut().find(|known| known.text == text).zip(topic) {
            known.topic_count += 1;
            known.topics.extend((known.topics.len() < TOPICS_PER_DIFFERENCE).then(|| topic.to_owned()));
        }
    }

    fn replicas(&self) -> Result<u64> {
        Ok(self.context.shard.limits().default_replicas.min(self.context.view()?.size()) as u64)
    }

    /// Checks that every node can log in, and adds up their free space.
    async fn check_nodes(&mut self, source: &MirrorSource) -> Result<()> {
        let (router, view) = (self.context.router()?, self.context.view()?);
        for node in view.nodes() {
            if node.offline {
                self.note(Err(refusal(format!(
                    "node {} is offline, so its access to the source is unknown",
                    node.id
                ))));
                continue;
            }
            let check =
                async {
                    let request = CheckSource(source.clone());
                    router.clone().call_node_with_reconnect(node.id, CONTROLLER, request).await?;
                    let mut drives = BTreeMap::new();
                    for shard in 0..node.shards {
                        let drive = router.call_node(node.id, ShardId(shard), DescribeDrive).await;
                        drives.extend(drive.map(|drive| {
                            (drive.directory, drive.free_bytes.saturating_sub(drive.full_bytes))
                        }));
                    }
                    Ok(drives.values().fold(0, |sum, free| free.saturating_add(sum)))
                };
            let free = timeout(self.context.backend(), NODE_TIMEOUT, check)
                .await
                .unwrap_or_else(|_| Err(refusal("it does not respond")));
            self.plan.bytes_free = self
                .plan
                .bytes_free
                .saturating_add(free.map_err(|error| within(format_args!("node {}", node.id), error))?);
        }
        Ok(())
    }

    /// Reads the groups and the sizes from each broker, at its advertised address.
    async fn check_brokers(&mut self, topics: &'a [SourceTopic]) {
        for broker in self.client.source.brokers() {
            let read = async {
                for (name, sizes) in self.client.call(Some(broker), &DescribeLogDirs).await? {
                    let Ok(at) = topics.binary_search_by_key(&&name, |topic| &topic.name) else { continue };
                    let largest = self
                        .sizes
                        .entry(&topics[at].name)
                        .or_insert_with(|| vec![0; topics[at].partitions.len()]);
                    for (number, bytes) in sizes {
                        largest
                            .get_mut(number as usize)
                            .into_iter()
                            .for_each(|known| *known = (bytes.max(0) as u64).max(*known));
                    }
                }
                for (name, protocol) in self.client.groups(broker).await? {
                    match protocol.as_str() {
                        "share" => self.differs(
                            None,
                            "a share group keeps only its start offset, so later records are redelivered",
                        ),
                        "streams" => self.differs(
                            None,
                            "Kafka Streams needs group.protocol=classic; its offsets are kept",
                        ),
                        _ => {}
                    }
                    self.plan
                        .groups
                        .extend((self.plan.groups.len() < ROWS_MAX).then(|| format!("{name:.255}")));
                }
                Ok(())
            };
            let result = read.await;
            self.note(result);
        }
    }

    async fn add_topic(
        &mut self,
        topic: &SourceTopic,
        settings: Result<(TopicSettings, Vec<String>)>,
    ) -> Result<()> {
        let (name, view) = (Some(topic.name.as_str()), self.context.view()?);
        let size = self
            .sizes
            .get(topic.name.as_str())
            .map(|sizes| sizes.iter().fold(0, |sum, bytes| bytes.saturating_add(sum)));
        let sampled = if self.is_dry_run { self.sample(topic).await } else { Ok(0) };
        let bytes = size.unwrap_or(*sampled.as_ref().unwrap_or(&0));
        self.plan.topics.push(PlannedTopic {
            name: topic.name.clone(),
            partitions: topic.partitions.len() as u64,
            bytes,
            is_estimate: size.is_none(),
        });
        let ((settings, mut differences), replicas) = (settings?, self.replicas()?);
        if let Some(other) = topic.partitions.iter().find(|partition| partition.replicas as u64 != replicas) {
            differences.push(format!(
                "replication factor {}: it becomes {replicas}, this cluster's default",
                other.replicas
            ));
        }
        let kept_ms = settings.compaction().and_then(|compaction| compaction.delete_retention_ms);
        if let Some(kept_ms) =
            kept_ms.filter(|kept_ms| *kept_ms < ASSUMED_OUTAGE_MS + bytes / ASSUMED_BYTES_PER_MS)
        {
            differences.push(format!(
                "delete.retention.ms={kept_ms}: a copy that lags by more stops; raise it at the source"
            ));
        }
        let fits = self.context.shard.largest_batch();
        if settings.batch_bytes_max(self.context.shard.limits()) > fits {
            differences.push(format!("max.message.bytes: a batch over {fits} bytes does not fit journal_bytes here, and stops its partition"));
        }
        differences.iter().for_each(|text| self.differs(name, text));
        sampled?;
        match view.topic(&topic.name) {
            Some(local) => check_adoption(self.context, self.client, local, topic).await.map(drop),
            None => self.context.controller()?.validate_new_topic(
                &topic.name,
                topic.partitions.len() as u32,
                -1,
                [],
            ),
        }
    }

    /// Reads the oldest batches of a few partitions, and extrapolates the topic's size.
    async fn sample(&mut self, topic: &SourceTopic) -> Result<u64> {
        const SAMPLED: usize = 3;
        let mut bytes = 0.0;
        for &SourcePartition { number, leader, leader_epoch, .. } in topic.partitions.iter().take(SAMPLED) {
            let fetch = async |connection: &mut Connection<B>| {
                let (_, offset) = connection.call(&LogStart(&topic.name, number)).await?;
                let positions = &[FetchPosition {
                    topic: &topic.name,
                    topic_id: topic.id,
                    partition: number,
                    leader_epoch,
                    offset,
                }];
                let version = connection.version::<Fetch<'_>>(FETCH_BY_ID - i16::from(topic.id.is_nil()))?;
                connection
                    .send(
                        &Fetch { wait_ms: 0, bytes_max: SAMPLE_BYTES, session: (0, -1), positions },
                        version,
                    )
                    .await?;
                connection.receive::<Fetch<'_>>(version).await
            };
            let (response, frame) = self.client.with_connection(Some(leader), fetch).await?;
            let Some(part) = response.topics.into_iter().flat_map(|(.., partitions)| partitions).next()
            else {
                continue;
            };
            check_code(part.error, "Read on the topic")?;
            let records = &frame.bytes[part.records];
            if let Some((first, last)) = next_batch(records)?.zip(Batches::new(records).last()) {
                let offsets = last.next_offset().0.saturating_sub(first.base_offset().0).max(1);
                bytes += records.len() as f64 / offsets as f64
                    * (part.high_watermark as f64 - part.log_start as f64);
            }
            if number == 0 && Batches::new(records).any(|batch| batch.is_transactional()) {
                self.differs(
                    Some(&topic.name),
                    "transactions: transactional ids are not copied, so stop Flink with a savepoint",
                );
            }
        }
        Ok((bytes * (topic.partitions.len() as f64 / SAMPLED as f64).max(1.0)) as u64)
    }

    fn finish(mut self, new: &NewMirror) -> Result<Plan> {
        let (replicas, view) = (self.replicas()?, self.context.view()?);
        self.differs(
            None,
            if new.acls {
                "users and quotas are not copied"
            } else {
                "users, quotas and, without --acls, ACLs are not copied"
            },
        );
        if new.groups.is_empty() {
            self.differs(None, "committed offsets are not copied without --groups");
        }
        let mut plan = self.plan;
        let added = || plan.topics.iter().filter(|topic| view.topic(&topic.name).is_none());
        plan.bytes_needed =
            added().fold(0, |sum, topic| topic.bytes.saturating_mul(replicas).saturating_add(sum));
        let shards: u64 = view.nodes().iter().map(|node| u64::from(node.shards)).sum();
        let partitions = added().map(|topic| topic.partitions).sum::<u64>() + view.partition_count() as u64;
        let checks = [
            (
                plan.topics.is_empty(),
                "no topic matches yet; a pattern must match the whole name, and the source hides topics that its user may not describe",
            ),
            (
                plan.bytes_needed > plan.bytes_free,
                "the topics need more disk space than is free; tier them, add drives, or shorten the source's retention",
            ),
            (
                partitions * replicas
                    > shards * u64::from(self.context.controller()?.partitions_per_shard_max()),
                "the partitions exceed limits.partitions_per_shard_max; raise it",
            ),
        ];
        plan.problems
            .splice(..0, checks.into_iter().filter(|(fails, _)| *fails).map(|(_, text)| text.to_owned()));
        plan.topics.truncate(ROWS_MAX);
        plan.groups.sort_unstable();
        Ok(Plan { problems: status::shortened(plan.problems), ..plan })
    }
}
