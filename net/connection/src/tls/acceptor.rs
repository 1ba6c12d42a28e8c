//! The TLS side of a client listener: handshakes within limits on number and time, and the log of their
//! failures.

use super::handshake::{Failure, Handshake};
use super::limit::{HandshakeLimit, Turn};
use super::session::TlsSession;
use crate::link::Link;
use crate::log_limit::LogLimit;
use bytes::BytesMut;
use flumen_io::local::{Either, Semaphore, select2, timeout};
use flumen_io::{IoBackend, Stream};
use flumen_model::{Code, Error};
use flumen_tls::NodeTls;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The most handshake steps in the compute thread's queue. Logins and the handshakes of other nodes share
/// that queue, and must not wait behind a connection storm.
const STEPS_MAX: usize = 4;
/// While other clients wait for their turn, a handshake gets only one in this many parts of its timeout.
const CONTENDED_TIMEOUT_DIVISOR: u32 = 4;

/// Runs the TLS handshakes of one listener.
pub struct TlsAcceptor<B> {
    backend: B,
    tls: Arc<NodeTls>,
    timeout: Duration,
    pub(super) limit: HandshakeLimit,
    steps: Semaphore,
    log: LogLimit,
}

impl<B: IoBackend> TlsAcceptor<B> {
    /// `timeout` applies to the wait for a turn, and again to the handshake. With one deadline for both, an
    /// overloaded node would spend its time on handshakes that are about to expire.
    pub fn new(backend: B, tls: Arc<NodeTls>, timeout: Duration) -> TlsAcceptor<B> {
        let limit = HandshakeLimit::new();
        let steps = Semaphore::new(STEPS_MAX);
        TlsAcceptor { backend, tls, timeout, limit, steps, log: LogLimit::default() }
    }

    /// Runs the handshake that starts with `first_bytes`, with the node's current certificate. A failure is
    /// logged and reported to `on_failure`, and then the socket is closed.
    pub async fn accept(
        &self,
        socket: B::Stream,
        first_bytes: BytesMut,
        on_failure: impl FnOnce(SocketAddr, &Error),
    ) -> Option<Link<B>> {
        let failure = match self.handshake_in_turn(&socket, first_bytes).await {
            Ok(session) => return Some(Link::encrypted(&self.backend, socket, session)),
            Err(failure) => failure,
        };
        let peer = socket.peer_addr();
        let error = &failure.error;
        on_failure(peer, error);
        if let Some(suppressed) = self.log.admit(self.backend.now(), peer.ip(), &error.message) {
            let suppressed = (suppressed > 0).then_some(suppressed);
            tracing::warn!(%peer, %error, suppressed, "failed to complete a TLS handshake with a client");
        }
        failure.send_alert(&self.backend, &socket).await;
        None
    }

    async fn handshake_in_turn(
        &self,
        socket: &B::Stream,
        first_bytes: BytesMut,
    ) -> Result<Box<TlsSession>, Failure> {
        let turn = timeout(&self.backend, self.timeout, self.limit.acquire(socket.peer_addr().ip())).await;
        let turn = turn.map_err(|_| {
            Error::new(
                Code::Busy,
                "too many clients are connecting at once; make clients reuse their connections",
            )
        })?;
        // Boxed to keep the tasks of waiting connections small.
        match select2(Box::pin(self.handshake(socket, first_bytes)), self.expire(&turn)).await {
            Either::Left(result) => result,
            Either::Right(()) => {
                let message =
                    "the handshake timed out; check the client's network, or raise limits.handshake_ms_max";
                Err(Error::new(Code::Timeout, message).into())
            }
        }
    }

    async fn handshake(&self, socket: &B::Stream, first_bytes: BytesMut) -> Result<Box<TlsSession>, Failure> {
        let handshake = Handshake { backend: &self.backend, socket, steps: Some(&self.steps) };
        let mut session =
            handshake.accept(self.tls.server_config(), first_bytes).await.map_err(|mut failure| {
                if failure.error.code == Code::Closed {
                    failure.error.message += "; the client has exited or has rejected this node's \
                        certificate; if this repeats, check that it trusts the CA and uses a name in the \
                        certificate";
                }
                failure
            })?;
        if let Some(chain) = session.engine.state().peer_certificates().map(<[_]>::to_vec) {
            let tls = self.tls.clone();
            session.certificate = handshake.compute(move || tls.client_certificate(&chain)).await;
        }
        Ok(session)
    }

    /// Completes when a handshake has used up its time. It is cut short for waiting clients only while the
    /// compute thread keeps up, since otherwise the delay is not its client's fault.
    async fn expire(&self, turn: &Turn<'_>) {
        for _ in 0..CONTENDED_TIMEOUT_DIVISOR {
            self.backend.sleep(self.timeout / CONTENDED_TIMEOUT_DIVISOR).await;
            if turn.is_contended() && !self.steps.has_waiters() {
                return;
            }
        }
    }
}
