//! The warnings of `flumen topic create` and `alter` about compacted topics and queues.

use super::compaction_state::{is_compacted, policy};
use crate::args::topic::AlterTopic;
use crate::args::values::KeyValue;
use crate::commands::is_queue;
use crate::print;
use flumen_admin::node_client::NodeClient;
use flumen_model::Result;
use flumen_model::node::topic::{
    CLEANUP_POLICY, DEAD_LETTER_PREFIX, QUEUE_ORDER, QUEUE_SCHEDULE_ENABLE, includes_compact, includes_delete,
};
use flumen_wire::TopicMetadata;

/// The warnings for each part of a change, to print once that part has succeeded.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    pub(super) settings: Option<String>,
    pub(super) partitions: Option<String>,
}

pub(super) fn warn(warning: Option<String>) {
    if let Some(text) = warning {
        print::note(&format!("warning: {text}"));
    }
}

/// The warning about queue settings that are given to an ordinary topic.
pub(super) fn of_queue_settings(name: &str, set: &[KeyValue]) -> Option<String> {
    let turned_on = set.iter().filter(|pair| !["", "false", "none"].contains(&pair.value.as_str()));
    let keys =
        Vec::from_iter(turned_on.map(|pair| pair.key.as_str()).filter(|key| key.starts_with("queue.")));
    (!keys.is_empty()).then(|| {
        format!(
            "{name} is not a queue, so it ignores {}; `flumen topic alter {name} --set queue=true` makes it \
             one, which deletes records once they are consumed. For a mirrored queue, change the source instead",
            keys.join(" and ")
        )
    })
}

/// The warnings about a change. Call it before the change.
pub(super) fn of_change(node_client: &mut NodeClient, args: &AlterTopic) -> Result<Warnings> {
    let new_policy =
        args.changes().into_iter().find(|(key, _)| key == CLEANUP_POLICY).map(|(_, value)| value);
    let ends_due_times = args.changes().iter().any(|(key, value)| {
        [QUEUE_SCHEDULE_ENABLE, "queue"].contains(&key.as_str()) && value.trim() != "true"
    });
    if new_policy.is_none() && args.partitions.is_none() && !ends_due_times {
        return Ok(Warnings::default());
    }
    // Naming the topic would be audited as a denial for a user who may change its settings but not describe
    // it.
    let topics = node_client.topics()?;
    let Some(topic) = topics.iter().find(|topic| topic.name == args.name) else {
        return Ok(warnings(&args.name, "delete", new_policy.as_deref(), false));
    };
    let mut warnings = of_keys(node_client, args, new_policy.as_deref(), topic, &topics)?;
    let schedules_jobs = is_queue(topic)
        && topic.settings.iter().any(|(key, value)| key == QUEUE_SCHEDULE_ENABLE && value == "true");
    if ends_due_times && schedules_jobs && may_have_records(node_client, topic)? {
        warnings.settings.get_or_insert(format!(
            "any scheduled jobs of {0} are now ready; to hold those that have not run, run `flumen topic \
             alter {0} --set queue=true --set {QUEUE_SCHEDULE_ENABLE}=true`",
            topic.name
        ));
    }
    Ok(warnings)
}

/// The warnings about compaction, and about keys that move to other partitions.
fn of_keys(
    node_client: &mut NodeClient,
    args: &AlterTopic,
    new_policy: Option<&str>,
    topic: &TopicMetadata,
    topics: &[TopicMetadata],
) -> Result<Warnings> {
    let is_ordered =
        is_queue(topic) && topic.settings.iter().any(|(key, value)| key == QUEUE_ORDER && value == "key");
    if new_policy.is_none() && !is_compacted(topic) && !is_ordered {
        return Ok(Warnings::default());
    }
    let adds_partitions = args.partitions.is_some_and(|count| count as usize > topic.partitions.len());
    if is_ordered && adds_partitions {
        return Ok(Warnings { settings: None, partitions: of_moved_keys(node_client, topic, topics)? });
    }
    if !may_have_records(node_client, topic)? {
        return Ok(Warnings::default());
    }
    Ok(warnings(&args.name, policy(topic), new_policy, adds_partitions))
}

fn may_have_records(node_client: &mut NodeClient, topic: &TopicMetadata) -> Result<bool> {
    let states = node_client.describe(&topic.partitions)?;
    Ok(states.values().any(|state| state.error.is_some() || state.log_start != state.high_watermark))
}

/// The warning about further partitions for an ordered queue. Its dead letters return to their former
/// partitions.
fn of_moved_keys(
    node_client: &mut NodeClient,
    queue: &TopicMetadata,
    topics: &[TopicMetadata],
) -> Result<Option<String>> {
    let name = &queue.name;
    let dead_letters = topics.iter().find(|topic| topic.name.strip_prefix(DEAD_LETTER_PREFIX) == Some(name));
    let redrive = match dead_letters {
        Some(topic) if may_have_records(node_client, topic)? => {
            format!(", also during `flumen queue redrive {name}`,")
        }
        _ if may_have_records(node_client, queue)? => String::new(),
        _ => return Ok(None),
    };
    Ok(Some(format!(
        "keys of {name} now map to other partitions, so a new job can overtake an unfinished one with its \
         key; pause the producers{redrive} until `flumen queue stats {name}` shows no jobs"
    )))
}

/// The warnings for a topic with records. An empty `new_policy` restores the default.
fn warnings(name: &str, old: &str, new_policy: Option<&str>, adds_partitions: bool) -> Warnings {
    let new = new_policy.map_or(old, |policy| if policy.is_empty() { "delete" } else { policy });
    let compaction = (includes_compact(new) && !includes_compact(old)).then(|| {
        format!(
            "compaction will permanently remove the stored records of {name} that have no key, after \
             delete.retention.ms, and all but the newest record of each key; new records need a key"
        )
    });
    let retention = (includes_delete(new) && !includes_delete(old)).then(|| {
        format!(
            "retention.ms and retention.bytes now apply to {name}, and delete even the newest record of a key"
        )
    });
    let partitions = (includes_compact(new) && adds_partitions).then(|| {
        format!(
            "keys of {name} now map to other partitions; a new value or tombstone does not replace a value \
             in the key's previous partition"
        )
    });
    Warnings { settings: compaction.or(retention), partitions }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_that_remove_or_strand_records_are_warned_about() {
        for (old, new, adds_partitions, expected) in [
            ("delete", Some("compact"), false, Some("have no key")),
            ("delete", Some("delete, compact"), false, Some("have no key")),
            ("compact", Some(""), false, Some("retention.ms and")),
            ("compact", Some("compact,delete"), false, Some("retention.ms and")),
            ("compact", None, true, Some("other partitions")),
            ("compact", Some("compact"), false, None),
            ("compact,delete", Some("compact"), false, None),
            ("compact,delete", Some("delete"), true, None),
        ] {
            let Warnings { settings, partitions } = warnings("t", old, new, adds_partitions);
            let found: Vec<_> = settings.into_iter().chain(partitions).collect();
            assert_eq!(found.len(), expected.iter().len(), "{old} to {new:?}: {found:?}");
            assert!(expected.is_none_or(|text| found[0].contains(text)), "{found:?}");
        }
    }
}
