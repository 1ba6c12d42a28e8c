//! The rules that limit deletion by retention. A node's own configuration and clock are not enough to delete
//! records: both may be wrong, and a deletion reaches every replica. Pure; the node gathers the inputs, and
//! each shard applies the resulting [`RetentionPolicy`].

mod announcements;
mod append_times;
mod clocks;
mod coordinator;
mod policy;
#[cfg(test)]
mod tests;

pub use announcements::{Announcement, Mismatch};
pub(crate) use append_times::AppendTimes;
pub use clocks::ClusterTime;
pub use coordinator::{DefaultsRequest, DefaultsResponse, RetentionCoordinator};
pub use policy::{Hold, Retention, RetentionPolicy};
