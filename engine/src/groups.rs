//! Consumer groups at work: the state machine of `flumen-state` with its time, its log and those who wait for it. A handler
//! builds one of the questions here; it is answered by [`crate::Shard::ask`] on shard 0.

mod consumers;
mod coordinator;
mod leadership;
mod queues;
mod settings;
mod share_groups;

pub(crate) use coordinator::GroupCoordinator;
pub use flumen_state::groups::*;
