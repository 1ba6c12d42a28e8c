//! The anomalies of a cluster run, deduplicated and with their evidence. Does no I/O.

use serde::Serialize;
use std::collections::BTreeSet;

/// Number of anomalies kept with their evidence. Further ones are only counted.
const KEPT_MAX: usize = 100;

/// The invariant that was violated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// An acknowledged record is missing.
    Lost,
    /// A record appears twice.
    Duplicate,
    /// A record appears after a later record of the same producer.
    Reordered,
    /// An unacknowledged record is missing, although later records of its idempotent producer are present.
    Skipped,
    /// A record that no producer sent, or whose transaction was not committed.
    Phantom,
    /// Two different records were seen at one offset.
    Differs,
    /// Offsets without a record.
    Hole,
    /// An offset that was reported, read or committed went backward.
    RanBack,
    /// A correct producer got a non-retriable error.
    Refused,
    /// A replica did not catch up.
    Behind,
    /// Progress stopped although a majority of the nodes is running.
    Stuck,
    /// A node exited unexpectedly or failed to start.
    Fell,
    /// A malformed response.
    Nonsense,
}

/// One violated invariant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Anomaly {
    /// The invariant.
    pub kind: Kind,
    /// Topic and partition, or a node.
    pub place: String,
    /// A human-readable description.
    pub what: String,
    /// Milliseconds into the run at which the record became known, or otherwise at which the anomaly was
    /// seen.
    pub at_ms: u32,
}

/// All anomalies of a run.
#[derive(Debug, Default)]
pub(super) struct Findings {
    kept: Vec<Anomaly>,
    seen: BTreeSet<(Kind, String, u64)>,
    count: u64,
}

impl Findings {
    /// Records an anomaly. Several readers can see the same one, so `key` identifies it within its kind and
    /// place.
    pub(super) fn add(&mut self, key: u64, anomaly: Anomaly) {
        if self.kept.len() == KEPT_MAX {
            self.count += 1;
        } else if self.seen.insert((anomaly.kind, anomaly.place.clone(), key)) {
            self.count += 1;
            self.kept.push(anomaly);
        }
    }

    /// The total number of anomalies.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// The first anomalies.
    pub(super) fn kept(&self) -> &[Anomaly] {
        &self.kept
    }
}
