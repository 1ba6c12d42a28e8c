//! The layer between the frames of a secured connection and its socket. It holds requests back until the
//! first login is complete, and encrypts and decrypts if the connection uses TLS.

use crate::core::login::Login;
use crate::core::outgoing::Outgoing;
use crate::core::receive::ReceiveBuffer;
use crate::security::tls::TlsStream;
use bytes::Buf;
use flumen_model::Error;
use std::fmt;
use std::io::IoSlice;

/// The maximum number of slices that are encrypted together.
const SLICES_MAX: usize = 16;

pub(super) struct Channel {
    /// The bytes for the socket.
    wire: Outgoing,
    tls: Option<TlsStream>,
    pub(super) login: Option<Login>,
    /// A TLS failure. It is reported after the frames that preceded it.
    pub(super) failure: Option<Error>,
}

impl Channel {
    pub(super) fn new(tls: Option<TlsStream>, login: Option<Login>) -> Channel {
        Channel { wire: Outgoing::default(), tls, login, failure: None }
    }

    pub(super) fn is_holding(&self) -> bool {
        self.login.as_ref().is_some_and(|login| !login.has_succeeded())
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        self.wire.remaining()
    }

    /// Sends whole frames, even during a login.
    pub(super) fn send(&mut self, frames: &[IoSlice<'_>]) {
        match &mut self.tls {
            Some(tls) => drop(tls.write(frames)),
            None => frames.iter().for_each(|frame| self.wire.pack().extend_from_slice(frame)),
        }
    }

    /// Sends the queued requests, unless a login holds them back.
    pub(super) fn release(&mut self, requests: &mut Outgoing) {
        while requests.has_remaining() && !self.is_holding() {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let count = requests.chunks_vectored(&mut slices);
            let bytes = slices.iter().map(|slice| slice.len()).sum();
            self.send(&slices[..count]);
            requests.advance(bytes);
        }
    }

    /// The bytes to write to the socket.
    pub(super) fn wire(&mut self) -> &mut Outgoing {
        if let Some(tls) = &mut self.tls {
            tls.take_records(self.wire.pack());
        }
        &mut self.wire
    }

    pub(super) fn read_buffer<'a>(&'a mut self, receive: &'a mut ReceiveBuffer) -> &'a mut [u8] {
        match &mut self.tls {
            Some(tls) => tls.read_buffer(),
            None => receive.spare(),
        }
    }

    pub(super) fn received(&mut self, bytes: usize, receive: &mut ReceiveBuffer) {
        let Some(tls) = &mut self.tls else { return receive.filled(bytes) };
        if self.failure.is_none() {
            self.failure = tls.decrypt(bytes, |plaintext| receive.append(plaintext)).err();
        }
    }
}

// Without TLS, the unsent bytes can contain a password or a token.
impl fmt::Debug for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Channel").field("tls", &self.tls).field("login", &self.login).finish_non_exhaustive()
    }
}
