//! The warnings of `flumen topic alter` about changes that affect the records of a compacted topic.

use super::compaction_state::{is_compacted, policy};
use crate::args::topic::AlterTopic;
use flumen_admin::node_client::NodeClient;
use flumen_model::Result;
use flumen_model::node::topic::{CLEANUP_POLICY, includes_compact, includes_delete};

/// The warnings for each part of a change, to print once that part has succeeded.
#[derive(Debug, Default)]
pub(super) struct Warnings {
    pub(super) settings: Option<String>,
    pub(super) partitions: Option<String>,
}

/// The warnings about a change. Call it before the change.
pub(super) fn of_change(node_client: &mut NodeClient, args: &AlterTopic) -> Result<Warnings> {
    let new_policy =
        args.changes().into_iter().find(|(key, _)| key == CLEANUP_POLICY).map(|(_, value)| value);
    if new_policy.is_none() && args.partitions.is_none() {
        return Ok(Warnings::default());
    }
    // Naming the topic would be audited as a denial for a user who may change its settings but not describe it.
    let Some(topic) = node_client.topics()?.into_iter().find(|topic| topic.name == args.name) else {
        return Ok(warnings(&args.name, "delete", new_policy.as_deref(), false));
    };
    if new_policy.is_none() && !is_compacted(&topic) {
        return Ok(Warnings::default());
    }
    let states = node_client.describe(&topic.partitions)?;
    if states.values().all(|state| state.error.is_none() && state.log_start == state.high_watermark) {
        return Ok(Warnings::default());
    }
    let adds_partitions = args.partitions.is_some_and(|count| count as usize > topic.partitions.len());
    Ok(warnings(&args.name, policy(&topic), new_policy.as_deref(), adds_partitions))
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
            "keys of {name} now map to other partitions; a new value or tombstone does not replace a value in \
             the key's previous partition"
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
