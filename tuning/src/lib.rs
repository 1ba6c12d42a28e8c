//! `flumen tune`: machine checks and benchmarks. `tune check` evaluates the machine's configuration and
//! suggests manual fixes. `tune probe` benchmarks the disk and loopback TCP and saves a device profile.
//! Only `tune apply` and `tune undo` change settings. `service` fits the systemd unit to the machine.
#![forbid(unsafe_code)]

mod args;
mod check;
mod device;
mod item;
mod probe;
mod profile;
mod root;
mod run;
pub mod service;
#[cfg(test)]
#[path = "../../engine/io/src/skip.rs"]
mod skip;
mod table;
mod topology;
mod tuner;

pub use args::{CheckArgs, PlanArgs, ProbeArgs, RootArgs, TuneArea, TuneArgs, TuneCommand, TuneProfile};
pub use check::{LiveFacts, NodeFacts, Space, SpaceNeeds, check};
pub use device::{Mount, numa_node_of};
pub use item::{Item, Report, SCHEMA, Verdict};
pub use probe::stats::{Bandwidth, Percentiles, Samples, Series};
pub use probe::{Effort, probe};
pub use profile::{
    DiskFingerprint, DurableWrite, FILE_NAME, Fingerprint, Loopback, Profile, Quality, UNSTABLE_FILE_NAME,
    WriteResult, load_profile, load_profile_file, save_profile,
};
pub use root::{Fact, Root};
pub use run::run;
pub use table::render;
pub use topology::{Cpu, Topology};
