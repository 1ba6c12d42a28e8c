//! Links between the nodes of a cluster: who may speak, frames, connections that come back. `FORMAT.md` has the bytes.
//! Messages may be lost here, and Raft sends again; requests are answered, or their asker hears that the connection broke.
//! Nothing here knows what they say, waits for a slow node, or lets a stranger speak.
//!
//! ```text
//! shard ──► Links::send ──► queue ──► one connection to each shard elsewhere ──► Door ──► its core: Links::serve ──► Audience
//! core  ──► Links::ask  ──► queue ──► one connection to each shard elsewhere ──► Door ──► its core: Links::serve ──► Audience
//!       ◄── Audience::answered ◄───── the same connection ◄────────────────────────────────── Asker::answer ◄──────────┘
//! ```
//!
//! Each shard has its [`Links`] for messages, and each core has others for requests, so that neither waits for the other. Each
//! core has a [`Roster`]: who this node is, and whom it knows. One core has the [`Door`]. Nothing is encrypted, and only the
//! hello is signed: peers belong on a network of their own.
#![forbid(unsafe_code)]

mod connection;
mod frame;
#[doc(hidden)]
pub mod fuzz_targets;
mod greeting;
mod handshake;
mod inbound;
mod link;
mod links;
mod listener;
mod outgoing;
mod roster;
mod secret;
#[cfg(test)]
mod tests;

pub use handshake::{inquire, introduce, verify_membership};
pub use inbound::Responder;
pub use links::{LinkHandler, Links};
pub use listener::{Handoff, PeerListener};
pub use roster::{Identity, Member, Roster};
pub use secret::Secret;
