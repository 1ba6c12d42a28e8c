//! The in-memory I/O backend: one or several machines whose disks, network, clocks and scheduler are
//! simulated from one seed on one thread. It behaves like a real backend wherever the I/O traits give a
//! guarantee, and varies randomly where they give none. It does no real I/O, and the same world and seed give
//! the same run. [`MemMachine`] runs one machine to completion; in a [`MemCluster`], machines and processes
//! start and stop while others run.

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
pub use cluster::{ClusterMachine, Direction, Link, MemCluster, MemConnection, MemProcess};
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
