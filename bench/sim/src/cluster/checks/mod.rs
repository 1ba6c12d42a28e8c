//! What only several machines can break. Each judge takes facts and says what does not fit; it asks nobody.

mod acquisitions;
mod disks;
mod replicas;
mod terms;

pub(super) use acquisitions::{AckType, Acquisitions, Delivery};
pub(super) use disks::Disks;
pub(super) use replicas::{ExpectedPartition, check as judge_copies};
pub(super) use terms::Terms;
