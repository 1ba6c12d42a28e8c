//! The metrics by topic and queue. They have no shard or partition label, so that their number depends only
//! on the topics.

use super::{Family, Labels, Lag, Value, shards};
use flumen_engine::activity::TopicActivity;
use flumen_engine::health::PartitionStatus;
use flumen_model::node::limits::TOPICS_SHOWN_MAX;
use flumen_model::node::topic::DEAD_LETTER_PREFIX;
use flumen_node::CoreReport;
use std::collections::BTreeMap;

type Topics<'a> = BTreeMap<&'a str, TopicActivity>;

pub(super) fn families(cores: &[CoreReport], lags: &[Lag]) -> Vec<Family> {
    let mut topics = Topics::new();
    shards(cores)
        .flat_map(|shard| &shard.topics)
        .for_each(|topic| topics.entry(&topic.name).or_default().add(topic));
    let each = |name, help, value: fn(&TopicActivity) -> Value| {
        let rows = topics
            .iter()
            .take(TOPICS_SHOWN_MAX)
            .map(|(name, topic)| (vec![("topic", name.to_string())], value(topic)));
        Family::of(name, help, rows)
    };
    let lags = lags.iter().flat_map(|lag| {
        lag.by_topic.iter().map(|(topic, records)| {
            (vec![("group", lag.group.clone()), ("topic", topic.clone())], Value::Gauge(*records))
        })
    });
    let mut families = vec![
        Family::of(
            "topics",
            "Topics in the cluster",
            cores.first().map(|_| (Labels::new(), Value::Gauge(topics.len() as u64))),
        ),
        each("topic_in_bytes", "Bytes that leaders on this node appended", |topic| {
            Value::Counter(topic.traffic.bytes_in)
        }),
        each("topic_in_records", "Records that leaders on this node appended", |topic| {
            Value::Counter(topic.traffic.records_in)
        }),
        each("topic_out_bytes", "Bytes sent to consumers", |topic| Value::Counter(topic.traffic.bytes_out)),
        each("topic_out_records", "Records sent to consumers", |topic| {
            Value::Counter(topic.traffic.records_out)
        }),
        each("topic_errors", "Failed appends and reads", |topic| Value::Counter(topic.traffic.errors)),
        each("topic_size_bytes", "Size of the partitions that this node leads", |topic| {
            Value::Gauge(topic.bytes)
        }),
        each("topic_disk_bytes", "Size of all replicas on this node", |topic| Value::Gauge(topic.disk_bytes)),
        Family::of("group_topic_lag_records", "Consumer group lag in one topic", lags.take(TOPICS_SHOWN_MAX)),
    ];
    let by_status = PartitionStatus::SERVED.into_iter().filter(|_| !cores.is_empty()).map(|status| {
        let partitions = topics.values().map(|topic| topic.statuses.get(status) as u64).sum();
        (vec![("status", status.into())], Value::Gauge(partitions))
    });
    families.push(Family::of(
        "partitions_by_status",
        "Partitions that this node serves, by status",
        by_status,
    ));
    families.extend(of_queues(&topics));
    families
}

fn of_queues(topics: &Topics<'_>) -> [Family; 4] {
    let mut depths = Vec::new();
    let mut scheduled = Vec::new();
    let mut ages = Vec::new();
    let mut dead_letters = Vec::new();
    for (name, depth) in
        topics.iter().take(TOPICS_SHOWN_MAX).filter_map(|(name, topic)| Some((name, topic.queue?)))
    {
        let queue = || ("queue", name.to_string());
        let states = [
            ("ready", depth.ready),
            ("acquired", depth.acquired),
            ("waiting", depth.waiting),
            ("dead", depth.dead),
            ("blocked", depth.blocked),
        ];
        depths.extend(
            states
                .map(|(state, records)| (vec![queue(), ("state", state.to_owned())], Value::Gauge(records))),
        );
        scheduled.push((vec![queue()], Value::Gauge(depth.scheduled)));
        ages.push((vec![queue()], Value::Seconds(depth.oldest_age_ms as f64 / 1e3)));
        let stored =
            topics.get(format!("{DEAD_LETTER_PREFIX}{name}").as_str()).map_or(0, |topic| topic.records);
        dead_letters.push((vec![queue()], Value::Gauge(stored)));
    }
    [
        Family::of("queue_records", "Unacknowledged records in the partitions that this node leads", depths),
        Family::of("queue_scheduled_records", "Jobs that are not due yet", scheduled),
        Family::of("queue_oldest_age_seconds", "Age of the oldest unacknowledged record", ages),
        Family::of(
            "queue_dead_letter_records",
            "Records in a queue's dead-letter topic, if this node leads it",
            dead_letters,
        ),
    ]
}
