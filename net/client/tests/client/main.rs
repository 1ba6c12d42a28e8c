//! Tests of the client against an in-memory fake node: the core over byte pipes, and the async and blocking
//! APIs over loopback.
#![forbid(unsafe_code)]
// All of it is tests: an unwrap is an assertion.
#![allow(clippy::unwrap_used)]

mod assignment;
mod discovery;
mod golden;
mod loopback;
mod node;
mod producer;
mod purity;
mod secure_server;
mod server;
mod subscriber;
mod worker;
mod world;
