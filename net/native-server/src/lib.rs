//! The server for Flumen's native protocol: handshake, framing, request handlers and pushed subscriptions. It
//! translates frames into engine calls and results into frames. It holds no record logic, and leaves socket
//! handling to `flumen-connection`.
#![forbid(unsafe_code)]

mod acceptor;
mod authorization;
mod backup;
mod compaction;
mod connection;
mod fan_out;
mod forward;
mod framing;
mod groups;
mod handlers;
mod health;
mod login;
mod operations;
mod partition_health;
mod produce;
mod protocol;
mod push;
mod queue;
mod routes;
mod security_admin;
mod server;
mod status;
mod throttle;
mod topics;
mod transactions;

pub use acceptor::{Acceptor, Handoff, Handshake};
pub use server::{Server, ServerStatus};
