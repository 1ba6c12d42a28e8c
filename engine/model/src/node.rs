//! The parts that belong to the node and change with each release: limits, topic settings and features. The
//! client crate does not re-export this module, and its compatibility promise does not cover it.

pub mod address_limits;
pub mod checksum;
#[cfg(feature = "compression")]
pub mod codec;
pub mod compaction_report;
// Only the validation of compressed batches uses its incremental header check.
#[cfg_attr(not(feature = "compression"), allow(dead_code))]
pub mod due_time;
pub mod features;
pub mod keyless;
pub mod latency;
pub mod limits;
pub mod live;
pub mod placement;
pub mod racks;
pub mod shell;
pub mod topic;
pub mod transaction_report;
pub mod transactions;
