//! Both sides of the TLS handshake. The core only moves bytes, and all cryptography runs on the compute
//! thread. The callers apply the timeout.

use super::buffered::buffered;
use super::session::TlsSession;
use super::unbuffered::Unbuffered;
use crate::close::send_and_linger;
use crate::link::Link;
use bytes::{Bytes, BytesMut};
use flumen_io::local::Semaphore;
use flumen_io::{IoBackend, Read, Stream};
use flumen_model::{Code, Error, Result};
use flumen_tls::rustls::pki_types::ServerName;
use flumen_tls::rustls::server::UnbufferedServerConnection;
use flumen_tls::rustls::{ClientConfig, ClientConnection, ServerConfig, ServerConnection};
use flumen_tls::{Side, explain};
use std::sync::Arc;
use std::time::Duration;

/// The size of the first read. Most ClientHellos fit.
const FIRST_READ_BYTES: usize = 1024;
const READ_BYTES: usize = 4096;
/// The most that the other end may send during a handshake. A chain of four RSA-4096 certificates takes 8
/// KiB.
const RECEIVED_BYTES_MAX: usize = 32 * 1024;
/// How long the alert of a failed handshake waits for space in the socket's buffer.
const ALERT_TIMEOUT: Duration = Duration::from_secs(1);

/// The cause and remedy when a client starts TLS on a listener without it.
pub const UNEXPECTED_TLS: &str = "the client started a TLS handshake on a plaintext port; turn TLS off \
    in the client, or use a listener with TLS, for which you start the node with --security";

/// Whether a connection's first bytes start a TLS handshake. A Kafka request starts with at most 0x06, and
/// Flumen's own protocols with `F`.
pub fn starts_tls(first_bytes: &[u8]) -> bool {
    matches!(first_bytes, [0x16] | [0x16, 0x03, ..])
}

/// Waits for the first bytes of a connection. `None` if it ends without any, like a load balancer's health
/// check.
pub async fn read_first_bytes(socket: &impl Stream) -> Option<BytesMut> {
    let (read, received) = socket.read(BytesMut::with_capacity(FIRST_READ_BYTES)).await;
    matches!(read, Ok(Read::Bytes(_))).then_some(received)
}

/// Runs the server's side of another node's handshake, which starts with `first_bytes`.
///
/// # Errors
/// [`Code::AuthenticationFailed`] if this end, as the server, rejects the client's certificate,
/// [`Code::Tls`] for any other rejection by either end, and [`Code::Closed`] if the connection ends.
pub async fn accept_tls<B: IoBackend>(
    backend: &B,
    socket: B::Stream,
    config: Arc<ServerConfig>,
    first_bytes: BytesMut,
) -> Result<Link<B>> {
    let handshake = Handshake { backend, socket: &socket, steps: None };
    let connection = ServerConnection::new(config).map_err(|error| explain(&error, Side::Server))?;
    match handshake.run(TlsSession::new(buffered(connection), first_bytes)).await {
        Ok(session) => Ok(Link::encrypted(backend, socket, session)),
        Err(failure) => Err(failure.send_alert(backend, &socket).await),
    }
}

/// Runs the client's side of a handshake, with the socket's IP address as the server name.
///
/// # Errors
/// See [`accept_tls`]. In TLS 1.3, a client learns from its first read that its own certificate was rejected.
pub async fn connect_tls<B: IoBackend>(
    backend: &B,
    socket: B::Stream,
    config: Arc<ClientConfig>,
) -> Result<Link<B>> {
    let name = ServerName::from(socket.peer_addr().ip());
    connect_tls_to(backend, socket, config, name).await
}

/// As [`connect_tls`], with the name that the server's certificate must have.
///
/// # Errors
/// See [`connect_tls`].
pub async fn connect_tls_to<B: IoBackend>(
    backend: &B,
    socket: B::Stream,
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
) -> Result<Link<B>> {
    let connection = backend.compute(move || ClientConnection::new(config, name)).await;
    let session = TlsSession::new(
        buffered(connection.map_err(|error| explain(&error, Side::Client))?),
        BytesMut::new(),
    );
    let handshake = Handshake { backend, socket: &socket, steps: None };
    match handshake.run(session).await {
        Ok(session) => Ok(Link::encrypted(backend, socket, session)),
        Err(failure) => Err(failure.send_alert(backend, &socket).await),
    }
}

/// A failed handshake.
pub(super) struct Failure {
    pub(super) error: Error,
    /// The records that tell the other end why; possibly none.
    alert: Bytes,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure { error, alert: Bytes::new() }
    }
}

impl Failure {
    /// Gives the other end time to read the alert, and returns the error.
    pub(super) async fn send_alert<B: IoBackend>(self, backend: &B, socket: &B::Stream) -> Error {
        if !self.alert.is_empty() {
            send_and_linger(backend, socket, self.alert, ALERT_TIMEOUT, async || ()).await;
        }
        self.error
    }
}

/// One handshake in progress.
pub(super) struct Handshake<'a, B, S> {
    pub(super) backend: &'a B,
    pub(super) socket: &'a S,
    /// A limit on the steps that wait for the compute thread, shared with other handshakes.
    pub(super) steps: Option<&'a Semaphore>,
}

type Outcome = std::result::Result<Box<TlsSession>, Failure>;

impl<B: IoBackend, S: Stream> Handshake<'_, B, S> {
    pub(super) async fn accept(&self, config: Arc<ServerConfig>, first_bytes: BytesMut) -> Outcome {
        let connection =
            UnbufferedServerConnection::new(config).map_err(|error| explain(&error, Side::Server))?;
        self.run(TlsSession::new(Unbuffered::new(connection), first_bytes)).await
    }

    async fn run(&self, mut session: Box<TlsSession>) -> Outcome {
        let mut received = session.ciphertext.len();
        loop {
            let output = session.engine.take_output();
            if !output.is_empty() && self.socket.write(vec![output]).await.0.is_err() {
                return Err(closed().into());
            }
            if !session.engine.state().is_handshaking() {
                return Ok(session);
            }
            while session.next_record_bytes().is_none() {
                received += self.read(&mut session, received).await?;
            }
            let result;
            (result, session) = self.compute(move || (session.advance_handshake(), session)).await;
            if let Err(error) = result {
                return Err(Failure { error, alert: session.engine.take_output() });
            }
        }
    }

    async fn read(&self, session: &mut TlsSession, received: usize) -> Result<usize> {
        if received > RECEIVED_BYTES_MAX {
            let message = format!(
                "the TLS handshake exceeds {} KiB; send a shorter certificate chain",
                RECEIVED_BYTES_MAX / 1024
            );
            return Err(Error::new(Code::Tls, message));
        }
        session.ciphertext.reserve(READ_BYTES);
        let (read, ciphertext) = self.socket.read(std::mem::take(&mut session.ciphertext)).await;
        session.ciphertext = ciphertext;
        match read {
            Ok(Read::Bytes(bytes)) => Ok(bytes),
            _ => Err(closed()),
        }
    }

    pub(super) async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let _permit = match self.steps {
            Some(steps) => Some(steps.acquire().await),
            None => None,
        };
        self.backend.compute(work).await
    }
}

fn closed() -> Error {
    Error::new(Code::Closed, "the other end closed the connection during the TLS handshake")
}
