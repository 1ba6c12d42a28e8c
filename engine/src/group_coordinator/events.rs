//! The log lines for rebalances and share group membership changes.
//!
//! A rebalance writes one line at `info` when it completes, and that line repeats the reason. A rebalance
//! that does not complete shows up as a warning.

use crate::groups::{GroupEvent, Rebalance, ShareMembership};

/// Clients choose member ids and their prefixes, so the log truncates them.
const MEMBER_ID_CHARS_MAX: usize = 256;

/// Logs a rebalance. This is a macro because the level of a log statement must be a constant.
macro_rules! log_rebalance {
    ($level:ident, $rebalance:expr, $message:literal) => {{
        let Rebalance { group, protocol, reason, member, generation, members, duration } = $rebalance;
        tracing::$level!(
            consumer_group = %group,
            %protocol,
            reason = reason.name(),
            member = member.map(|id| tracing::field::display(format!("{id:.MEMBER_ID_CHARS_MAX$}"))),
            generation,
            members,
            duration_ms = duration.as_millis() as u64,
            $message
        );
    }};
}

/// Logs the events that a group state machine has returned.
pub(super) fn log(events: Vec<GroupEvent>) {
    for event in events {
        match event {
            GroupEvent::RebalanceStarted(rebalance) => log_rebalance!(debug, rebalance, "rebalance started"),
            GroupEvent::RebalanceSlow(rebalance) => {
                log_rebalance!(
                    warn,
                    rebalance,
                    "rebalance is taking long; check for slow or restarting members"
                )
            }
            GroupEvent::RebalanceCompleted(rebalance) => {
                log_rebalance!(info, rebalance, "rebalance completed")
            }
            GroupEvent::ShareMembershipChanged(membership) => log_share_membership(&membership),
        }
    }
}

fn log_share_membership(ShareMembership { group, epoch, members, changes }: &ShareMembership) {
    tracing::info!(
        share_group = %group,
        epoch,
        members,
        joined = changes.joined,
        left = changes.left,
        timed_out = changes.timed_out,
        resubscribed = changes.resubscribed,
        "share group membership changed"
    );
}
