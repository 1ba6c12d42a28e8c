//! The non-blocking API, for a caller with its own event loop. The C library wraps it.
//!
//! A handle has no thread, and works only during its calls. A call waits no longer than its `wait`, so with
//! [`Duration::ZERO`](std::time::Duration::ZERO) it never blocks, not even to resolve a name. [`Worker::acquire`]
//! has the only exception. Records are borrowed in both directions. Without TLS and compression, a warm handle
//! allocates nothing per record.
//!
//! An event loop takes results until there is none. It then waits until the handle's
//! [descriptor](std::os::fd::AsFd) is readable (level-triggered) or its `timeout` has passed.
//!
//! ```no_run
//! use flumen_client::nonblocking::{Client, RecordRef};
//! use std::time::Duration;
//!
//! let client = Client::new("127.0.0.1:9644".parse()?, Default::default());
//! let mut producer = client.producer(Default::default())?;
//! producer.send(&RecordRef::new("ticks", b"42.17"), 1)?;
//! let (tag, result) = producer.poll(Duration::from_secs(1)).ok_or("no ack yet")?;
//! println!("record {tag} is at {:?}", result?.offset);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod client;
mod connecting;
mod dns;
mod producer;
pub(crate) mod reactor;
mod resolver;
mod socket;
mod subscriber;
mod waker;
mod worker;

pub use crate::core::producer::RecordRef;
pub use client::Client;
pub use producer::{Delivery, Producer, SendError};
pub use resolver::Resolver;
pub use subscriber::Subscriber;
pub use waker::Waker;
pub use worker::{Outcome, Worker};
