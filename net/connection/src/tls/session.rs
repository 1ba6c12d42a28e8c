//! The state of one TLS connection: rustls's, and the received bytes that rustls has not taken yet. No I/O.

use super::engine::{TlsEngine, record_bytes};
use bytes::{Buf, BytesMut};
use flumen_io::Read;
use flumen_model::{Code, Error, Result};
use flumen_tls::ClientCertificate;
use std::sync::Arc;

/// One end of a TLS connection. It moves between cores and the compute thread.
pub(crate) struct TlsSession {
    pub(super) engine: Box<dyn TlsEngine>,
    /// Received bytes that rustls has not taken yet.
    pub(super) ciphertext: BytesMut,
    /// The client's certificate.
    pub(super) certificate: Option<Arc<ClientCertificate>>,
    /// The error that ended the session. Reads report it after the plaintext that preceded it.
    failure: Option<Error>,
}

impl TlsSession {
    pub(super) fn new(engine: impl TlsEngine, ciphertext: BytesMut) -> Box<TlsSession> {
        Box::new(TlsSession { engine: Box::new(engine), ciphertext, certificate: None, failure: None })
    }

    /// The size of the first record in the ciphertext, once all of it has arrived.
    pub(super) fn next_record_bytes(&self) -> Option<usize> {
        Some(record_bytes(&self.ciphertext)).filter(|bytes| *bytes <= self.ciphertext.len())
    }

    /// Processes the complete records of the handshake, which may take milliseconds.
    pub(super) fn advance_handshake(&mut self) -> Result<()> {
        while let Some(mut bytes) = self.next_record_bytes().filter(|_| self.engine.state().is_handshaking())
        {
            while bytes > 0 {
                match self.feed(bytes, &mut BytesMut::new())? {
                    0 => return Err(Error::new(Code::Tls, "the other end cancelled the TLS handshake")),
                    fed => bytes -= fed,
                }
            }
        }
        Ok(())
    }

    /// Passes up to `bytes` bytes of ciphertext to rustls, and returns how many it took: none after a
    /// close_notify.
    fn feed(&mut self, bytes: usize, buf: &mut BytesMut) -> Result<usize> {
        self.engine.feed(&mut self.ciphertext[..bytes], buf).inspect(|fed| self.ciphertext.advance(*fed))
    }

    /// Appends plaintext to `buf`, up to its capacity. `None` if more ciphertext is needed; all of the
    /// present ciphertext has been consumed then.
    pub(super) fn decrypt(&mut self, buf: &mut BytesMut) -> Option<Result<Read>> {
        let before = buf.len();
        let mut end = None;
        while buf.len() < buf.capacity() && end.is_none() {
            match self.engine.read(buf) {
                Some(0) => end = Some(Ok(Read::End)),
                Some(_) => {}
                None if self.failure.is_some() => end = self.failure.clone().map(Err),
                None if self.ciphertext.is_empty() => break,
                None => self.failure = self.feed(self.ciphertext.len(), buf).err(),
            }
        }
        if buf.len() > before { Some(Ok(Read::Bytes(buf.len() - before))) } else { end }
    }
}
