//! The preview of `flumen topic alter --dry-run`.

use super::deletion::Deletion;
use super::difference::Difference;
use super::snapshot::{Snapshot, node_defaults, predict};
use crate::args::topic::AlterTopic;
use crate::commands::topic::{settings, warnings};
use crate::print::{self, OutputFormat, units};
use flumen_admin::health::partitions::{PartitionView, PartitionViews};
use flumen_admin::node_client::{self, NodeClient};
use flumen_admin::tiering;
use flumen_engine::tiering::api::TierReport;
use flumen_model::node::topic::TopicSettings;
use flumen_model::{Code, Error, Result, UnixMillis};
use flumen_wire::node::PreviewRetentionRequest;
use flumen_wire::{OffsetOf, PartitionMetadata, TopicMetadata};
use serde::Serialize;

#[derive(Serialize)]
struct Preview {
    name: String,
    dry_run: bool,
    changes: Vec<Difference>,
    /// `None` if the user may not describe the topic.
    records_to_delete: Option<u64>,
    #[serde(skip)]
    deletions: Vec<Deletion>,
}

pub(super) fn run(
    node_client: &mut NodeClient,
    args: &AlterTopic,
    before: &Snapshot,
    output: OutputFormat,
) -> Result<()> {
    before.check_exists(node_client, &args.name)?;
    validate(args, before).map_err(|error| settings::with_unit_hint(error, &args.set))?;
    let mut preview = preview_settings(node_client, args, before)?;
    preview.changes.extend(args.partitions.map(|count| Difference::of_partitions(before, count)));
    preview.changes.extend(args.replicas.map(|count| Difference::of_replicas(node_client, before, count)));
    preview.changes.iter().for_each(Difference::print);
    let warnings = warnings::of_change(node_client, args)?;
    for warning in [warnings.settings, warnings.partitions].into_iter().flatten() {
        print::note(&format!("warning: after this change: {warning}"));
    }
    output.print(&preview, Preview::text);
    Ok(())
}

/// The checks that do not depend on the state of the cluster.
fn validate(args: &AlterTopic, before: &Snapshot) -> Result<()> {
    let changes = args.changes();
    let old = before.settings.clone().unwrap_or_default();
    let new = old.altered(changes.iter().map(|(key, value)| (key.as_str(), value.as_str())))?;
    new.check_compaction()?;
    new.check_local_retention()?;
    let present = before.topic.as_ref().map_or(0, |topic| topic.partitions.len() as u64);
    if args.partitions.is_some_and(|count| u64::from(count) < present) {
        let present = units::counted(present, "partition");
        let message = format!("{} has {present}, and their number cannot decrease", args.name);
        return Err(Error::new(Code::InvalidPartitions, message));
    }
    Ok(())
}

fn preview_settings(node_client: &mut NodeClient, args: &AlterTopic, before: &Snapshot) -> Result<Preview> {
    let changes = args.changes();
    let mut preview = Preview {
        name: args.name.clone(),
        dry_run: true,
        changes: Difference::of_settings(args, before.settings.as_ref(), None),
        records_to_delete: changes.is_empty().then_some(0),
        deletions: Vec::new(),
    };
    let Snapshot { topic: Some(topic), settings: Some(old) } = before else { return Ok(preview) };
    let defaults = node_defaults(node_client);
    let new = predict(old, &changes, defaults.as_ref());
    preview.deletions = Deletion::between(old, &new);
    preview.records_to_delete = Some(count(node_client, topic, &preview.deletions)?);
    if defaults.is_some() || changes.iter().all(|(_, value)| !value.is_empty()) {
        preview.changes = Difference::of_settings(args, Some(old), Some(&new));
    } else if new != predict(old, &changes, Some(&TopicSettings::default())) {
        print::note(
            "note: this assumes the shortest retention, because the node's default is unknown; reading it \
             needs Describe on the cluster and a node of this version",
        );
        // Their limits are assumptions, which must not be shown as facts.
        preview.deletions.clear();
    }
    if !new.is_queue() {
        warnings::warn(warnings::of_queue_settings(&args.name, &args.set));
    }
    Ok(preview)
}

/// The stored records that the deletions can remove now.
fn count(node_client: &mut NodeClient, topic: &TopicMetadata, deletions: &[Deletion]) -> Result<u64> {
    if deletions.is_empty() {
        return Ok(0);
    }
    let views = PartitionViews::fetch(node_client, std::slice::from_ref(topic))?;
    let tiers = tiering::reports(node_client, topic)?;
    let mut total = 0;
    for (number, partition) in topic.partitions.iter().enumerate() {
        let tier = tiers.get(number).and_then(Option::as_ref);
        let count = count_partition(node_client, partition, &views.of(partition.group), tier, deletions);
        total += count.map_err(|error| {
            Error::new(error.code, format!("failed to count the records of {}/{number}: {error}", topic.name))
        })?;
    }
    Ok(total)
}

fn count_partition(
    node_client: &mut NodeClient,
    partition: &PartitionMetadata,
    view: &PartitionView,
    tier: Option<&TierReport>,
    deletions: &[Deletion],
) -> Result<u64> {
    let Some(state) = &view.description else {
        return Err(Error::new(Code::NotReady, "the partition is unavailable; try again later"));
    };
    let below = |offset: u64| offset.saturating_sub(state.log_start.0).min(view.records);
    // Each deletion begins with the oldest records, so the largest one includes the others.
    let mut largest = 0;
    for deletion in deletions {
        let records = match *deletion {
            Deletion::Age(ms) => {
                let cutoff = UnixMillis(node_client::now().0.saturating_sub_unsigned(ms).max(0));
                let first_kept = node_client.offset(partition, OffsetOf::Time(cutoff))?;
                first_kept.map_or(view.records, |offset| below(offset.0))
            }
            Deletion::Size(limit) if let Some(start) = start_at_size(node_client, partition, limit)? => {
                below(start)
            }
            Deletion::Size(limit) => {
                let uploaded = tier.map_or(0, |tier| tier.totals.remote_bytes + tier.totals.upload_lag_bytes);
                let bytes = state.bytes.max(uploaded).max(1);
                // A node before release 0.1.4 gives no preview. This estimate ignores the ends of segments.
                let excess = u128::from(bytes.saturating_sub(limit));
                (u128::from(view.records) * excess).div_ceil(bytes.into()) as u64
            }
            Deletion::Remote => tier.map_or(view.records, |tier| below(tier.local_start)),
            Deletion::Compaction | Deletion::Queue | Deletion::BlockedJobs => view.records,
        };
        largest = largest.max(records);
    }
    Ok(largest)
}

/// The log start offset that a `retention.bytes` would give a partition now, if its leader can tell.
fn start_at_size(
    node_client: &mut NodeClient,
    partition: &PartitionMetadata,
    limit: u64,
) -> Result<Option<u64>> {
    let request = PreviewRetentionRequest { raft_groups: vec![partition.group], retention_bytes: limit };
    Ok(node_client.call_node(&request)?.partitions.first().map(|(_, start)| start.0))
}

impl Preview {
    fn text(&self) -> String {
        let is_estimate = self.deletions.iter().any(|one| matches!(one, Deletion::Size(_)));
        let outcome = match self.records_to_delete {
            None => "; counting the records that this deletes needs Describe on the topic".to_owned(),
            Some(0) => " and delete 0 records now".to_owned(),
            Some(count) if is_estimate => format!(" and delete about {}", units::counted(count, "record")),
            Some(count) => format!(" and delete up to {}", units::counted(count, "record")),
        };
        let mut text = format!("would change {}{outcome}\n", self.name);
        for deletion in &self.deletions {
            text += &format!("the new settings delete {}\n", deletion.text());
        }
        text
    }
}
