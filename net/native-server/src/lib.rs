//! The server for Flumen's native protocol: handshake, framing, request handlers and pushed subscriptions. It
//! translates frames into engine calls and results into frames. It holds no record logic, and leaves socket
//! handling to `flumen-connection`.
#![forbid(unsafe_code)]

mod acceptor;
mod authorization;
mod connection;
mod context;
mod fan_out;
mod fetch;
mod forward;
mod framing;
mod handlers;
mod health;
mod login;
mod produce;
mod protocol;
mod push;
mod queue;
mod read_lag;
mod routes;
mod server;
mod status;
mod throttle;

pub use acceptor::{Acceptor, Handoff, Handshake};
pub use server::{Server, ServerStatus};
