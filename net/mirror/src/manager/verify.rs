//! `flumen mirror verify`: a comparison of both sides in steps, so that the client shows progress and a new
//! controller continues it. The first step compares settings and groups, and all compare offsets and records.

mod records;

use super::client::{SourceClient, SourceView};
use super::offsets::Depth;
use super::settings::{translate, while_mirrored};
use super::{Manager, refusal, status};
use crate::Context;
use crate::api::{GroupState, Verification, VerifyPosition};
use crate::source::within;
use flumen_engine::metadata::{MirrorPhase, Topic};
use flumen_io::IoBackend;
use flumen_kafka::source::{Bound, ResourceKind, SourceTopic};
use flumen_model::node::topic::DEAD_LETTER_PREFIX;
use flumen_model::{Offset, Result};
use records::PartitionPair;
use std::sync::Arc;
use std::time::Duration;

const STEP_TIME: Duration = Duration::from_secs(1);
/// A copy that keeps up with its source gets this long to reach the end that the source had.
const CATCH_UP_TIME: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) async fn step<B: IoBackend>(
    manager: &Manager<B>,
    names: &[String],
    from: Option<VerifyPosition>,
) -> Result<Verification> {
    manager.check_has_topics(names)?;
    let context = &manager.context;
    let mirror = manager.mirror()?;
    let mut result = Verification::default();
    if mirror.phase == MirrorPhase::Paused {
        return Err(refusal(status::paused(&mirror.name)));
    }
    let is_named = |topic: &str| names.is_empty() || names.iter().any(|name| name == topic);
    if from.is_none() && mirror.phase == MirrorPhase::Running {
        result.differences = Box::pin(compare_surroundings(manager, &is_named)).await?;
    }
    let client = manager.client();
    let view = context.view()?;
    let from = from.unwrap_or_default();
    let source = client.metadata().await?;
    let deadline = context.now().plus(STEP_TIME);
    let topics = view
        .topics_of_mirror(mirror.id)
        .map(|(topic, _)| topic)
        .filter(|topic| is_named(topic.name.as_str()));
    let all = Vec::from_iter(
        topics.flat_map(|topic| (0..topic.partitions.len() as u32).map(move |number| (topic, number))),
    );
    let first =
        all.partition_point(|(topic, number)| (topic.name.as_str(), *number) < (&from.topic, from.partition));
    result.partitions = all.len() as u64;
    result.done = 1.0;
    for (at, &(topic, number)) in all.iter().enumerate().skip(first) {
        let Some(pair) = PartitionPair::of(context, &client, &source, topic, number) else {
            if number == 0 {
                result.differences.push(missing_topic(&source, topic));
            }
            continue;
        };
        let is_resumed = topic.name.as_str() == from.topic && number == from.partition;
        let offsets = if is_resumed { from.offsets } else { None };
        // A step always advances, even if it is late from its start.
        let must_stop = |offsets| context.now() >= deadline && (at > first || offsets != from.offsets);
        if let Err(error) = compare_partition(&pair, offsets, must_stop, &mut result).await {
            let error = within(format_args!("failed to compare {}/{number}", topic.name), error);
            return Ok(Verification { failure: Some(error.message), ..Verification::default() });
        }
        if let Some(next) = &result.next {
            result.done = (at as f64 + fraction_done(next)) / all.len() as f64;
            break;
        }
    }
    Ok(result)
}

fn missing_topic(source: &SourceView, topic: &Topic) -> String {
    let cause = match source.topic(topic.name.as_str()) {
        Some(_) => "the source has recreated this topic, and its new records are not copied",
        None => "the source no longer has this topic",
    };
    format!("{}: {cause}", topic.name)
}

/// The part of its partition that is compared at a position.
fn fraction_done(position: &VerifyPosition) -> f64 {
    let Some([start, next, end]) = position.offsets else { return 0.0 };
    next.saturating_sub(start) as f64 / end.saturating_sub(start).max(1) as f64
}

/// Compares a partition from [`VerifyPosition::offsets`] on. If it must stop early, it sets `result.next`.
async fn compare_partition<B: IoBackend>(
    pair: &PartitionPair<'_, B>,
    mut offsets: Option<[u64; 3]>,
    must_stop: impl Fn(Option<[u64; 3]>) -> bool,
    result: &mut Verification,
) -> Result<()> {
    let topic = &pair.topic.name;
    let partition = pair.number.0;
    while offsets.is_none_or(|[_, next, end]| next < end) {
        if must_stop(offsets) {
            result.next = Some(VerifyPosition { topic: topic.to_string(), partition, offsets });
            break;
        }
        let difference = match offsets {
            None => {
                let ((start, end), difference) = Box::pin(compare_bounds(pair)).await?;
                offsets = Some([start.0, start.0, end.0]);
                difference
            }
            Some([start, next, end]) => {
                let (next, records, difference) = Box::pin(pair.compare(Offset(next)..Offset(end))).await?;
                result.records += records;
                // Only the first record that differs is reported.
                offsets = Some([start, if difference.is_some() { end } else { next.0 }, end]);
                difference
            }
        };
        if let Some(difference) = difference {
            result.differences.push(format!("{topic}/{partition}: {difference}"));
        }
    }
    Ok(())
}

/// Runs a round, and returns what still differs in the topics, their settings and the groups.
async fn compare_surroundings<B: IoBackend>(
    manager: &Manager<B>,
    is_named: &impl Fn(&str) -> bool,
) -> Result<Vec<String>> {
    let _turn = manager.take_turn().await?;
    let source = manager.topics.run(manager, true).await?;
    let topics =
        Vec::from_iter(manager.unpromoted()?.into_iter().filter(|topic| is_named(topic.name.as_str())));
    let mut differences = Vec::from_iter(
        manager
            .topics
            .problems
            .borrow()
            .iter()
            .filter(|(topic, _)| is_named(topic))
            .map(|(topic, cause)| format!("{topic}: {cause}")),
    );
    differences.extend(compare_settings(&manager.context, &manager.client(), &source, &topics).await?);
    let offsets = manager.offsets.run(manager, &source, &topics, Depth::Complete).await?;
    differences.extend(offsets.failure.clone().into_iter().chain(offsets.losses()));
    for group in &offsets.groups {
        differences.extend(match group.status.state {
            // The partitions show a lag.
            GroupState::Copied | GroupState::Active | GroupState::Behind => None,
            GroupState::Failed => group.blocker(),
            GroupState::Local | GroupState::Deleted => {
                Some(format!("{}: {}", group.title(), group.status.notes.join("; ")))
            }
        });
    }
    Box::pin(manager.security.run(manager)).await;
    differences.extend(manager.security.warnings());
    Ok(status::shortened(differences))
}

async fn compare_settings<B: IoBackend>(
    context: &Context<B>,
    client: &SourceClient<B>,
    source: &SourceView,
    topics: &[Arc<Topic>],
) -> Result<Vec<String>> {
    let topics = Vec::from_iter(topics.iter().filter(|topic| source.topic(topic.name.as_str()).is_some()));
    let names = Vec::from_iter(topics.iter().map(|topic| topic.name.as_str()));
    let mut differences = Vec::new();
    let compare = async |at: usize, described| {
        // The round has reported an error.
        let Ok((expected, theirs)) =
            translate(described).and_then(|(settings, _)| Ok((while_mirrored(&settings)?, settings)))
        else {
            return;
        };
        let own = context.shard.settings_of(topics[at]);
        // The limits of a queue may also have the values that they get while it is mirrored.
        let unexpected = expected.since(&own).0;
        for (key, value) in
            theirs.since(&own).0.pairs().filter(|(key, _)| unexpected.pairs().any(|(other, _)| other == *key))
        {
            let here =
                own.pairs().find(|(other, _)| *other == key).map_or("unset".to_owned(), |(_, value)| value);
            differences.push(format!("{}: {key} is {here} here, and {value} at the source", names[at]));
        }
    };
    client.settings(ResourceKind::Topic, &names, compare).await?;
    Ok(differences)
}

/// The offsets that both sides have, and how their ends differ. Retention may have moved either start.
async fn compare_bounds<B: IoBackend>(
    pair: &PartitionPair<'_, B>,
) -> Result<((Offset, Offset), Option<String>)> {
    let context = pair.context;
    let topic = pair.topic;
    let only = SourceTopic {
        name: pair.source.name.clone(),
        partitions: vec![pair.source_partition],
        ..*pair.source
    };
    let bound = async |bound| pair.client.bounds(bound, &[&only]).await.of(&only.name, pair.number);
    let mut local = pair.describe().await?;
    let start = bound(Bound::Start).await?;
    let stable = bound(Bound::Stable).await?;
    let end = bound(Bound::End).await?;
    if let Some(link) = topic.link.as_ref()
        && topic.active_link().is_none()
    {
        let promoted = link.end_of(pair.number);
        let difference = (end != promoted)
            .then(|| format!("it was promoted at offset {promoted}, but the source ends at {end}"));
        return Ok(((start.max(local.log_start), stable.min(promoted)), difference));
    }
    let is_longer = local.end > end;
    let deadline = context.now().plus(CATCH_UP_TIME);
    while local.end < stable
        && !local.is_stopped
        && Duration::from_millis(local.lag_ms) < CATCH_UP_TIME
        && context.now() < deadline
    {
        context.backend().sleep(POLL_INTERVAL).await;
        local = pair.describe().await?;
    }
    let settings = context.shard.settings_of(topic);
    // Each side's redrives delete its dead letters.
    let has_retention = settings.retention_ms().or(settings.retention_bytes()).is_some()
        || topic.name.as_str().starts_with(DEAD_LETTER_PREFIX);
    let difference = if is_longer || local.end < stable {
        Some(format!(
            "it ends at offset {} here, and at {} at the source",
            local.end,
            if is_longer { end } else { stable }
        ))
    } else {
        // The source's start is read again, because a queue's may just have moved on both sides.
        (local.log_start > start && !has_retention && local.log_start > bound(Bound::Start).await?)
            .then(|| format!("it starts at offset {} here, and at {start} at the source", local.log_start))
    };
    Ok(((start.max(local.log_start), stable.min(local.end)), difference))
}
