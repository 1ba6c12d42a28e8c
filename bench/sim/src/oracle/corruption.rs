//! Invariant: corruption of acked data is reported and never served. A partition that cannot be read to its
//! end must report corruption; only then may records be missing from that point on.

use super::FullRead;
use super::invariant::{Findings, Invariant};
use super::partition::PartitionHistory;

/// A partition's condition according to the node.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub enum Health {
    /// No corruption.
    #[default]
    Intact,
    /// The node reports corruption, in its description or as the error of a read.
    Corrupt(String),
    /// A read failed, and the node did not report corruption.
    Unreadable(String),
}

impl Health {
    /// Whether the node reports corruption.
    pub fn is_corrupt(&self) -> bool {
        matches!(self, Health::Corrupt(_))
    }
}

/// Checks a read that went as far as it could.
pub(super) fn check(part: &mut PartitionHistory, whole: &FullRead, findings: &mut Findings) {
    match &whole.health {
        Health::Corrupt(_) => part.corrupt = true,
        Health::Unreadable(why) => {
            let what = format!(
                "{} cannot be read at {}, but is not reported as corrupt: {why}",
                part.key, whole.read_to
            );
            findings.report(Invariant::CorruptionReported, what);
        }
        Health::Intact if whole.read_to < whole.high_watermark => {
            let what = format!(
                "{} is reported as intact, but ends at {}, below its high watermark {}",
                part.key, whole.read_to, whole.high_watermark
            );
            findings.report(Invariant::CorruptionReported, what);
        }
        Health::Intact => {}
    }
}
