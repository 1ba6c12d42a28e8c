//! The executor that the ring host and the plain host share: one pinned thread a core, its tasks and timers, wake-ups and
//! channels between cores, files, streams. No second scheduler, no stealing, no priorities. What moves the bytes is the
//! reactor below it: `ring_host` or `plain_host`.
//!
//! Read it in this order: `core` (the loop, tasks, timers), `reactor` (what differs), then what is built on them.

mod backend;
mod buf;
mod channel;
mod core;
mod file;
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

pub use crate::real::cores::{DsyncMethod, SPIN_DEDICATED, cpus_allowed};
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
