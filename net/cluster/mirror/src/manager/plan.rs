//! The checks before a mirror is created, and the report of what it would copy. They change nothing.

mod groups;

use super::client::SourceClient;
use super::settings::{adopted, translate};
use super::topics::check_adoption;
use super::{acls, definition, refusal, replicas, security, status};
use crate::Context;
use crate::api::{Difference, NewMirror, Plan, PlannedTopic, ROWS_MAX};
use crate::fetcher::next_batch;
use crate::source::{Connection, check_code, within};
use flumen_engine::metadata::{MetadataView, Mirror, MirrorSource};
use flumen_engine::offset_gaps::OffsetGaps;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_kafka::source::{DescribeLogDirs, LogStart, ResourceKind, SourceSettings, SourceTopic};
use flumen_model::batch::Batches;
use flumen_model::node::limits::DECOMPRESSED_BYTES_MAX;
use flumen_model::node::topic::DEAD_LETTER_PREFIX;
use flumen_model::security::{Acl, ResourceType};
use flumen_model::{Offset, Result, ShardId};
use flumen_rpc::DescribeDrive;
use std::collections::BTreeMap;
use std::time::Duration;

const DRIVE_TIMEOUT: Duration = Duration::from_secs(5);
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
    let mut mirror = definition::define(context, new)?;
    let client = SourceClient::new(context, &mirror);
    let metadata = client.metadata().await?;
    if context.view()?.identity().is_some_and(|own| own.cluster.to_string() == metadata.cluster) {
        return Err(refusal(
            "the source is this cluster; pass the target as --server, and the source's Kafka listener as \
             --from",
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
    Box::pin(planner.check_groups(&metadata)).await;
    let names = Vec::from_iter(metadata.topics.iter().map(|topic| topic.name.as_str()));
    let add = async |at: usize, described| {
        let topic = &metadata.topics[at];
        let added = Box::pin(planner.add_topic(topic, described)).await;
        planner.note(added.map_err(|error| within(&topic.name, error)));
    };
    client.settings(ResourceKind::Topic, &names, add).await?;
    let mut acls = Vec::new();
    if new.acls || new.follow_acls || new.follow_users {
        let checked = async {
            acls::check_security(context)?;
            security::check_source(&client).await
        }
        .await;
        if !new.dry_run {
            checked.clone()?;
        }
        planner.note(checked);
    }
    if new.acls || new.follow_acls {
        acls = Box::pin(planner.check_acls(&names)).await?;
    }
    Ok((mirror, Plan { acls: acls::preview(&acls), ..planner.finish(new)? }, acls))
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
        if let Err(error) = result {
            self.plan.problems.push(error.message);
        }
    }

    fn differs(&mut self, topic: Option<&str>, text: &str) {
        let all = &mut self.plan.differences;
        if all.len() < DIFFERENCES_MAX && all.iter().all(|known| known.text != text) {
            all.push(Difference { text: text.to_owned(), ..Difference::default() });
        }
        if let Some((known, topic)) = all.iter_mut().find(|known| known.text == text).zip(topic) {
            known.topic_count += 1;
            if known.topics.len() < TOPICS_PER_DIFFERENCE {
                known.topics.push(topic.to_owned());
            }
        }
    }

    fn replicas(&self) -> Result<u64> {
        Ok(self.context.shard.limits().default_replicas.min(self.context.view()?.size()) as u64)
    }

    /// Checks that every node can log in, and adds up their free space.
    async fn check_nodes(&mut self, source: &MirrorSource) -> Result<()> {
        let router = self.context.router()?;
        let view = self.context.view()?;
        for node in view.nodes() {
            if node.offline {
                self.note(Err(refusal(format!(
                    "node {} is offline, so its access to the source is unknown",
                    node.id
                ))));
                continue;
            }
            definition::check_node(self.context, node.id, source).await?;
            let mut drives = BTreeMap::new();
            for shard in 0..node.shards {
                let drive = timeout(
                    self.context.backend(),
                    DRIVE_TIMEOUT,
                    router.call_node(node.id, ShardId(shard), DescribeDrive),
                )
                .await;
                // Shards can share a drive, which must count once.
                if let Ok(Ok(drive)) = drive {
                    drives.insert(drive.directory, drive.free_bytes.saturating_sub(drive.full_bytes));
                }
            }
            self.plan.bytes_free =
                drives.values().fold(self.plan.bytes_free, |sum, free| free.saturating_add(sum));
        }
        Ok(())
    }

    /// Reads the sizes from each broker, at its advertised address.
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
                        if let Some(known) = largest.get_mut(number as usize) {
                            *known = (bytes.max(0) as u64).max(*known);
                        }
                    }
                }
                Ok(())
            };
            let result = read.await;
            self.note(result);
        }
    }

    /// Returns the ACLs to add.
    async fn check_acls(&mut self, topics: &[&str]) -> Result<Vec<Acl>> {
        let listed = acls::list(self.client).await?;
        let scope = acls::Scope::read(self.context, self.client).await?;
        for topic in topics {
            if !listed.iter().any(|acl| acl.resource_type == ResourceType::Topic && acl.matches_name(topic)) {
                self.differs(
                    Some(topic),
                    "no ACL: only super users have access, because Flumen has no \
                     allow.everyone.if.no.acl.found",
                );
            }
            self.context.backend().yield_now().await;
        }
        for acl in listed.iter().filter(|acl| acl.resource_type == ResourceType::Cluster && !scope.needs(acl))
        {
            self.differs(None, &format!("the ACL `{}` is not copied", acls::describe(acl)));
        }
        let missing = scope.missing(&self.context.view()?, &listed);
        if !self.client.mirror.options.follows_acls {
            return missing.all_or_none();
        }
        self.plan.problems.extend(missing.problems);
        Ok(missing.valid)
    }

    async fn add_topic(&mut self, topic: &SourceTopic, described: SourceSettings) -> Result<()> {
        let is_compressed_by_broker = described.1.iter().any(|setting| {
            setting.key == "compression.type"
                && !["producer", "uncompressed"].contains(&setting.value.as_str())
        });
        let name = Some(topic.name.as_str());
        let view = self.context.view()?;
        let size = self
            .sizes
            .get(topic.name.as_str())
            .map(|sizes| sizes.iter().fold(0, |sum, bytes| bytes.saturating_add(sum)));
        let sampled = if self.is_dry_run { self.sample(topic, is_compressed_by_broker).await } else { Ok(0) };
        let bytes = size.unwrap_or(*sampled.as_ref().unwrap_or(&0));
        self.plan.topics.push(PlannedTopic {
            name: topic.name.clone(),
            partitions: topic.partitions.len() as u64,
            bytes,
            is_estimate: size.is_none(),
        });
        let differences = self.setting_differences(&view, topic, described, bytes)?;
        differences.iter().for_each(|text| self.differs(name, text));
        let single =
            replicas::single_replica(&view, self.context.shard.limits(), &self.client.mirror.options, topic);
        self.plan.problems.extend(single.map(|problem| format!("{}: {problem}", topic.name)));
        // A topic that cannot be read is still listed with its differences.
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

    /// How the copy of a topic with this many bytes will behave differently from its source.
    fn setting_differences(
        &self,
        view: &MetadataView,
        topic: &SourceTopic,
        described: SourceSettings,
        bytes: u64,
    ) -> Result<Vec<String>> {
        let (settings, mut differences) = translate(described)?;
        let replicas = self.replicas()?;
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
            differences.push(format!(
                "max.message.bytes: a batch over {fits} bytes does not fit journal_bytes here, and stops its \
                 partition"
            ));
        }
        if settings.is_queue() && !self.client.matches_topic(&format!("{DEAD_LETTER_PREFIX}{}", topic.name)) {
            differences.push(format!(
                "its dead letters are not copied, because no pattern matches {DEAD_LETTER_PREFIX}NAME"
            ));
        }
        if let Some(local) = view.topic(&topic.name) {
            differences.extend(adopted(&local.settings, &settings)?.1);
        }
        Ok(differences)
    }

    /// Reads the oldest batches of a few partitions, and extrapolates the topic's size.
    async fn sample(&mut self, topic: &SourceTopic, is_compressed_by_broker: bool) -> Result<u64> {
        const SAMPLED: usize = 3;
        let mut bytes = 0.0;
        for &partition in topic.partitions.iter().take(SAMPLED) {
            let start = async |connection: &mut Connection<B>| {
                connection.call(&LogStart(&topic.name, partition.number)).await
            };
            let number = partition.number;
            let (_, offset) = self.client.with_connection(Some(partition.leader), start).await?;
            let (part, bytes_read) =
                self.client.fetch(topic, partition, Offset(offset.max(0) as u64), SAMPLE_BYTES).await?;
            check_code(part.error, "Read on the topic")?;
            let records = &bytes_read[..];
            let fits = self.context.shard.largest_batch();
            if let Some(batch) = next_batch(records)?.filter(|batch| batch.total_bytes() > fits) {
                let offset = batch.base_offset();
                let bytes = batch.total_bytes();
                return Err(refusal(format!(
                    "the batch at offset {offset} has {bytes} bytes, and only {fits} fit here; raise \
                     journal_bytes"
                )));
            }
            if is_compressed_by_broker && number == 0 {
                let sample = bytes_read.clone();
                if let Some(factor) = self.context.backend().compute(move || expansion(&sample)).await {
                    self.differs(
                        Some(&topic.name),
                        &format!(
                            "compression by the broker: uncompressed, these records take about {factor} \
                             times the disk space"
                        ),
                    );
                }
            }
            if let Some((first, last)) = next_batch(records)?.zip(Batches::new(records).last()) {
                let offsets = last.next_offset().0.saturating_sub(first.base_offset().0).max(1);
                bytes += records.len() as f64 / offsets as f64
                    * OffsetGaps::default()
                        .count(Offset(part.log_start as u64)..Offset(part.high_watermark as u64))
                        as f64;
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
        let replicas = self.replicas()?;
        let view = self.context.view()?;
        match (new.follow_users, new.acls || new.follow_acls) {
            (false, false) => self.differs(None, "users, quotas and, without --acls, ACLs are not copied"),
            (false, true) => self.differs(None, "users and quotas are not copied"),
            (true, false) => self.differs(None, "super users and, without --acls, ACLs are not copied"),
            (true, true) => self.differs(None, "super users are not copied"),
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
                "no topic matches yet; a pattern must match the whole name, and the source hides topics that \
                 its user may not describe",
            ),
            (
                plan.bytes_needed > plan.bytes_free,
                "the topics need more disk space than is free; tier them, add drives, or shorten the \
                 source's retention",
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

/// By what factor decompression enlarges the first batch, if that is 2 or more.
fn expansion(records: &[u8]) -> Option<usize> {
    let batch = next_batch(records).ok()??;
    let plain = flumen_model::records::decompress(&batch, DECOMPRESSED_BYTES_MAX).ok()?.len();
    Some((plain + batch.total_bytes() / 2) / batch.total_bytes()).filter(|factor| *factor >= 2)
}
