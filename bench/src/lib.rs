//! Floors, loads and reports: what the machine can do, what the product does on it, and the two side by side. The
//! verbs of `flumen bench` stand here as a library; the binary brings the hosts. Outside a node, so it may use
//! clocks, threads and blocking calls; it must never be used by one.
#![deny(unsafe_code)]

mod address;
pub mod args;
pub mod baseline;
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
