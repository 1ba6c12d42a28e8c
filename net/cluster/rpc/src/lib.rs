//! RPC from any core of any node to any shard.
//!
//! A request is a plain value whose type determines its response. A core's [`Router`] passes it to a local
//! [`RequestHandler`], or sends it to the core that owns the shard, on this node or another. The router does
//! not depend on the transport, and cores share nothing but messages. `kinds.rs` has the table of all
//! requests, and `flumen-service` calls their handlers. This crate speaks no client protocol; `FORMAT.md`
//! specifies the frames between nodes.
#![forbid(unsafe_code)]

mod channels;
mod cluster;
mod codec;
mod compaction;
mod drive;
#[doc(hidden)]
pub mod fuzz_targets;
mod handler;
mod health;
mod isr;
mod kinds;
mod leader_calls;
mod leaders;
mod leadership_updates;
pub mod mirror;
mod queue;
mod relay;
mod remote;
mod request;
mod router;
mod security;
mod share;
pub mod tiering;
pub mod transactions;

pub use channels::{ChannelEnds, CoreChannels, create_channels};
pub use cluster::*;
pub use compaction::*;
pub use drive::*;
pub use handler::{AppendOutcome, PendingResponse, Proposal, ProposalSink, RequestHandler};
pub use health::*;
pub use isr::*;
pub use kinds::{AnyRequest, AnyResponse, Request};
pub use leaders::{Leaders, UpdateSource};
pub use leadership_updates::*;
pub use queue::*;
pub use request::*;
pub use router::{CONTROLLER, ChangeListener, Message, Router, needs_validation, shutting_down};
pub use security::*;
pub use share::*;
