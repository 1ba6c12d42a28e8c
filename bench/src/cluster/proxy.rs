//! TCP proxies between the nodes, for network partitions. Peers connect to a node through its proxy, which
//! identifies the caller from the greeting (`net/cluster/peers/FORMAT.md`). Data on a blocked link is delayed rather
//! than dropped, as with TCP over packet loss. The proxies run on their own thread so that other work does
//! not slow the nodes.

use crate::error::failed;
use flumen_model::error::Result;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Builder;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

/// The size of the caller's greeting, and the offset of the node id in it.
const GREETING_BYTES: usize = 112;
const NODE_AT: usize = 64;
const PIECE_BYTES: usize = 64 * 1024;
/// How often a proxy checks whether its node is listening again.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Blocked links as (from, to) node indexes.
type Cuts = Vec<(usize, usize)>;

/// The current faults of the links.
#[derive(Clone, Debug, Default)]
struct State {
    cuts: Cuts,
    /// A node whose outgoing data is delayed, chunk by chunk, as if each of its durable writes took that much
    /// longer.
    late: Option<(usize, Duration)>,
}

/// Handle to all proxies. Dropping it stops them.
pub(super) struct PeerProxies(watch::Sender<State>);

impl PeerProxies {
    /// Starts one proxy per node, given the proxy's listener and the node's peer address.
    pub(super) fn open(listeners: Vec<(std::net::TcpListener, SocketAddr)>) -> Result<PeerProxies> {
        let at = |error| failed("failed to start the peer proxies", error);
        let (proxies, state) = watch::channel(State::default());
        listeners.iter().try_for_each(|(listener, _)| listener.set_nonblocking(true)).map_err(at)?;
        let runtime = Builder::new_current_thread().enable_all().build().map_err(at)?;
        let run_proxies = move || {
            runtime.block_on(async {
                for (node, (listener, listens)) in listeners.into_iter().enumerate() {
                    tokio::spawn(accept_loop(listener, node, listens, state.clone()));
                }
                let mut state = state;
                while state.changed().await.is_ok() {}
            });
        };
        thread::Builder::new().name("ways".into()).spawn(run_proxies).map_err(at)?;
        Ok(PeerProxies(proxies))
    }

    /// Blocks exactly these links.
    pub(super) fn cut(&self, cuts: Cuts) {
        self.0.send_modify(|state| state.cuts = cuts);
    }

    /// Delays all data from one node, or from none.
    pub(super) fn slow_down(&self, late: Option<(usize, Duration)>) {
        self.0.send_modify(|state| state.late = late);
    }
}

async fn accept_loop(
    listener: std::net::TcpListener,
    node: usize,
    listens: SocketAddr,
    proxies: watch::Receiver<State>,
) -> io::Result<()> {
    let at = listener.local_addr()?;
    let gone = Arc::new(Notify::new());
    let mut listener = TcpListener::from_std(listener)?;
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                // A failed accept does not stop the proxy.
                if let Ok((caller, _)) = accepted {
                    tokio::spawn(proxy_connection(caller, (node, listens), proxies.clone(), gone.clone()));
                }
            }
            () = gone.notified() => {
                // Peers detect a dead process by refused connections, so stop listening while the node is
                // down.
                drop(listener);
                listener = when_back(at, listens).await;
            }
        }
    }
}

/// Waits until the node listens again, then rebinds the proxy's listener.
async fn when_back(at: SocketAddr, listens: SocketAddr) -> TcpListener {
    loop {
        if TcpStream::connect(listens).await.is_ok()
            && let Ok(listener) = TcpListener::bind(at).await
        {
            return listener;
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn proxy_connection(
    mut caller: TcpStream,
    (to, listens): (usize, SocketAddr),
    mut proxies: watch::Receiver<State>,
    gone: Arc<Notify>,
) -> io::Result<()> {
    let mut greeting = [0; GREETING_BYTES];
    caller.read_exact(&mut greeting).await?;
    let number = greeting[NODE_AT..].first_chunk().map_or(0, |number| u32::from_le_bytes(*number));
    // A caller without a node id matches no blocked link.
    let from = (number as usize).wrapping_sub(1);
    // Opening a connection needs both directions.
    wait_until_open(&mut proxies, from, to).await?;
    wait_until_open(&mut proxies, to, from).await?;
    let called = TcpStream::connect(listens).await;
    let mut called = called.inspect_err(|_| gone.notify_one())?;
    caller.set_nodelay(true)?;
    called.set_nodelay(true)?;
    called.write_all(&greeting).await?;
    let (from_caller, to_caller) = caller.into_split();
    let (from_called, to_called) = called.into_split();
    tokio::select! {
        ended = forward(from_caller, to_called, (from, to), proxies.clone()) => ended,
        ended = forward(from_called, to_caller, (to, from), proxies) => ended,
    }
}

/// Forwards one direction of a connection until it closes.
async fn forward(
    mut source: OwnedReadHalf,
    mut destination: OwnedWriteHalf,
    (from, to): (usize, usize),
    mut proxies: watch::Receiver<State>,
) -> io::Result<()> {
    let mut piece = vec![0; PIECE_BYTES];
    loop {
        let bytes = source.read(&mut piece).await?;
        if bytes == 0 {
            return Ok(());
        }
        wait_until_open(&mut proxies, from, to).await?;
        let late = proxies.borrow().late.filter(|(node, _)| *node == from);
        if let Some((_, late)) = late {
            sleep(late).await;
        }
        destination.write_all(&piece[..bytes]).await?;
    }
}

async fn wait_until_open(proxies: &mut watch::Receiver<State>, from: usize, to: usize) -> io::Result<()> {
    let open = proxies.wait_for(|proxies| !proxies.cuts.contains(&(from, to))).await;
    open.map(drop).map_err(|_| io::ErrorKind::ConnectionAborted.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::address;
    use std::io::{Read, Write};
    use std::time::Instant;

    /// Connects node 1 to node 2 and returns both ends.
    fn connected() -> (PeerProxies, std::net::TcpStream, std::net::TcpStream) {
        let listener = address::listen().unwrap();
        let node = address::listen().unwrap();
        let at = listener.local_addr().unwrap();
        // Node 1 receives no connections.
        let unused = address::listen().unwrap();
        let proxies = PeerProxies::open(vec![(unused, at), (listener, node.local_addr().unwrap())]).unwrap();
        let mut caller = std::net::TcpStream::connect(at).unwrap();
        let mut greeting = [7; GREETING_BYTES];
        greeting[NODE_AT..NODE_AT + 4].copy_from_slice(&1u32.to_le_bytes());
        caller.write_all(&greeting).unwrap();
        let mut called = node.accept().unwrap().0;
        let mut received = [0; GREETING_BYTES];
        called.read_exact(&mut received).unwrap();
        assert_eq!(received, greeting);
        for end in [&caller, &called] {
            end.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        }
        (proxies, caller, called)
    }

    #[test]
    fn a_blocked_link_delays_data_in_one_direction_only() {
        let (proxies, mut caller, mut called) = connected();
        proxies.cut(vec![(0, 1)]);
        caller.write_all(b"hello").unwrap();
        called.write_all(b"there").unwrap();
        let mut received = [0; 5];
        caller.read_exact(&mut received).unwrap();
        assert_eq!(&received, b"there");
        called.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        assert!(called.read_exact(&mut received).is_err(), "the link is blocked");
        called.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        proxies.cut(Vec::new());
        called.read_exact(&mut received).unwrap();
        assert_eq!(&received, b"hello");
    }

    #[test]
    fn a_slow_node_delays_only_its_outgoing_data() {
        const LATE: Duration = Duration::from_millis(50);
        let (proxies, mut caller, mut called) = connected();
        proxies.slow_down(Some((0, LATE)));
        let mut received = [0; 5];
        let began = Instant::now();
        caller.write_all(b"hello").unwrap();
        called.read_exact(&mut received).unwrap();
        assert!(began.elapsed() >= LATE);
        proxies.slow_down(Some((1, Duration::from_secs(3600))));
        caller.write_all(b"again").unwrap();
        called.read_exact(&mut received).unwrap();
        assert_eq!(&received, b"again");
    }

    #[test]
    fn the_proxy_refuses_connections_while_its_node_is_down() {
        let listener = address::listen().unwrap();
        let node = address::listen().unwrap();
        let at = listener.local_addr().unwrap();
        let listens = node.local_addr().unwrap();
        let _proxies = PeerProxies::open(vec![(listener, listens)]).unwrap();
        drop(node);
        let refused = || {
            let mut caller = std::net::TcpStream::connect(at)?;
            let _ = caller.write_all(&[7; GREETING_BYTES]);
            io::Result::Ok(())
        };
        let until = |is_refused: bool| {
            let began = Instant::now();
            while refused().is_err() != is_refused {
                assert!(began.elapsed() < Duration::from_secs(60), "refused: {}", !is_refused);
                thread::sleep(POLL_INTERVAL);
            }
        };
        until(true);
        let _node = std::net::TcpListener::bind(listens).unwrap();
        until(false);
    }

    #[test]
    fn a_close_is_forwarded() {
        let (_proxies, caller, mut called) = connected();
        drop(caller);
        called.set_read_timeout(None).unwrap();
        assert_eq!(called.read(&mut [0]).unwrap(), 0);
    }
}
