//! The group coordinator: runs the consumer group state machine of `flumen-state` with a clock, the offsets
//! log and the pending requests. It exists on shard 0 of every node, and is active on the node that leads the
//! offsets Raft group.

mod consumers;
mod coordinator;
mod leadership;
mod queues;
mod settings;
mod share_groups;

pub(crate) use coordinator::GroupCoordinator;
pub use flumen_state::groups::*;
