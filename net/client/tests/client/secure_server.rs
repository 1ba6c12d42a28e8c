//! The fake node behind TLS and a login, on loopback. It accepts PLAIN and OAUTHBEARER with one secret.

use crate::node::{Node, Peer};
use bytes::{Bytes, BytesMut};
use flumen_client::Security;
use flumen_model::limits::FRAME_BYTES_MAX;
use flumen_model::{Code, Error, UnixMillis};
use flumen_tls::issue::Authority;
use flumen_tls::rustls::{ServerConfig, ServerConnection};
use flumen_tls::{NodeTls, Pem};
use flumen_wire::FrameKind;
use flumen_wire::node::{AuthenticateReply, AuthenticateRequest};
use flumen_wire::{Body, FRAME_HEADER_BYTES, Next, Opening, frame, read_opening};
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

/// The behaviour of a listener, which a test may change at any time.
#[derive(Default)]
pub(crate) struct Listener {
    pub(crate) secret: String,
    pub(crate) session_lifetime_ms: u64,
    /// The next session ends before its first request.
    pub(crate) expires_next_session: bool,
    /// The size of each write to the socket, if it is limited.
    pub(crate) write_bytes: Option<usize>,
    /// Sent without TLS in place of the handshake.
    pub(crate) plaintext_refusal: Option<Code>,
    /// Connections of earlier incarnations are closed.
    pub(crate) incarnation: usize,
    pub(crate) connections: usize,
    /// The tokens of all successful logins.
    pub(crate) logins: Vec<String>,
}

#[derive(Clone)]
pub(crate) struct SecureServer {
    pub(crate) addr: String,
    ca: String,
    config: Arc<ServerConfig>,
    node: Arc<Mutex<Node>>,
    listener: Arc<Mutex<Listener>>,
}

#[derive(Default)]
struct Session {
    peer: Peer,
    received: BytesMut,
    is_greeted: bool,
    is_logged_in: bool,
}

impl SecureServer {
    /// Starts a server with a new CA and a certificate for `name`.
    pub(crate) fn start(node: Node, name: &str) -> SecureServer {
        let now = UnixMillis(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64);
        let authority = Authority::generate(now).unwrap();
        let ca = authority.certificate_pem().to_string();
        let issued = authority.node(&[name], now).unwrap();
        let pem = |text: &str| Pem { name: "test.pem".to_owned(), bytes: text.into() };
        let tls = NodeTls::new(&pem(&ca), &pem(&issued.certificate), &pem(&issued.key), now).unwrap();
        SecureServer::listen(ca, tls.server_config(), Arc::new(Mutex::new(node)))
    }

    /// Another listener with the same data and certificate.
    pub(crate) fn beside(&self) -> SecureServer {
        SecureServer::listen(self.ca.clone(), self.config.clone(), self.node.clone())
    }

    fn listen(ca: String, config: Arc<ServerConfig>, node: Arc<Mutex<Node>>) -> SecureServer {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let listener = Arc::new(Mutex::new(Listener { secret: "right".to_owned(), ..Listener::default() }));
        let server =
            SecureServer { addr: socket.local_addr().unwrap().to_string(), ca, config, node, listener };
        let acceptor = server.clone();
        std::thread::spawn(move || {
            for stream in socket.incoming().flatten() {
                let server = acceptor.clone();
                std::thread::spawn(move || server.serve(stream));
            }
        });
        server
    }

    pub(crate) fn node(&self) -> MutexGuard<'_, Node> {
        self.node.lock().unwrap()
    }

    pub(crate) fn listener(&self) -> MutexGuard<'_, Listener> {
        self.listener.lock().unwrap()
    }

    /// TLS settings that trust this server, without credentials.
    pub(crate) fn tls(&self) -> Security {
        Security::tls_from_pem(self.ca.as_bytes(), None).unwrap()
    }

    fn serve(&self, mut stream: TcpStream) -> std::io::Result<()> {
        self.listener().connections += 1;
        let incarnation = self.listener().incarnation;
        stream.set_nodelay(true)?;
        let refusal = self.listener().plaintext_refusal;
        if let Some(code) = refusal {
            let mut out = BytesMut::new();
            flumen_wire::encode_refusal(FrameKind::Hello, 0, &Error::new(code, "refused"), None, &mut out);
            stream.write_all(&out)?;
            return stream.read_to_end(&mut Vec::new()).map(drop);
        }
        stream.set_read_timeout(Some(Duration::from_millis(1)))?;
        let mut tls = ServerConnection::new(self.config.clone()).unwrap();
        let mut session = Session::default();
        tls.set_buffer_limit(None);
        let mut is_open = true;
        loop {
            match tls.read_tls(&mut stream) {
                Ok(0) => break,
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
                // Checked after the read, so that a request that follows the change is never served.
                _ if self.listener().incarnation != incarnation => break,
                _ => {}
            }
            tls.process_new_packets().map_err(std::io::Error::other)?;
            let mut plaintext = Vec::new();
            let _ = tls.reader().read_to_end(&mut plaintext);
            session.received.extend_from_slice(&plaintext);
            if is_open && let Err(error) = self.respond(&mut session) {
                flumen_wire::encode_refusal(FrameKind::Hello, u32::MAX, &error, None, &mut session.peer.out);
                is_open = false;
            }
            tls.writer().write_all(&session.peer.out.split())?;
            let mut records = Vec::new();
            while tls.wants_write() {
                tls.write_tls(&mut records)?;
            }
            let write_bytes = self.listener().write_bytes.unwrap_or(usize::MAX);
            records.chunks(write_bytes).try_for_each(|piece| stream.write_all(piece))?;
        }
        Ok(())
    }

    fn respond(&self, session: &mut Session) -> flumen_model::Result<()> {
        if !session.is_greeted {
            let Opening::Hello { bytes, .. } = read_opening(&session.received)? else { return Ok(()) };
            self.node().feed(&mut session.peer, &session.received.split_to(bytes))?;
            session.is_greeted = true;
        }
        while let Next::Frame { header, frame_bytes } = frame::next(&session.received, FRAME_BYTES_MAX)? {
            let frame = session.received.split_to(frame_bytes).freeze();
            if header.kind() == FrameKind::Authenticate.number() {
                let reply = self.log_in(&AuthenticateRequest::get(&frame.slice(FRAME_HEADER_BYTES..))?)?;
                flumen_wire::encode_reply::<AuthenticateRequest>(
                    header.correlation(),
                    &reply,
                    &mut session.peer.out,
                );
                session.is_logged_in = !std::mem::take(&mut self.listener().expires_next_session);
            } else if session.is_logged_in {
                self.node().feed(&mut session.peer, &frame)?;
            } else {
                return Err(Error::new(Code::AuthenticationFailed, "this node needs a login"));
            }
        }
        self.node().feed(&mut session.peer, &[])
    }

    fn log_in(&self, request: &AuthenticateRequest) -> flumen_model::Result<AuthenticateReply> {
        let mut listener = self.listener();
        let token = String::from_utf8_lossy(&request.token);
        // SCRAM succeeds without the server's proof, as it would at an impostor.
        if !request.mechanism.starts_with("SCRAM") && !token.contains(&listener.secret) {
            return Err(Error::new(Code::AuthenticationFailed, "wrong user or password"));
        }
        listener.logins.push(token.into_owned());
        let session_lifetime_ms = listener.session_lifetime_ms;
        Ok(AuthenticateReply { token: Bytes::new(), is_complete: true, session_lifetime_ms })
    }
}
