//! The connection layer shared by the Kafka and native servers: accepting, the connection limit, the read loop, ordered
//! responses, timeouts, and migration between cores. A server supplies framing and dispatch by implementing [`Protocol`].
//!
//! The life of a connection:
//!
//! 1. [`accept()`] takes it from a listener on the first core, together with a [`Permit`].
//! 2. The server sends it to the core that should serve it, as a [`Handoff`].
//! 3. [`serve`] on that core wraps the socket in a [`Transport`] and spawns a reader task and a writer task.
//! 4. The reader dispatches requests in order. Each reserves a slot in the [`ResponseQueue`], so that the writer sends
//!    responses in request order even if they complete out of order.
//! 5. The connection closes, is timed out by [`run_sweeper`], or migrates to another core in a new [`Handoff`].
//!
//! [`Transport`] owns the socket of an established connection, and [`Handoff`] is all that crosses cores. State that is
//! independent of the protocol, such as a TLS session or an authenticated principal, belongs in these two types.

#![forbid(unsafe_code)]

mod accept;
mod audit;
mod close;
mod protocol;
mod reader;
mod responses;
mod server;
mod transport;
mod writer;

pub use accept::{ConnectionLimit, Permit, accept};
pub use audit::{TopicChange, log_topic_change};
pub use close::{close, reject};
pub use protocol::{AfterError, Frame, Framing, Protocol};
pub use reader::{RECEIVE_BYTES, RECEIVE_BYTES_MIN, ReadPlan};
pub use responses::{ResponseQueue, SendBuffer};
pub use server::{Connections, Handoff, SWEEP_INTERVAL, Server, run_sweeper, serve};
pub use transport::Transport;
