//! DNS resolution of peer host names. It runs on its own thread, because a lookup can block and a core must
//! not. Names are resolved periodically, because a node may return with a different address.

use flumen_node::Names;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// How often names are resolved again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

type Cache = Arc<Mutex<BTreeMap<String, Vec<IpAddr>>>>;

/// A cache of resolved names, which a background thread refreshes.
#[derive(Debug)]
pub(super) struct Resolver {
    known: Cache,
    /// Wakes the thread when a name is added. The thread exits when this is dropped.
    more: Mutex<Sender<()>>,
}

impl Resolver {
    pub(super) fn start() -> std::io::Result<Arc<Resolver>> {
        let (known, (more, wake)) = (Cache::default(), channel());
        let of_thread = known.clone();
        std::thread::Builder::new()
            .name("names".to_owned())
            .spawn(move || resolve_loop(&of_thread, &wake))?;
        Ok(Arc::new(Resolver { known, more: Mutex::new(more) }))
    }
}

impl Names for Resolver {
    fn resolve(&self, host: &str, port: u16) -> Option<SocketAddr> {
        self.resolve_all(host, port).first().copied()
    }

    fn resolve_all(&self, host: &str, port: u16) -> Vec<SocketAddr> {
        if let Ok(ip) = host.parse() {
            return vec![SocketAddr::new(ip, port)];
        }
        // The lock is held only to access the map, never during a lookup.
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        match known.get(host) {
            Some(ips) => ips.iter().map(|ip| SocketAddr::new(*ip, port)).collect(),
            None => {
                known.insert(host.to_owned(), Vec::new());
                let _ = self.more.lock().unwrap_or_else(PoisonError::into_inner).send(());
                Vec::new()
            }
        }
    }
}

/// Merges the result of a lookup. Known addresses keep their order, so that round-robin DNS changes nothing.
fn update(known: &mut Vec<IpAddr>, found: &[IpAddr]) {
    known.retain(|ip| found.is_empty() || found.contains(ip));
    for ip in found {
        if !known.contains(ip) {
            known.push(*ip);
        }
    }
}

fn resolve_loop(known: &Cache, wake: &Receiver<()>) {
    loop {
        let names: Vec<String> =
            known.lock().unwrap_or_else(PoisonError::into_inner).keys().cloned().collect();
        for name in names {
            let Ok(found) = (name.as_str(), 0).to_socket_addrs() else { continue };
            let found: Vec<IpAddr> = found.map(|address| address.ip()).collect();
            let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
            update(known.entry(name).or_default(), &found);
        }
        if let Err(RecvTimeoutError::Disconnected) = wake.recv_timeout(REFRESH_INTERVAL) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    #[test]
    fn every_address_of_a_name_is_kept_in_a_stable_order() {
        let [v6, v4, other] = ["::1", "127.0.0.1", "127.0.0.2"].map(|ip| ip.parse().expect("an address"));
        let mut known = Vec::new();
        for found in [&[v6, v4, v4][..], &[v4, v6], &[]] {
            update(&mut known, found);
            assert_eq!(known, [v6, v4]);
        }
        update(&mut known, &[other, v4]);
        assert_eq!(known, [v4, other]);
    }

    #[test]
    fn a_name_is_resolved_soon_and_without_blocking() {
        let names = Resolver::start().expect("a thread");
        assert_eq!(names.resolve("::1", 7), Some(SocketAddr::from(([0, 0, 0, 0, 0, 0, 0, 1], 7))));
        assert_eq!(names.resolve("localhost", 7), None, "the first lookup has not run yet");
        let began = Instant::now();
        while names.resolve("localhost", 7).is_none() {
            assert!(began.elapsed() < Duration::from_secs(20), "localhost is not found");
            std::thread::sleep(Duration::from_millis(5));
        }
        assert!(names.resolve("localhost", 7).expect("it is known").ip().is_loopback());
    }
}
