//! The ways between the nodes, each of which can be cut: peers reach a node through a proxy of the bench's, which knows by
//! the greeting who calls (`net/peers/FORMAT.md`). What is on a cut way waits and arrives later, as over a network that
//! loses packets. On a thread of its own, so that nothing else slows the nodes down.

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

/// What a caller says first, and where its node's number stands in it.
const GREETING_BYTES: usize = 112;
const NODE_AT: usize = 64;
const PIECE_BYTES: usize = 64 * 1024;
/// How often it is looked whether a node that has ended is back.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Ways that are cut: from a node, to a node, both by their places from 0.
type Cuts = Vec<(usize, usize)>;

/// How the ways are now.
#[derive(Clone, Debug, Default)]
struct State {
    cuts: Cuts,
    /// What this node says is so much late, a piece at a time: as if each durable write took it so much longer.
    late: Option<(usize, Duration)>,
}

/// All ways. The proxies end with this.
pub(super) struct PeerProxies(watch::Sender<State>);

impl PeerProxies {
    /// Opens the way to each node: where its peers call, and where it listens.
    pub(super) fn open(listeners: Vec<(std::net::TcpListener, SocketAddr)>) -> Result<PeerProxies> {
        let at = |error| failed("the nodes cannot be connected", error);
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

    /// Cuts these ways, and no others.
    pub(super) fn cut(&self, cuts: Cuts) {
        self.0.send_modify(|state| state.cuts = cuts);
    }

    /// Has a node be late with all that it says, and no other.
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
    let (at, gone) = (listener.local_addr()?, Arc::new(Notify::new()));
    let mut listener = TcpListener::from_std(listener)?;
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                // A caller that is gone already is no reason to end.
                if let Ok((caller, _)) = accepted {
                    tokio::spawn(proxy_connection(caller, (node, listens), proxies.clone(), gone.clone()));
                }
            }
            () = gone.notified() => {
                // Where a process has ended nothing listens, and its peers go by that.
                drop(listener);
                listener = when_back(at, listens).await;
            }
        }
    }
}

/// The door to a node, as soon as that listens again.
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
    // Whoever has no number yet is on no way that could be cut.
    let from = (number as usize).wrapping_sub(1);
    // Without a way back there is no connection either.
    wait_until_open(&mut proxies, from, to).await?;
    wait_until_open(&mut proxies, to, from).await?;
    let called = TcpStream::connect(listens).await;
    let mut called = called.inspect_err(|_| gone.notify_one())?;
    caller.set_nodelay(true)?;
    called.set_nodelay(true)?;
    called.write_all(&greeting).await?;
    let ((caller_says, to_caller), (called_says, to_called)) = (caller.into_split(), called.into_split());
    tokio::select! {
        ended = forward(caller_says, to_called, (from, to), proxies.clone()) => ended,
        ended = forward(called_says, to_caller, (to, from), proxies) => ended,
    }
}

/// Passes on what one side says, until it hangs up.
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

    /// Node 1 calls node 2; gives both ends.
    fn connected() -> (PeerProxies, std::net::TcpStream, std::net::TcpStream) {
        let (listener, node) = (address::listen().unwrap(), address::listen().unwrap());
        let at = listener.local_addr().unwrap();
        // Nobody calls node 1.
        let nobody = address::listen().unwrap();
        let proxies = PeerProxies::open(vec![(nobody, at), (listener, node.local_addr().unwrap())]).unwrap();
        let mut caller = std::net::TcpStream::connect(at).unwrap();
        let mut greeting = [7; GREETING_BYTES];
        greeting[NODE_AT..NODE_AT + 4].copy_from_slice(&1u32.to_le_bytes());
        caller.write_all(&greeting).unwrap();
        let mut called = node.accept().unwrap().0;
        let mut heard = [0; GREETING_BYTES];
        called.read_exact(&mut heard).unwrap();
        assert_eq!(heard, greeting);
        for end in [&caller, &called] {
            end.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        }
        (proxies, caller, called)
    }

    #[test]
    fn a_cut_way_holds_back_what_is_said_until_it_is_open_and_the_other_way_goes_on() {
        let (proxies, mut caller, mut called) = connected();
        proxies.cut(vec![(0, 1)]);
        caller.write_all(b"hello").unwrap();
        called.write_all(b"there").unwrap();
        let mut heard = [0; 5];
        caller.read_exact(&mut heard).unwrap();
        assert_eq!(&heard, b"there");
        called.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        assert!(called.read_exact(&mut heard).is_err(), "the way is cut");
        called.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        proxies.cut(Vec::new());
        called.read_exact(&mut heard).unwrap();
        assert_eq!(&heard, b"hello");
    }

    #[test]
    fn what_a_slow_node_says_is_late_and_what_it_hears_is_not() {
        const LATE: Duration = Duration::from_millis(50);
        let (proxies, mut caller, mut called) = connected();
        proxies.slow_down(Some((0, LATE)));
        let mut heard = [0; 5];
        let began = Instant::now();
        caller.write_all(b"hello").unwrap();
        called.read_exact(&mut heard).unwrap();
        assert!(began.elapsed() >= LATE);
        proxies.slow_down(Some((1, Duration::from_secs(3600))));
        caller.write_all(b"again").unwrap();
        called.read_exact(&mut heard).unwrap();
        assert_eq!(&heard, b"again");
    }

    #[test]
    fn nothing_listens_where_a_node_has_ended_until_it_is_back() {
        let (listener, node) = (address::listen().unwrap(), address::listen().unwrap());
        let (at, listens) = (listener.local_addr().unwrap(), node.local_addr().unwrap());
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
    fn whoever_hangs_up_is_gone_for_the_other_side_too() {
        let (_proxies, caller, mut called) = connected();
        drop(caller);
        called.set_read_timeout(None).unwrap();
        assert_eq!(called.read(&mut [0]).unwrap(), 0);
    }
}
