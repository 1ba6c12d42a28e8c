//! The byte stream to a broker: TCP, with or without TLS. It blocks if its socket does.

use crate::error::failed;
use flumen_client::Security;
use flumen_model::error::{Code, Error, Result};
use flumen_tls::rustls::{self, ClientConnection};
use flumen_tls::{Side, explain};
use std::io::{self, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Without this buffer, rustls would make a system call for each 4 KiB.
const CIPHERTEXT_BYTES: usize = 64 << 10;

/// Unlike rustls's own stream, it never reads during a write. That would hide a response from epoll.
pub(super) struct Link {
    /// The buffer is only for TLS.
    socket: BufReader<TcpStream>,
    tls: Option<ClientConnection>,
}

impl Link {
    /// Connects, and completes the TLS handshake. Each read and write may block for `timeout`.
    pub(super) fn connect(address: &str, security: &Security, timeout: Duration) -> Result<Link> {
        let tls = security.tls_for(Some(address))?;
        let mut socket =
            dial(address, timeout).map_err(|e| failed(format!("failed to connect to {address}"), e))?;
        let Some((config, name)) = tls else {
            return Ok(Link { socket: BufReader::with_capacity(0, socket), tls: None });
        };
        let refused = |cause| Error::new(Code::Tls, format!("failed to use TLS with {address}: {cause}"));
        let mut tls = ClientConnection::new(config, name).map_err(|error| refused(explained(&error)))?;
        while tls.is_handshaking() {
            tls.complete_io(&mut socket).map_err(|error| match error.downcast::<rustls::Error>() {
                Ok(error) => refused(explained(&error)),
                Err(error) => refused(format!(
                    "{error}; if the listener has no TLS, set tls = false in the credentials"
                )),
            })?;
        }
        Ok(Link { socket: BufReader::with_capacity(CIPHERTEXT_BYTES, socket), tls: Some(tls) })
    }

    pub(super) fn socket(&self) -> &TcpStream {
        self.socket.get_ref()
    }

    pub(super) fn has_tls(&self) -> bool {
        self.tls.is_some()
    }
}

impl Read for Link {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.socket.get_mut().read(into) };
        loop {
            match tls.reader().read(into) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result,
            }
            tls.read_tls(&mut self.socket)?;
            tls.process_new_packets().map_err(|error| io::Error::other(explained(&error)))?;
        }
    }
}

impl Write for Link {
    /// With TLS, the bytes leave with the next write or flush.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.flush()?;
        match &mut self.tls {
            Some(tls) => tls.writer().write(bytes),
            None => self.socket.get_mut().write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.wants_write()) {
            tls.write_tls(self.socket.get_mut())?;
        }
        Ok(())
    }
}

fn explained(error: &rustls::Error) -> String {
    explain(error, Side::Client).message
}

fn dial(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut connected = Err(io::Error::other("the name has no address"));
    for address in address.to_socket_addrs()? {
        connected = connected.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT));
    }
    let socket = connected?;
    socket.set_nodelay(true)?;
    socket.set_read_timeout(Some(timeout))?;
    socket.set_write_timeout(Some(timeout))?;
    Ok(socket)
}
