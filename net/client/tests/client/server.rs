//! The fake node behind real loopback sockets, which a test can kill and revive.

use crate::node::{Node, Peer};
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// How long a connection's thread waits for bytes before it checks for batches to push.
const TURN: Duration = Duration::from_millis(1);

#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) addr: String,
    node: Arc<Mutex<Node>>,
    /// The incarnation; connections of earlier ones are closed.
    incarnation: Arc<AtomicUsize>,
    down: Arc<AtomicBool>,
    /// While a test holds it, this listener's connections neither read nor respond.
    pub(crate) freeze: Arc<Mutex<()>>,
}

impl Server {
    pub(crate) fn start(node: Node) -> Server {
        Server::listen(Arc::new(Mutex::new(node)))
    }

    /// Another listener for the same data, like a second cluster node that proxies everything. It is killed
    /// independently.
    pub(crate) fn beside(&self) -> Server {
        Server::listen(self.node.clone())
    }

    fn listen(node: Arc<Mutex<Node>>) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Server {
            addr: listener.local_addr().unwrap().to_string(),
            node,
            incarnation: Arc::default(),
            down: Arc::default(),
            freeze: Arc::default(),
        };
        let acceptor = server.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                if !acceptor.down.load(Ordering::SeqCst) {
                    let server = acceptor.clone();
                    std::thread::spawn(move || server.serve(stream));
                }
            }
        });
        server
    }

    pub(crate) fn node(&self) -> MutexGuard<'_, Node> {
        self.node.lock().unwrap()
    }

    /// Closes all connections at any point, and refuses new ones until it is revived.
    pub(crate) fn kill(&self) {
        self.down.store(true, Ordering::SeqCst);
        self.incarnation.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn revive(&self) {
        self.down.store(false, Ordering::SeqCst);
    }

    fn serve(&self, mut stream: TcpStream) {
        let incarnation = self.incarnation.load(Ordering::SeqCst);
        let alive = || self.incarnation.load(Ordering::SeqCst) == incarnation;
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(TURN)).unwrap();
        let mut peer = Peer::default();
        let mut received = vec![0; 64 * 1024];
        loop {
            let bytes = match stream.read(&mut received) {
                Ok(0) => return,
                Ok(bytes) => bytes,
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => 0,
                Err(_) => return,
            };
            drop(self.freeze.lock());
            if !alive() || self.node().feed(&mut peer, &received[..bytes]).is_err() {
                return;
            }
            // A request may take effect although its response is lost.
            if !alive() || stream.write_all(&peer.out.split()).is_err() {
                return;
            }
        }
    }
}
