//! Links between the nodes of a cluster: authentication, framing and reconnection. `FORMAT.md` specifies the
//! bytes.
//! Raft messages may be dropped, and Raft resends them. An RPC request gets a response, or its caller learns
//! that the connection broke.
//! This crate does not interpret either, never blocks on a slow node, and accepts nothing from an
//! unauthenticated peer.
//!
//! ```text
//! shard ──► Links::send ─────────► queue ──► one connection per remote shard ──► PeerListener ──► Links::serve ──► LinkHandler
//! core  ──► Links::send_request ─► queue ──► one connection per remote shard ──► PeerListener ──► Links::serve ──► LinkHandler
//!       ◄── LinkHandler::on_response ◄────── the same connection ◄─────────────────── Responder::respond ◄─────────────┘
//! ```
//!
//! Each shard has its [`Links`] for Raft messages, and each core has separate ones for RPC, so that neither
//! waits for the other. Each core has a [`Roster`] with this node's identity and the members. One core runs
//! the [`PeerListener`].
//!
//! With [`PeerSecurity`], links use mutual TLS. Without it nothing is encrypted and only the handshake is
//! authenticated, so the nodes belong on a private network.
#![forbid(unsafe_code)]

mod audit;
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
mod security;
#[cfg(test)]
mod tests;

pub use frame::Heartbeat;
pub use handshake::{inquire, inquire_as, introduce, verify_membership};
pub use inbound::Responder;
pub use links::{LinkHandler, Links};
pub use listener::{Handoff, PeerListener};
pub use roster::{Identity, Member, Roster};
pub use secret::Secret;
pub use security::{PeerSecrets, PeerSecurity};
