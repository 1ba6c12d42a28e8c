//! `flumen mirror verify`: a comparison of both sides in steps, so that the client shows progress and a new
//! controller continues it. The first step compares settings and groups, and all compare offsets and records.

mod keys;
mod records;
mod retention;
mod surroundings;
mod uncopied;

pub(super) use surroundings::without_records;

use super::client::SourceView;
use super::{Manager, refusal, status};
use crate::api::{Verification, VerifyPosition};
use crate::source::within;
use crate::{Context, advice};
use flumen_engine::metadata::{MirrorPhase, Topic};
use flumen_io::IoBackend;
use flumen_kafka::source::Bound;
use flumen_model::{Offset, Result};
use keys::{Side, UnmatchedKeys};
use records::PartitionPair;
use retention::Retention;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

const STEP_TIME: Duration = Duration::from_secs(1);
/// A copy that keeps up with its source gets this long to reach the end that the source had. That covers a change
/// of the leader on either side.
const CATCH_UP_TIME: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The comparisons that can be between two steps at the same time.
const SUSPENDED_MAX: usize = 4;

/// What the controller remembers between two steps.
#[derive(Default)]
pub(super) struct Comparisons {
    suspended: SuspendedKeys,
    /// A partition has not caught up in time since the latest comparison began.
    has_found_lag: Cell<bool>,
}

/// The keys of the comparisons that have stopped within a compacted partition, until their next steps.
#[derive(Default)]
struct SuspendedKeys(RefCell<VecDeque<(VerifyPosition, UnmatchedKeys)>>);

impl SuspendedKeys {
    fn put(&self, position: VerifyPosition, keys: UnmatchedKeys) {
        let mut all = self.0.borrow_mut();
        all.truncate(SUSPENDED_MAX - 1);
        all.push_front((position, keys));
    }

    fn take(&self, position: &VerifyPosition) -> Option<UnmatchedKeys> {
        let mut all = self.0.borrow_mut();
        let at = all.iter().position(|(known, _)| known == position)?;
        all.remove(at).map(|(_, keys)| keys)
    }
}

/// The rule by which one side deletes a topic's records. After the promotion, they are this cluster's to delete.
fn retention_of<B: IoBackend>(
    context: &Context<B>,
    topic: &Topic,
    side: Side,
    bytes: Option<u64>,
) -> Retention {
    let Some(link) = topic.active_link() else { return Retention::Consumed };
    let (name, source) = (topic.name.as_str(), &link.source_settings);
    match side {
        Side::Here => Retention::of(name, &context.shard.settings_of(topic), source, bytes),
        Side::Source => Retention::of(name, source, source, bytes),
    }
}

pub(super) async fn step<B: IoBackend>(
    manager: &Manager<B>,
    names: &[String],
    from: Option<VerifyPosition>,
) -> Result<Verification> {
    manager.check_has_topics(names)?;
    let context = &manager.context;
    let mirror = manager.mirror()?;
    let mut result = Verification { lists_not_compared: true, ..Verification::default() };
    if mirror.phase == MirrorPhase::Paused {
        return Err(refusal(status::paused(&mirror.name)));
    }
    let is_named = |topic: &str| names.is_empty() || names.iter().any(|name| name == topic);
    if from.is_none() && mirror.phase == MirrorPhase::Running {
        (result.differences, result.not_compared) =
            Box::pin(surroundings::compare(manager, &is_named)).await?;
    }
    let client = manager.client();
    let view = context.view()?;
    let is_promoted = |topic: &Topic| is_named(topic.name.as_str()) && topic.active_link().is_none();
    if from.is_none() && view.topics_of_mirror(mirror.id).any(|(topic, _)| is_promoted(topic)) {
        result.not_compared.push(
            "the settings, replicas, committed offsets and ACLs of promoted topics, because they now belong to \
             this cluster"
                .to_owned(),
        );
    }
    manager.comparisons.has_found_lag.update(|has_found| has_found && from.is_some());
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
    if all.is_empty() {
        let alter = advice::command("mirror alter", &[&mirror.name], "--topics PATTERN");
        result.differences.push(format!(
            "the mirror has no topic, so nothing was compared; a pattern must match the whole name, and the source \
             hides topics that its user may not describe. See {alter}"
        ));
    }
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
        if let Err(error) =
            compare_partition(&pair, &manager.comparisons, offsets, must_stop, &mut result).await
        {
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
    Comparisons { suspended, has_found_lag }: &Comparisons,
    offsets: Option<[u64; 3]>,
    must_stop: impl Fn(Option<[u64; 3]>) -> bool,
    result: &mut Verification,
) -> Result<()> {
    let (topic, partition) = (&pair.topic.name, pair.number.0);
    let position = |offsets| VerifyPosition { topic: topic.to_string(), partition, offsets };
    let named = |text: String| format!("{topic}/{partition}: {text}");
    if must_stop(offsets) {
        result.next = Some(position(offsets));
        return Ok(());
    }
    let [start, mut next, end] = match offsets {
        Some(offsets) => offsets,
        None => {
            let Bounds { compared, difference, not_compared } =
                Box::pin(compare_bounds(pair, has_found_lag)).await?;
            result.differences.extend(difference.map(named));
            result.not_compared.extend(not_compared.into_iter().map(named));
            [compared.start.0, compared.start.0, compared.end.0]
        }
    };
    let keys = suspended.take(&position(offsets));
    if keys.is_none() && next > start && pair.compares_keys() {
        let text =
            format!("the keys before offset {next}, because the comparison was interrupted; repeat it");
        result.not_compared.push(named(text));
    }
    let mut keys = keys.unwrap_or_default();
    while next < end {
        let offsets = Some([start, next, end]);
        if must_stop(offsets) {
            result.next = Some(position(offsets));
            suspended.put(position(offsets), keys);
            return Ok(());
        }
        let Some(compared) = Box::pin(pair.compare(Offset(next)..Offset(end), &mut keys)).await? else {
            let text =
                format!("the records from offset {next} on, because a transaction is open in the copy");
            result.not_compared.push(named(text));
            break;
        };
        result.records += compared.records;
        result.skipped += compared.skipped;
        result.differences.extend(compared.deletion.map(named));
        // Only the first record that differs is reported.
        if let Some(difference) = compared.difference {
            result.differences.push(named(difference));
            result.not_compared.push(named("the records after its first difference".to_owned()));
            return Ok(());
        }
        next = compared.next.0;
    }
    Box::pin(pair.supersede_by_later_records(Offset(next), &mut keys)).await?;
    result.differences.extend(keys.difference().map(named));
    if let one_in @ 2.. = keys.sampled_one_in() {
        let text = format!(
            "all but 1 in {one_in} keys, because too many are compacted on only one side; repeat it after both \
             sides have compacted"
        );
        result.not_compared.push(named(text));
    }
    Ok(())
}

/// How a partition's two logs start and end.
struct Bounds {
    /// The offsets whose records are compared. The end is fixed, so a busy mirror's lag is no difference.
    compared: Range<Offset>,
    difference: Option<String>,
    not_compared: Vec<String>,
}

async fn compare_bounds<B: IoBackend>(
    pair: &PartitionPair<'_, B>,
    has_found_lag: &Cell<bool>,
) -> Result<Bounds> {
    let context = pair.context;
    let mut local = pair.describe().await?;
    let source_start = pair.source_bound(Bound::Start).await?;
    // In this order, only a transaction keeps the stable offset of a busy partition below its end.
    let end = pair.source_bound(Bound::End).await?;
    let stable = pair.source_bound(Bound::Stable).await?.min(end);
    if let Some(link) = pair.topic.link.as_ref()
        && pair.topic.active_link().is_none()
    {
        let promoted = link.end_of(pair.number);
        let difference = (end != promoted)
            .then(|| format!("it was promoted at offset {promoted}, but the source ends at {end}"));
        let compared = source_start.max(local.log_start)..stable.min(promoted);
        return Ok(Bounds { compared, difference, not_compared: Vec::new() });
    }
    let is_longer = local.end > end;
    let deadline = context.now().plus(CATCH_UP_TIME);
    // A new leader or a new partition reports too high a lag at first. So the lag saves the wait only once the
    // comparison has failed anyway.
    while local.end < stable
        && !local.is_stopped
        && !(has_found_lag.get() && Duration::from_millis(local.lag_ms) >= CATCH_UP_TIME)
    {
        if context.now() >= deadline {
            has_found_lag.set(true);
            break;
        }
        context.backend().sleep(POLL_INTERVAL).await;
        local = pair.describe().await?;
    }
    let ends =
        |theirs: Offset| format!("it ends at offset {} here, and at {theirs} at the source", local.end);
    let difference = match is_longer {
        true => Some(ends(end)),
        false => (local.end < stable).then(|| {
            format!(
                "{}; repeat the comparison once `flumen mirror status` shows a lag below 10 s",
                ends(stable)
            )
        }),
    };
    // The records that only one side still has are read too, unless a record of any age may be gone.
    let (earlier, later) = (source_start.min(local.log_start), source_start.max(local.log_start));
    let (side, place) =
        if local.log_start == later { (Side::Here, "here") } else { (Side::Source, "at the source") };
    let retention = if earlier < later { pair.retention(side).await? } else { Retention::Forever };
    let start = if matches!(retention, Retention::Size | Retention::Consumed) { later } else { earlier };
    let by_size = (retention == Retention::Size && earlier < later).then(|| {
        format!(
            "the offsets from {earlier} to before {later}, which retention.bytes may have deleted {place}"
        )
    });
    let in_transaction = (stable < end)
        .then(|| format!("the records from offset {stable} on, because a transaction is open at the source"));
    let not_compared = by_size.into_iter().chain(in_transaction).collect();
    Ok(Bounds { compared: start..stable.min(local.end), difference, not_compared })
}
