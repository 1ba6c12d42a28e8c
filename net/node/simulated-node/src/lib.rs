//! The node's entry points for the simulated machine. The node is generic over its I/O backend, so the crate
//! that names one compiles all of the node's machine code. That happens here, once and optimized. Tests and
//! the simulator call these functions instead of the generic ones.
//!
//! Every public function must therefore be `#[inline(never)]`, and neither generic nor `async`. Otherwise its
//! caller compiles it.
#![forbid(unsafe_code)]

mod directory;
mod security;
mod shard;
mod store;
mod stored_replicas;

pub use directory::{
    accept_loss, back_up, check, expand, fail_drive, format, inspect, open_directory, repair, replace_drive,
    retry_drive,
};
pub use security::{ADMIN_PASSWORD, credentials, security};
pub use shard::{follow_metadata, open_shard, start_shard};
pub use store::{SimulatedStore, StoreAccess, StoreFault};
pub use stored_replicas::{Copy, StoredReplica, copies, stored_replicas};

use flumen_io::Machine;
use flumen_io::mem::MemMachine;
use flumen_node::{Handle, Main, NodeConfig, Observer};
use std::pin::Pin;
use std::sync::Arc;

/// The result of an entry point that stands for an `async` function.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// [`flumen_node::mains`].
#[inline(never)]
pub fn mains(
    machine: &mut MemMachine,
    cores: usize,
    config: NodeConfig,
    observer: Arc<dyn Observer>,
    handle: Arc<Handle>,
) -> Vec<Main<<MemMachine as Machine>::Backend>> {
    flumen_node::mains(machine, cores, config, observer, handle)
}
