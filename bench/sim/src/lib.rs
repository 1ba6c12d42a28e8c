//! The deterministic simulator. It runs whole shipped nodes (listeners, protocols, engine, journal, segments,
//! recovery) and the shipped client cores on the simulated machine of `flumen_io`, with an oracle that tracks
//! everything sent, acked and read. It uses one thread, and the same seed gives the same run byte for byte.
//! It does no real I/O and does not reimplement what it tests.
//!
//! - [`plan`] derives a seed's parameters, and [`scenario`] its faults.
//! - [`run`] runs a single-node seed: several incarnations separated by kills, power losses and restarts.
//! - [`transport`] connects clients over simulated streams; [`workload`] is what the clients do.
//! - [`oracle`] checks the invariants, one file each; [`report`] has counters, the event log and shrinking.
//! - [`cluster`] simulates several nodes and checks the replication invariants.
//! - [`injected_bugs`] shows that the simulator detects real bugs.
#![forbid(unsafe_code)]

pub mod cluster;
pub mod injected_bugs;
pub mod oracle;
pub mod payload;
pub mod plan;
pub mod report;
mod rng;
pub mod run;
pub mod scenario;
pub mod sim;
pub mod transport;
pub mod workload;
