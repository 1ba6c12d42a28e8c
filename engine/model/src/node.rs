//! Tables that belong to the node and grow with each release: limits and topic settings. The client crate does not
//! re-export this module, and its compatibility promise does not cover it.

pub mod limits;
pub mod topic;
