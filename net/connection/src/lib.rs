//! The connection layer shared by the Kafka and native servers: accepting, the connection limit, the read
//! loop, ordered responses, timeouts, and migration between cores. A server supplies framing and dispatch by
//! implementing [`Protocol`].
//!
//! The life of a connection:
//!
//! 1. [`accept()`] takes it from a listener on the first core, together with a [`Permit`].
//!    On a secured node its first byte tells TLS from plaintext, and a [`TlsAcceptor`] runs the handshake.
//!    Either way it becomes a [`Link`].
//! 2. The server sends it to the core that should serve it, as a [`Handoff`].
//! 3. [`serve`] on that core wraps the socket in a [`Transport`] and spawns a reader task and a writer task.
//! 4. The reader dispatches requests in order. Each reserves a slot in the [`ResponseQueue`], so that the
//!    writer sends responses in request order even if they complete out of order.
//! 5. The connection closes, is timed out by [`run_sweeper`], or migrates to another core in a new
//!    [`Handoff`].
//!
//! [`Transport`] owns the link of an established connection, and [`Handoff`] is all that crosses cores,
//! including the TLS session. Connections between nodes use [`Link`] too.

#![forbid(unsafe_code)]

mod accept;
mod addresses;
mod audit;
mod close;
mod link;
mod log_limit;
mod protocol;
mod reader;
mod receive_buffer;
mod responses;
mod server;
mod tls;
mod transport;
mod writer;

pub use accept::{ConnectionLimit, Permit, accept};
pub use addresses::ClientAddresses;
pub use audit::{TopicChange, log_topic_change};
pub use close::{close, reject};
pub use link::{Link, LinkParts};
pub use log_limit::LogLimit;
pub use protocol::{AfterError, Frame, Framing, Protocol};
pub use receive_buffer::{RECEIVE_BYTES, RECEIVE_BYTES_MIN, ReadPlan, split_frame};
pub use responses::{ResponseQueue, SendBuffer};
pub use server::{Connections, Handoff, SWEEP_INTERVAL, Server, run_sweeper, serve};
pub use tls::{
    TlsAcceptor, UNEXPECTED_TLS, accept_tls, connect_tls, connect_tls_to, read_first_bytes, starts_tls,
};
pub use transport::Transport;
