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

/// The source of a mirror chooses the names of its brokers.
const NAMES_MAX: usize = 4096;

type Cache = Arc<Mutex<BTreeMap<String, Vec<IpAddr>>>>;

/// A cache of resolved names, which a background thread refreshes.
#[derive(Debug)]
pub(super) struct Resolver {
    cache: Cache,
    /// Wakes the thread when a name is added. The thread exits when this is dropped.
    more: Mutex<Sender<()>>,
}

impl Resolver {
    pub(super) fn start() -> std::io::Result<Arc<Resolver>> {
        let cache = Cache::default();
        let (more, wake) = channel();
        let thread_cache = cache.clone();
        std::thread::Builder::new()
            .name("names".to_owned())
            .spawn(move || resolve_loop(&thread_cache, &wake))?;
        Ok(Arc::new(Resolver { cache, more: Mutex::new(more) }))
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
        let mut cache = self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        match cache.get(host) {
            Some(ips) => ips.iter().map(|ip| SocketAddr::new(*ip, port)).collect(),
            None => {
                if cache.len() >= NAMES_MAX {
                    cache.clear();
                }
                cache.insert(host.to_owned(), Vec::new());
                let _ = self.more.lock().unwrap_or_else(PoisonError::into_inner).send(());
                Vec::new()
            }
        }
    }
}

/// Merges the result of a lookup. Known addresses keep their order, so that round-robin DNS changes nothing.
fn update(cache: &mut Vec<IpAddr>, found: &[IpAddr]) {
    cache.retain(|ip| found.is_empty() || found.contains(ip));
    for ip in found {
        if !cache.contains(ip) {
            cache.push(*ip);
        }
    }
}

fn resolve_loop(cache: &Cache, wake: &Receiver<()>) {
    loop {
        let names: Vec<String> =
            cache.lock().unwrap_or_else(PoisonError::into_inner).keys().cloned().collect();
        for name in names {
            let Ok(found) = (name.as_str(), 0).to_socket_addrs() else { continue };
            let found: Vec<IpAddr> = found.map(|address| address.ip()).collect();
            let mut cache = cache.lock().unwrap_or_else(PoisonError::into_inner);
            update(cache.entry(name).or_default(), &found);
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
        let mut cache = Vec::new();
        for found in [&[v6, v4, v4][..], &[v4, v6], &[]] {
            update(&mut cache, found);
            assert_eq!(cache, [v6, v4]);
        }
        update(&mut cache, &[other, v4]);
        assert_eq!(cache, [v4, other]);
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
