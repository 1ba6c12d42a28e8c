//! Consumers at a mirror's source, and the check that each kind continues on the promoted copy where it would
//! have at the source. Both sides have the same records at the same offsets, so it then gets the same ones.

use super::reader::{SiteReader, TOPICS, call, exchange};
use crate::cluster::context::ClusterContext;
use crate::rng::Rng;
use crate::transport::kafka::topic_name;
use flumen_kafka::client::{Encodable, request};
use flumen_kafka::messages::*;
use flumen_kafka::source::{DescribeConfigs, ListGroups, OffsetFetch, ResourceKind, ShareOffsets};
use flumen_kafka::{Api, Header, StrBytes};
use flumen_model::node::topic::{DEAD_LETTER_PREFIX, REDRIVE_GROUP_PREFIX};
use std::collections::BTreeMap;

const GROUP: &str = "auditors";
const SHARE_GROUP: &str = "payouts";
const ISOLATION: &str = "share.isolation.level";

/// Only one node may be the coordinator, so all get it.
async fn send_to_all(context: &ClusterContext, (api, version): (Api, i16), body: &impl Encodable) {
    for machine in 0..context.plan.nodes {
        exchange(
            &context.backend,
            machine,
            request(Header { api, version, correlation: 0 }, "standby", body).into(),
        )
        .await;
    }
}

/// Moves a consumer group in the main topic.
pub(super) async fn commit(context: &ClusterContext, offset: u64) {
    let partition =
        offset_commit_request::OffsetCommitRequestPartition::default().with_committed_offset(offset as i64);
    let topic = offset_commit_request::OffsetCommitRequestTopic::default()
        .with_name(topic_name(TOPICS[0]))
        .with_partitions(vec![partition]);
    let commit = OffsetCommitRequest::default()
        .with_group_id(StrBytes::from(GROUP).into())
        .with_generation_id_or_member_epoch(-1);
    send_to_all(context, (Api::OffsetCommit, 5), &commit.with_topics(vec![topic])).await;
}

/// Moves that group or a share group forward or back, or changes the share group's isolation level.
pub(super) async fn act(context: &ClusterContext, rng: &mut Rng, end: u64) {
    let offset = rng.below(end + 1);
    match rng.index(4) {
        0 => {
            let level = StrBytes::from(if rng.below(4) == 0 { "read_uncommitted" } else { "read_committed" });
            let setting = incremental_alter_configs_request::AlterableConfig::default()
                .with_name(ISOLATION.into())
                .with_value(Some(level));
            let group = incremental_alter_configs_request::AlterConfigsResource::default()
                .with_resource_type(ResourceKind::Group as i8)
                .with_resource_name(SHARE_GROUP.into())
                .with_configs(vec![setting]);
            send_to_all(
                context,
                (Api::IncrementalAlterConfigs, 0),
                &IncrementalAlterConfigsRequest::default().with_resources(vec![group]),
            )
            .await;
        }
        1 => {
            use alter_share_group_offsets_request::{
                AlterShareGroupOffsetsRequestPartition as Partition,
                AlterShareGroupOffsetsRequestTopic as Topic,
            };
            let topic = Topic::default()
                .with_topic_name(topic_name(TOPICS[0]))
                .with_partitions(vec![Partition::default().with_start_offset(offset as i64)]);
            let reset = AlterShareGroupOffsetsRequest::default()
                .with_group_id(StrBytes::from(SHARE_GROUP).into())
                .with_topics(vec![topic]);
            send_to_all(context, (Api::AlterShareGroupOffsets, 0), &reset).await;
        }
        _ => commit(context, offset).await,
    }
}

/// Where the consumers of one cluster would continue.
#[derive(Default)]
pub(super) struct Consumers {
    /// By consumer, topic and partition.
    offsets: BTreeMap<(String, String, i32), u64>,
    /// By share group.
    isolation: BTreeMap<String, String>,
}

impl Consumers {
    /// `None` if a request has failed.
    pub(super) async fn of(site: &SiteReader) -> Option<Consumers> {
        let mut all = Consumers::default();
        for ((topic, partition), log) in &site.logs {
            let names = &[topic.as_str()];
            let key = Some("queue");
            let (_, (_, settings)) =
                call(&site.backend, log.leader, DescribeConfigs(ResourceKind::Topic, names, key))
                    .await?
                    .0
                    .pop()?;
            let is_queue = settings.iter().any(|setting| setting.value == "true");
            let consumer = if topic.starts_with(DEAD_LETTER_PREFIX) {
                Some("a redrive")
            } else {
                is_queue.then_some("the workers")
            };
            all.offsets.extend(
                consumer.map(|consumer| ((consumer.to_owned(), topic.clone(), *partition), log.start)),
            );
        }
        // A node that was removed does not respond.
        for machine in site.machines.clone() {
            let Some(((error, groups), _)) = call(&site.backend, machine, ListGroups).await else { continue };
            for group in (error == 0).then_some(groups)? {
                let groups = &[group.name.as_str()];
                let (consumer, (mut found, _)) = if group.protocol == "share" {
                    let (_, (_, mut settings)) = call(
                        &site.backend,
                        machine,
                        DescribeConfigs(ResourceKind::Group, groups, Some(ISOLATION)),
                    )
                    .await?
                    .0
                    .pop()?;
                    let consumer = format!("share group {}", group.name);
                    all.isolation.insert(consumer.clone(), settings.pop()?.value);
                    (consumer, call(&site.backend, machine, ShareOffsets(groups)).await?)
                } else {
                    let consumer = if group.name.starts_with(REDRIVE_GROUP_PREFIX) {
                        "a redrive".to_owned()
                    } else {
                        format!("group {}", group.name)
                    };
                    (
                        consumer,
                        call(&site.backend, machine, OffsetFetch { groups, require_stable: false }).await?,
                    )
                };
                let (_, found) = found.pop().filter(|(_, found)| found.error == 0)?;
                // A queue's own group is its workers.
                for (topic, offsets) in found
                    .topics
                    .into_iter()
                    .filter(|(topic, _)| TOPICS.contains(&topic.as_str()) && *topic != group.name)
                {
                    for one in offsets {
                        (one.error == 0).then_some(())?;
                        all.offsets.extend(
                            u64::try_from(one.offset)
                                .map(|offset| ((consumer.clone(), topic.clone(), one.partition), offset)),
                        );
                    }
                }
            }
        }
        Some(all)
    }

    /// Compares the source's consumers with those of the copy. Returns how many offsets it has compared.
    pub(super) fn check(
        &self,
        source: &SiteReader,
        copy: &Consumers,
        standby: &SiteReader,
        warnings: &[String],
    ) -> Result<u64, String> {
        for (key @ (consumer, topic, partition), expected) in &self.offsets {
            let logs = [source, standby].map(|site| site.logs.get(&(topic.clone(), *partition)));
            let [Some(theirs), Some(ours)] = logs else { continue };
            // Each side has its own retention, but finished jobs must be gone on both.
            let first = if consumer.contains("group ") { theirs.start.max(ours.start) } else { ours.start };
            let effective = |offset: &u64| (*offset).max(first).min(theirs.next);
            let found = copy.offsets.get(key).map(effective);
            let is_announced = found > Some(effective(expected))
                && warnings
                    .iter()
                    .any(|warning| warning.starts_with(&format!("{consumer}: it starts at later offsets")));
            if found != Some(effective(expected)) && !is_announced {
                return Err(format!(
                    "{consumer} continues in {topic}/{partition} at {found:?}, and not at {expected}"
                ));
            }
            if self.isolation.get(consumer) != copy.isolation.get(consumer) {
                return Err(format!("{consumer} has the isolation level {:?}", copy.isolation.get(consumer)));
            }
        }
        Ok(self.offsets.len() as u64)
    }
}
