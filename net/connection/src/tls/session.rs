//! The state of one TLS connection: rustls's, and the received bytes that rustls has not taken yet. No I/O.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use flumen_io::Read;
use flumen_model::{Code, Error, Result};
use flumen_tls::{Side, explain, rustls};
use std::io::{BufRead, IoSlice, Write};

const RECORD_HEADER_BYTES: usize = 5;
/// The content types of a record: ChangeCipherSpec, alert, handshake and application data.
const RECORD_TYPES: std::ops::RangeInclusive<u8> = 20..=23;
/// The largest encrypted payload of a record.
const RECORD_BYTES_MAX: usize = (16 + 2) * 1024;
/// The most plaintext that is encrypted at a time: about 20 µs of work.
const ENCRYPT_BYTES_MAX: usize = 64 * 1024;
/// The most slices that are encrypted at a time.
const ENCRYPT_SLICES_MAX: usize = 64;
/// Enough for the headers and tags of the records of one [`TlsSession::encrypt`].
const OVERHEAD_BYTES: usize = 160;

/// One end of a TLS connection. It moves between cores and the compute thread.
pub(crate) struct TlsSession {
    pub(super) connection: rustls::Connection,
    /// Received bytes that rustls has not taken yet.
    pub(super) ciphertext: BytesMut,
    /// The subject of the client's certificate.
    pub(super) subject: Option<String>,
    /// The error that ended the session. Reads report it after the plaintext that preceded it.
    failure: Option<Error>,
}

impl TlsSession {
    pub(super) fn new(connection: impl Into<rustls::Connection>, ciphertext: BytesMut) -> Box<TlsSession> {
        let mut connection = connection.into();
        // `encrypt` bounds the output instead.
        connection.set_buffer_limit(None);
        Box::new(TlsSession { connection, ciphertext, subject: None, failure: None })
    }

    /// The size of the first record in the ciphertext, once all of it has arrived. An invalid header counts as a
    /// record, so that rustls rejects it without a wait for more.
    pub(super) fn next_record_bytes(&self) -> Option<usize> {
        let &[kind, _, _, high, low] = self.ciphertext.first_chunk::<RECORD_HEADER_BYTES>()?;
        let payload = usize::from(u16::from_be_bytes([high, low]));
        if !RECORD_TYPES.contains(&kind) || payload > RECORD_BYTES_MAX {
            return Some(RECORD_HEADER_BYTES);
        }
        Some(RECORD_HEADER_BYTES + payload).filter(|bytes| *bytes <= self.ciphertext.len())
    }

    /// Processes the complete records of the handshake, which may take milliseconds.
    pub(super) fn advance_handshake(&mut self) -> Result<()> {
        while let Some(mut bytes) = self.next_record_bytes().filter(|_| self.connection.is_handshaking()) {
            while bytes > 0 {
                match self.feed(bytes)? {
                    0 => return Err(Error::new(Code::Tls, "the other end cancelled the TLS handshake")),
                    fed => bytes -= fed,
                }
            }
        }
        Ok(())
    }

    /// Passes up to `bytes` bytes of ciphertext to rustls, and returns how many it took: none after a close_notify.
    fn feed(&mut self, bytes: usize) -> Result<usize> {
        let fed = self.connection.read_tls(&mut &self.ciphertext[..bytes]);
        let fed =
            fed.map_err(|error| Error::new(Code::Tls, format!("received an invalid TLS message: {error}")))?;
        self.ciphertext.advance(fed);
        let side = match self.connection {
            rustls::Connection::Client(_) => Side::Client,
            rustls::Connection::Server(_) => Side::Server,
        };
        self.connection.process_new_packets().map_err(|error| explain(&error, side))?;
        Ok(fed)
    }

    /// Appends plaintext to `buf`, up to its capacity. `None` if more ciphertext is needed; all of the present
    /// ciphertext has been consumed then.
    pub(super) fn decrypt(&mut self, buf: &mut BytesMut) -> Option<Result<Read>> {
        let before = buf.len();
        let mut end = None;
        while buf.len() < buf.capacity() && end.is_none() {
            let mut reader = self.connection.reader();
            match reader.fill_buf() {
                Ok([]) => end = Some(Ok(Read::End)),
                Ok(plaintext) => {
                    let bytes = plaintext.len().min(buf.capacity() - buf.len());
                    buf.put_slice(&plaintext[..bytes]);
                    reader.consume(bytes);
                }
                Err(_) if self.failure.is_some() => end = self.failure.clone().map(Err),
                Err(_) if self.ciphertext.is_empty() => break,
                Err(_) => self.failure = self.feed(self.ciphertext.len()).err(),
            }
        }
        if buf.len() > before { Some(Ok(Read::Bytes(buf.len() - before))) } else { end }
    }

    /// Encrypts a bounded prefix of `slices`, and removes it from them. Small slices share a record.
    pub(super) fn encrypt(&mut self, slices: &mut &mut [Bytes]) -> std::io::Result<Bytes> {
        let mut gathered = [IoSlice::new(&[]); ENCRYPT_SLICES_MAX];
        let (mut count, mut bytes) = (0, 0);
        for slice in slices.iter().take(ENCRYPT_SLICES_MAX) {
            let part = &slice[..slice.len().min(ENCRYPT_BYTES_MAX - bytes)];
            gathered[count] = IoSlice::new(part);
            (count, bytes) = (count + 1, bytes + part.len());
            if bytes == ENCRYPT_BYTES_MAX {
                break;
            }
        }
        let written = self.connection.writer().write_vectored(&gathered[..count])?;
        let mut rest = written;
        while let Some(first) = slices.first_mut() {
            if first.len() > rest {
                first.advance(rest);
                break;
            }
            rest -= first.len();
            *slices = &mut std::mem::take(slices)[1..];
        }
        Ok(self.take_output(written + OVERHEAD_BYTES))
    }

    /// Takes the records that are ready to be sent, including replies to received ones.
    pub(super) fn take_output(&mut self, expected_bytes: usize) -> Bytes {
        let mut output = Vec::with_capacity(expected_bytes);
        while self.connection.wants_write() {
            self.connection.write_tls(&mut output).expect("writing to a vector succeeds");
        }
        output.into()
    }
}
