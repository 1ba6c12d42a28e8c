//! Flumen's native wire protocol: frames and messages, as specified in this crate's `FORMAT.md`. This crate
//! only encodes and decodes. It does no I/O, reads no clock, and leaves access decisions to the server. No
//! untrusted length field determines the size of an allocation.
#![forbid(unsafe_code)]

mod assignments;
mod backup;
mod cluster;
mod compaction;
mod conditional;
mod fetch;
mod fields;
pub mod frame;
#[doc(hidden)]
pub mod fuzz_targets;
mod health;
mod hello;
mod inspect;
mod jobs;
mod kind;
mod members;
mod message;
mod metadata;
mod mirror;
#[doc(hidden)]
pub mod node;
mod opening;
mod operations;
mod positions;
mod produce;
mod queue;
mod reply;
mod rights;
mod routes;
mod security;
mod subscribe;
mod tiering;
mod topics;
mod transactions;

pub use cluster::*;
pub use fetch::*;
pub use frame::{FRAME_HEADER_BYTES, FrameHeader, Next};
pub use hello::*;
pub use inspect::*;
pub use kind::{AnsweredBy, AnyRequest, Flow, FrameKind, KINDS, KindRow, Role, unknown_kind};
pub use members::*;
pub use message::{Body, Empty, Request, encode_request};
pub use metadata::*;
pub use opening::{Opening, PREFACE, encode_opening, read_opening};
pub use positions::*;
pub use produce::*;
pub use queue::*;
pub use reply::{decode_leader_hint, decode_reply, encode_error, encode_refusal, encode_reply};
pub use routes::*;
pub use subscribe::*;
pub use topics::*;
