//! The library behind `flumen bench`: baselines of the machine, load generators for Flumen, and reports that
//! compare them. The binary supplies the I/O backends. This crate runs outside a node, so it may use clocks,
//! threads and blocking calls; a node must never use it.
#![deny(unsafe_code)]

mod address;
pub mod args;
pub mod baseline;
mod capacity;
pub mod cluster;
pub mod drive;
mod error;
mod growth;
pub mod limit;
pub mod measure;
pub mod plan;
pub mod profile;
pub mod report;
mod run;
pub mod subcommands;
pub mod subject;
mod sys;

pub use args::BenchArgs;
pub use baseline::{BackendEntry, Placement};
pub use run::{Launchers, deliver, run, run_benchmark};
