//! Invariant: after faults end, a consumer group becomes stable and consumes everything.

use super::super::invariant::{Findings, Invariant};

/// `left` describes what the group has not consumed; `None` if it has reached the end.
pub(super) fn check(group: &str, left: Option<String>, findings: &mut Findings) {
    if let Some(left) = left {
        findings.report(
            Invariant::GroupStabilizes,
            format!("{group} does not stabilize after the last fault: {left}"),
        );
    }
}
