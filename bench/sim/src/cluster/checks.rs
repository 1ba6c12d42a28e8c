//! Checks of the invariants that involve several nodes. Each takes observations and reports violations; none
//! sends requests.

mod acquisitions;
mod disks;
mod replicas;
mod revocations;
mod terms;

pub(super) use acquisitions::{AckType, Acquisitions, Delivery};
pub(super) use disks::{Disks, newest_checkpoint};
pub(super) use replicas::{ExpectedPartition, check as judge_copies};
pub(super) use revocations::Revocations;
pub(super) use terms::Terms;
