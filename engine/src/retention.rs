//! Deletion by retention. A node's own configuration and clock are not enough to delete records: both may be
//! wrong, and a deletion reaches every replica. The [`RetentionCoordinator`] derives a [`RetentionPolicy`]
//! from those of all nodes, and each shard's [`RetentionEnforcer`] applies it.

mod announcements;
mod append_dates;
mod append_dates_file;
mod append_times;
mod clocks;
mod coordinator;
mod enforcer;
mod future_timestamps;
mod policy;
mod restored;
mod shard_time;
mod stored;
#[cfg(test)]
mod tests;

pub use announcements::{Announcement, Mismatch};
pub(crate) use append_times::AppendTimes;
pub use clocks::ClusterTime;
pub use coordinator::{DefaultsRequest, DefaultsResponse, RetentionCoordinator};
pub use enforcer::{HoldReason, RetentionEnforcer, RetentionStatus};
pub use policy::{Hold, Retention, RetentionPolicy};
pub use restored::restore_hold;
pub use shard_time::ShardTime;
