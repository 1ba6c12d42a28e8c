//! The state of compaction on each replica of a topic, as `flumen topic describe` and `flumen topic compact`
//! show it.

use crate::print::table::{Align, Table};
use crate::print::units;
use flumen_admin::node_client::NodeClient;
use flumen_engine::compaction::CompactionHoldReason;
use flumen_model::node::compaction_report::CompactionReport;
use flumen_model::node::topic::{CLEANUP_POLICY, includes_compact};
use flumen_model::{PartitionNumber, Result, UnixMillis};
use flumen_wire::TopicMetadata;
use flumen_wire::node::{COMPACTION_PARTITIONS_MAX, DescribeCompactionRequest, ReplicaCompaction};
use serde::Serialize;

/// A topic's `cleanup.policy`.
pub(super) fn policy(topic: &TopicMetadata) -> &str {
    topic.settings.iter().find(|(key, _)| key == CLEANUP_POLICY).map_or("delete", |(_, value)| value)
}

/// Whether a topic is compacted.
pub fn is_compacted(topic: &TopicMetadata) -> bool {
    includes_compact(policy(topic))
}

/// The reports of all replicas of a compacted topic, by partition and node.
pub(super) fn fetch(node_client: &mut NodeClient, topic: &TopicMetadata) -> Result<Vec<ReplicaCompaction>> {
    let numbers: Vec<_> = (0..topic.partitions.len() as u32).map(PartitionNumber).collect();
    let mut replicas = Vec::new();
    for partitions in numbers.chunks(COMPACTION_PARTITIONS_MAX) {
        let request =
            DescribeCompactionRequest { topic: topic.name.clone(), partitions: partitions.to_vec() };
        replicas.extend(node_client.call_node(&request)?.replicas);
    }
    Ok(replicas)
}

/// What a replica is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    /// It has nothing to do. `topic compact` says `Done` or `Waiting` instead.
    Idle,
    Done,
    /// It waits for the compaction order, or for other passes to end.
    Waiting,
    Cleaning,
    Held,
    /// It did not report.
    Offline,
}

impl State {
    pub(super) fn of(replica: &ReplicaCompaction) -> State {
        let report = &replica.report;
        if !replica.error.is_empty() {
            State::Offline
        } else if report.pass_bytes_total > 0 {
            State::Cleaning
        } else if is_held(report) {
            State::Held
        } else if report.is_pending {
            State::Waiting
        } else {
            State::Idle
        }
    }
}

/// Whether something keeps a replica from cleaning. The minimum lag and open transactions only defer the
/// newest records.
pub(super) fn is_held(report: &CompactionReport) -> bool {
    !["", CompactionHoldReason::MinLag.name(), CompactionHoldReason::Transaction.name()]
        .contains(&&*report.hold)
}

/// One replica in the output.
#[derive(Debug, Serialize)]
pub(super) struct Replica {
    pub(super) partition: u32,
    pub(super) node: u32,
    pub(super) state: State,
    cleaned_offset: u64,
    tombstone_horizon: u64,
    pub(super) bytes: u64,
    dirty_bytes: u64,
    progress_percent: Option<u64>,
    last_pass_ms: Option<i64>,
    last_pass_freed_bytes: Option<u64>,
    hold: Option<String>,
    /// Why it is held or offline.
    detail: Option<String>,
}

impl Replica {
    pub(super) fn new(replica: &ReplicaCompaction, state: State) -> Replica {
        let report = &replica.report;
        let text = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
        Replica {
            partition: replica.partition.0,
            node: replica.node.0,
            state,
            cleaned_offset: report.cleaned.0,
            tombstone_horizon: report.horizon.0,
            bytes: report.bytes,
            dirty_bytes: report.dirty_bytes,
            progress_percent: report
                .pass_bytes_done
                .saturating_mul(100)
                .checked_div(report.pass_bytes_total)
                .map(|percent| percent.min(100)),
            last_pass_ms: report.last_pass.map(|time| time.0),
            last_pass_freed_bytes: report.last_pass.map(|_| report.last_pass_bytes_freed),
            hold: text(&report.hold),
            detail: text(&replica.error).or_else(|| text(&report.hold_detail)),
        }
    }

    pub(super) fn state_text(&self) -> String {
        let state = format!("{:?}", self.state).to_lowercase();
        match (self.progress_percent, &self.detail) {
            (Some(percent), _) if self.state == State::Cleaning => format!("{state}, {percent}%"),
            (_, Some(detail)) if self.state == State::Offline => detail.clone(),
            (_, Some(detail)) => format!("{state}: {detail}"),
            (_, None) => state,
        }
    }
}

/// The table of `flumen topic describe`.
pub(super) fn table(replicas: &[Replica]) -> Table {
    let mut table = Table::new(&[
        ("PARTITION", Align::Right),
        ("NODE", Align::Right),
        ("CLEANED OFFSET", Align::Right),
        ("TOMBSTONE HORIZON", Align::Right),
        ("DIRTY", Align::Right),
        ("LAST PASS", Align::Left),
        ("COMPACTION", Align::Left),
    ]);
    for replica in replicas {
        let known = |text| units::if_known(replica.state != State::Offline, text);
        let last_pass = replica.last_pass_ms.map(|ms| units::time(UnixMillis(ms - ms % 1000)));
        table.row([
            replica.partition.to_string(),
            replica.node.to_string(),
            known(replica.cleaned_offset.to_string()),
            known(replica.tombstone_horizon.to_string()),
            known(units::bytes(replica.dirty_bytes)),
            known(last_pass.unwrap_or_else(|| "-".to_owned())),
            replica.state_text(),
        ]);
    }
    table
}
