//! TLS on the backend's streams, with rustls. Handshakes run on the compute thread, and records are
//! encrypted and decrypted on the connection's core.

mod acceptor;
mod buffered;
mod engine;
mod handshake;
mod limit;
mod session;
mod stream;
#[cfg(test)]
mod tests;
mod unbuffered;

pub use acceptor::TlsAcceptor;
pub use handshake::{UNEXPECTED_TLS, accept_tls, connect_tls, connect_tls_to, read_first_bytes, starts_tls};
pub(crate) use session::TlsSession;
pub(crate) use stream::TlsStream;
