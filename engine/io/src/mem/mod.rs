//! A machine in memory, or several: disk, network, clock and scheduler from one seed, on one thread. It behaves like the
//! real host as far as the seam promises anything, and is free where it promises nothing. Never touches the
//! real machine; same world, same seed, same run. [`MemMachine`] runs one machine until it ends; in a [`MemCluster`]
//! machines and processes come and go while others run.

#![forbid(unsafe_code)]

mod backend;
mod channel;
mod clock;
mod cluster;
mod content;
#[cfg(test)]
mod content_tests;
mod descriptors;
mod disk;
mod disk_faults;
mod event_log;
mod exec;
#[cfg(test)]
mod fault_tests;
mod faults;
mod file;
mod injector;
mod machine;
mod names;
mod net;
mod pipe;
mod process;
mod rng;
mod stream;
#[cfg(test)]
mod tests;
mod trace;
mod trigger;
#[cfg(test)]
mod unchanged_tests;
mod wait;
mod world;

pub use backend::MemBackend;
pub use channel::{MemReceiver, MemRxHalf, MemSender, MemTxHalf};
pub use cluster::{ClusterMachine, Link, MemCluster, MemProcess};
pub use disk::DiskOp;
pub use exec::Outcome;
pub use faults::{
    ClockFaults, CoreFaults, Corruption, DiskFaults, Faults, FileRate, Frequency, NetFaults, Rate,
};
pub use file::{MemBuf, MemFile};
pub use injector::{CorruptionHook, FaultCounts};
pub use machine::MemMachine;
pub use process::Exit;
pub use stream::{MemListener, MemParts, MemStream};
pub use trigger::DiskTrigger;
pub use world::{MemWorld, RunReport};
