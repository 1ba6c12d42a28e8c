//! The async API on tokio: futures over the same core. Calls write to the socket directly, for the lowest
//! latency. One task per connection reads, and one task runs the timers. It works on a current-thread
//! runtime.

mod admin;
mod client;
mod connection;
mod delivery;
mod producer;
mod shared;
mod subscriber;
mod transactional;
mod worker;

pub use admin::Admin;
pub use client::Client;
pub use delivery::Delivery;
pub use producer::Producer;
pub use subscriber::Subscriber;
pub use worker::{Job, Worker};

pub use transactional::TransactionalProducer;
