//! The fixtures for TLS tests. The simulated network splits reads at random, down to single bytes.

mod handshakes;
mod streams;

use crate::{Link, TlsAcceptor, connect_tls, read_first_bytes};
use bytes::{Bytes, BytesMut};
use flumen_io::local::join2;
use flumen_io::mem::{MemBackend, MemMachine, MemStream, MemWorld};
use flumen_io::{IoBackend, Listener, Machine, Read, Stream};
use flumen_model::UnixMillis;
use flumen_tls::issue::Authority;
use flumen_tls::rustls::ClientConfig;
use flumen_tls::{NodeTls, Pem, client_config};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

type MemLink = Link<MemBackend>;

const TIMEOUT: Duration = Duration::from_secs(10);
/// The node's addresses. A simulated client's own address is the one that it connects to.
const HOSTS: [&str; 2] = ["10.0.0.1", "10.0.0.2"];
const PORT: u16 = 9092;

/// A CA and a node that it has certified.
struct Certificates {
    authority: Authority,
    node: Arc<NodeTls>,
}

impl Certificates {
    fn generate() -> Certificates {
        let authority = Authority::generate(now()).unwrap();
        let issued = authority.node(&HOSTS, now()).unwrap();
        let ca = pem(authority.certificate_pem());
        let node = NodeTls::new(&ca, &pem(issued.certificate), &pem(issued.key), now()).unwrap();
        Certificates { authority, node: Arc::new(node) }
    }

    /// A client that trusts this CA, and has a certificate if `issuer` is given.
    fn client(&self, issuer: Option<&Certificates>) -> Arc<ClientConfig> {
        let issued = issuer.map(|issuer| issuer.authority.client("app", now()).unwrap());
        let identity = issued.map(|issued| (pem(issued.certificate), pem(issued.key)));
        let identity = identity.as_ref().map(|(certificate, key)| (certificate, key));
        client_config(&pem(self.authority.certificate_pem()), identity).unwrap()
    }

    fn acceptor(&self, backend: &MemBackend) -> TlsAcceptor<MemBackend> {
        TlsAcceptor::new(backend.clone(), self.node.clone(), TIMEOUT)
    }
}

#[expect(clippy::disallowed_methods, reason = "rustls checks certificates against the real clock")]
fn now() -> UnixMillis {
    UnixMillis(std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as i64)
}

fn pem(text: String) -> Pem {
    Pem::new("test.pem", text)
}

fn run(seeds: Range<u64>, main: impl AsyncFnOnce(MemBackend, Arc<Certificates>) + Copy + Send + 'static) {
    let certificates = Arc::new(Certificates::generate());
    for seed in seeds {
        let certificates = certificates.clone();
        MemMachine::new(MemWorld::new(), seed).run(vec![move |backend| main(backend, certificates)]).unwrap();
    }
}

/// The client's and the server's socket of a connection from and to one of [`HOSTS`].
async fn sockets(backend: &MemBackend, host: usize) -> (MemStream, MemStream) {
    let address = SocketAddr::new(HOSTS[host].parse().unwrap(), PORT);
    let listener = backend.listen(address).await.unwrap();
    let (client, server) = join2(backend.connect(address), listener.accept()).await;
    (client.unwrap(), server.unwrap())
}

async fn accept(acceptor: &TlsAcceptor<MemBackend>, socket: MemStream) -> Option<MemLink> {
    let first_bytes = read_first_bytes(&socket).await?;
    acceptor.accept(socket, first_bytes, |_, _| ()).await
}

/// The client's and the server's end of a TLS connection.
async fn connected(
    backend: &MemBackend,
    certificates: &Certificates,
    config: Arc<ClientConfig>,
) -> (MemLink, MemLink) {
    let (client, server) = sockets(backend, 0).await;
    let acceptor = certificates.acceptor(backend);
    let (client, server) = join2(connect_tls(backend, client, config), accept(&acceptor, server)).await;
    (client.unwrap(), server.unwrap())
}

async fn send(stream: &impl Stream, bytes: impl Into<Bytes>) {
    let (sent, emptied) = stream.write(vec![bytes.into()]).await;
    assert!(sent.is_ok() && emptied.is_empty(), "{sent:?}");
}

/// Reads `bytes` bytes, or until the stream ends, at most `step` at a time.
async fn receive(stream: &impl Stream, bytes: usize, step: usize) -> (Vec<u8>, std::io::Result<Read>) {
    let mut all = Vec::new();
    let mut last = Ok(Read::Bytes(0));
    while all.len() < bytes && matches!(last, Ok(Read::Bytes(_))) {
        let buf;
        let capacity = step.min(bytes - all.len());
        (last, buf) = stream.read(BytesMut::with_capacity(capacity)).await;
        assert!(buf.len() <= capacity.max(8), "a read stays within the capacity");
        all.extend_from_slice(&buf);
    }
    (all, last)
}

/// Bytes that identify their position.
fn pattern(bytes: usize) -> Bytes {
    (0..bytes).map(|at| (at % 251) as u8 ^ (at / 251) as u8).collect::<Vec<_>>().into()
}
