//! When faults end, a group gets stable and reads everything to its end.

use super::super::invariant::{Findings, Invariant};

/// What came of leaving a group alone; none when it has come to the end of everything.
pub(super) fn check(group: &str, left: Option<String>, findings: &mut Findings) {
    if let Some(left) = left {
        findings.report(
            Invariant::GroupStabilizes,
            format!("{group} does not settle when all faults are over: {left}"),
        );
    }
}
