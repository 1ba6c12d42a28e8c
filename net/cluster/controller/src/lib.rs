//! The cluster controller: topic changes, admin operations, reassignments, balancing and forced recovery.
//!
//! [`ControllerService`] validates requests and commits them to the metadata Raft group, whose local replica
//! is the engine's `Controller`. [`ReassignmentManager`] reconciles the cluster with that metadata, using the
//! plans of the balancer. [`recover()`] restores a cluster that has lost its majority, and so has no
//! controller.
#![forbid(unsafe_code)]

mod admin_operations;
mod balance;
mod complete_copies;
mod drive_reports;
mod metadata_requests;
mod readers;
mod reassignment_log;
mod reassignment_manager;
mod recover;
mod replica_reports;
mod service;

pub use complete_copies::sole_replicas;
pub use reassignment_manager::ReassignmentManager;
pub use recover::recover;
pub use service::ControllerService;
