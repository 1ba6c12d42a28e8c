//! The blocking API, for the lowest latency: plain sockets on the caller's thread. It has no runtime and no
//! background thread, so a call writes to the socket directly.

mod admin;
mod client;
mod driver;
mod producer;
mod raw;
pub(crate) mod socket;
mod subscriber;
mod transactional;
mod worker;

pub use admin::Admin;
pub use client::Client;
pub(crate) use producer::wall_clock;
pub use producer::{Producer, Ticket};
pub use raw::RawConnection;
pub use subscriber::Subscriber;

pub use transactional::TransactionalProducer;
pub use worker::{Job, Worker};
