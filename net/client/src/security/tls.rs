//! The TLS layer of one connection, without I/O. Everything that is read from the socket is decrypted at
//! once, so no plaintext waits here while the I/O layer waits for a silent socket.

use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::limits::HELLO_BYTES_MAX;
use flumen_model::{Code, Error, Kind, Result};
use flumen_tls::rustls::pki_types::ServerName;
use flumen_tls::rustls::{self, ClientConfig, ClientConnection};
use flumen_tls::{Side, explain};
use flumen_wire::{FRAME_HEADER_BYTES, FrameKind, HelloRequest, Next, decode_reply, frame};
use std::fmt;
use std::io::{BufRead, IoSlice, Write};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

const READ_BYTES: usize = 64 * 1024;

pub(crate) struct TlsStream {
    connection: ClientConnection,
    ciphertext: Box<[u8]>,
    /// The node's address, for messages.
    address: String,
    has_received: bool,
}

// Exported types that contain a stream were unwind safe before they did. After a panic, TLS at worst fails.
impl UnwindSafe for TlsStream {}
impl RefUnwindSafe for TlsStream {}

impl TlsStream {
    pub(super) fn connect(
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
        address: &str,
    ) -> Result<TlsStream> {
        let mut connection = ClientConnection::new(config, name).map_err(|error| failed(address, &error))?;
        // The owner limits the unsent bytes.
        connection.set_buffer_limit(None);
        let ciphertext = vec![0; READ_BYTES].into();
        Ok(TlsStream { connection, ciphertext, address: address.to_owned(), has_received: false })
    }

    /// Queues plaintext. It is sent only after the node's certificate is verified.
    pub(crate) fn write(&mut self, plaintext: &[IoSlice<'_>]) -> usize {
        self.connection.writer().write_vectored(plaintext).expect("the buffer has no limit")
    }

    /// Appends the records that are ready to `out`.
    pub(crate) fn take_records(&mut self, out: &mut BytesMut) {
        while self.connection.wants_write() {
            self.connection.write_tls(&mut out.writer()).expect("a write to memory cannot fail");
        }
    }

    /// The buffer for the next read from the socket.
    pub(crate) fn read_buffer(&mut self) -> &mut [u8] {
        &mut self.ciphertext
    }

    /// Decrypts the first `bytes` bytes of the read buffer. An error is fatal to the connection.
    pub(crate) fn decrypt(&mut self, bytes: usize, mut deliver: impl FnMut(&[u8])) -> Result<()> {
        let mut rest = &self.ciphertext[..bytes];
        if !std::mem::replace(&mut self.has_received, true)
            && let Some(error) = plaintext_refusal(&self.address, rest)
        {
            return Err(error);
        }
        while !rest.is_empty() {
            match self.connection.read_tls(&mut rest) {
                // The node has closed the stream, and the socket's end follows.
                Ok(0) => break,
                Ok(_) => {}
                Err(error) => return Err(failed(&self.address, &rustls::Error::General(error.to_string()))),
            }
            let processed = self.connection.process_new_packets();
            let mut reader = self.connection.reader();
            while let Ok(plaintext @ [_, ..]) = reader.fill_buf() {
                let length = plaintext.len();
                deliver(plaintext);
                reader.consume(length);
            }
            processed.map_err(|error| failed(&self.address, &error))?;
        }
        Ok(())
    }
}

impl fmt::Debug for TlsStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsStream").field("address", &self.address).finish_non_exhaustive()
    }
}

#[cold]
fn failed(address: &str, error: &rustls::Error) -> Error {
    Error::new(Code::Tls, format!("failed to use TLS with {address}: {}", explain(error, Side::Client)))
}

/// Interprets a native error frame in place of the node's handshake. Its text is unauthenticated and not
/// shown.
fn plaintext_refusal(address: &str, received: &[u8]) -> Option<Error> {
    let Ok(Next::Frame { header, frame_bytes }) = frame::next(received, HELLO_BYTES_MAX) else { return None };
    if header.kind() != FrameKind::Hello.reply_number() {
        return None;
    }
    let body = Bytes::copy_from_slice(&received[FRAME_HEADER_BYTES..frame_bytes]);
    Some(match decode_reply::<HelloRequest>(&body) {
        // A node at its connection limit does no handshake.
        Err(error) if error.kind() != Kind::Invalid => {
            let message =
                format!("{address} refused the connection with {:?}; see the node's log", error.code);
            Error::new(Code::Closed, message)
        }
        _ => {
            let message = format!(
                "failed to use TLS with {address}: the node does not use TLS; start it with --security, or \
                 connect without credentials"
            );
            Error::new(Code::Tls, message)
        }
    })
}
