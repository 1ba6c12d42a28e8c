//! The server for Flumen's native protocol: handshake, framing, request handlers and pushed subscriptions. It
//! translates frames into engine calls and results into frames. It holds no record logic, and leaves socket
//! handling to `flumen-connection`.
#![forbid(unsafe_code)]

mod acceptor;
mod backup;
mod connection;
mod forward;
mod groups;
mod handlers;
mod health;
mod linger;
mod outgoing;
mod push;
mod queue;
mod reader;
mod routes;
mod server;

pub use acceptor::{Acceptor, Handoff};
pub use server::{Server, ServerStatus};
