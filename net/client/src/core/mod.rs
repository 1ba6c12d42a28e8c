//! The client without a machine: bytes, values and moments in, bytes and events out. Both faces and the simulator
//! run the same code. Never a clock, a socket, a thread or a runtime: a test reads these files to keep it so.

pub mod admin;
mod backoff;
mod bootstrap;
pub(crate) mod calls;
pub mod connection;
mod link;
pub mod moment;
pub mod outgoing;
pub mod producer;
mod receive;
mod routes;
mod schedule;
pub mod session;
mod stall;
pub mod subscriber;
pub mod worker;

pub use calls::CallId;
