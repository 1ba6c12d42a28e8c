//! The executor that the ring and plain backends share: one pinned thread per core, with tasks, timers,
//! cross-core wake-ups and channels, files and streams. It has a single scheduler, without work stealing or
//! priorities. The reactor below it, `ring_backend` or `plain_backend`, performs the I/O.
//!
//! Read `core` first (the loop, tasks and timers), then `reactor` (what differs between the backends), then
//! the rest.

mod arena;
mod backend;
mod buf;
mod channel;
mod core;
mod file;
mod free_list;
mod helper;
mod listener;
mod machine;
mod reactor;
mod spin;
mod stream;
#[cfg(test)]
mod tests;
mod timers;
mod transfer;
mod wake;
mod worker_turns;

pub use crate::real::affinity::{confine_process, cpus_allowed, cpus_pinnable};
pub use crate::real::cores::{SPIN_ALWAYS, SPIN_DEDICATED};
pub use crate::real::dsync::DsyncMethod;
pub use backend::CoreBackend;
pub use buf::CoreBuf;
pub use channel::{CoreReceiver, CoreRxHalf, CoreSender, CoreTxHalf};
pub use file::CoreFile;
pub use listener::CoreListener;
pub use machine::CoreConfig;
pub use stream::{CoreParts, CoreStream};

pub(crate) use self::core::Core;
pub(crate) use channel::channel;
pub(crate) use helper::Helper;
pub(crate) use machine::run;
pub(crate) use reactor::{Direction, Reactor};
pub(crate) use transfer::Transfer;
