//! The driver of one Raft replica, built on the `raft` crate. It is deterministic: the same calls always
//! produce the same output. It never reads the time, draws a random number, does I/O or interprets a payload.
//!
//! # Usage
//!
//! ```text
//! tick / step / propose / campaign ──► Driver ──► take_ready() ──► Ready { number, write, send }
//!                                        ▲                            │       │        └► the network, at once
//!                                        └──── persisted(number) ◄────┴───────┴► one journal group
//!                                        └──► take_committed() ──► the state machine ──► applied(index)
//! ```
//!
//! - A [`Write`] is **one atomic journal group**: it is recovered whole or not at all, and in order.
//! - Several Readys may be in flight. Messages that depend on pending writes are held back, and appear in a
//!   later [`Ready`], after [`Driver::persisted`].
//! - [`Driver::commit`] may be ahead of this replica's own fsync; [`Driver::take_committed`] returns entries
//!   that are committed and durable here, and [`Driver::take_committed_early`] the others.
//! - After any input, call [`Driver::take_ready`] until it returns `None`.
//!
//! # Safety of the protocol
//!
//! `raft` 0.7.0 is safe if its driver follows eighteen rules of membership and durability. Each is a named
//! test in `tests/rules`. The Raft simulator (`examples/ring`, and `tests/seeds.rs` on fixed seeds) runs
//! whole Raft groups under message loss, crashes, lost disks and membership changes, at thousands of seeds a
//! minute. It found one more rule: when several calls share a Ready, Raft may batch entries into a message
//! that they do not follow, and the follower then acknowledges indexes that it does not have. The driver
//! drops such messages.
//!
//! # Known advisories, and why they do not apply
//!
//! - RUSTSEC-2024-0437 (`protobuf` 2.28, unbounded recursion when unknown fields are parsed): untrusted input
//!   is never parsed with protobuf. Messages and entries use this crate's codec. The only protobuf bytes are
//!   configuration changes, and those in a message are accepted only if they are exactly what a leader writes
//!   ([`ConfChange`]).
//! - RUSTSEC-2025-0057 (`fxhash` is unmaintained): this is a notice, not a defect. `raft` hashes replica ids
//!   with it, which the controller assigns, so no client can choose a key.
#![forbid(unsafe_code)]

mod cause;
mod change;
mod codec;
mod conf;
mod counters;
mod driver;
mod entry;
#[doc(hidden)]
pub mod fuzz_targets;
mod ids;
mod in_flight;
mod jitter;
mod log_view;
mod message;
mod ready;
mod state;
mod term_ids;

pub use cause::LeaderChangeCause;
pub use change::{ConfChange, Leave, ProposeError, Role};
pub use codec::MessageError;
pub use conf::{Conf, ConfError};
pub use counters::Counters;
pub use driver::{Candidacy, Config, Driver, Hints, HistoryCheck, Liveness, Members, Renewals};
pub use entry::{Entry, EntryKind};
pub use ids::{Index, ReplicaId, Term};
pub use log_view::Fetch;
pub use message::Message;
pub use ready::{Ready, Write};
pub use state::{HardState, Restored, RestoredError, SnapshotPoint};
pub use term_ids::{TermId, TermIds};
