//! Listen addresses for the processes that the benchmark starts. On 127.0.0.1 the kernel may hand a free port
//! to an outgoing connection before the process binds it, or while the process restarts. Each run therefore
//! uses its own loopback address, from which no connection originates.

use crate::error::failed;
use flumen_model::error::Result;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

/// This process's loopback address: one of 2^22 other than 127.0.0.1, one per possible process id.
pub(crate) fn own() -> Ipv4Addr {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, 64 | high & 0x3f, middle, low)
}

/// Listens on a free port.
pub(crate) fn listen() -> Result<TcpListener> {
    TcpListener::bind((own(), 0)).map_err(|error| failed("failed to find a free port", error))
}

/// Returns `count` unused addresses that no other process will take.
pub(crate) fn free(count: usize) -> Result<Vec<SocketAddr>> {
    let held = (0..count).map(|_| listen()).collect::<Result<Vec<_>>>()?;
    let address = |listener: &TcpListener| {
        listener.local_addr().map_err(|error| failed("failed to read a listener's port", error))
    };
    held.iter().map(address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpStream;

    #[test]
    fn connections_begin_elsewhere_so_that_a_free_port_stays_free() {
        let listener = listen().unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        assert_ne!(client.local_addr().unwrap().ip(), own());
    }

    #[test]
    fn addresses_are_given_once() {
        let mut addresses = free(20).unwrap();
        addresses.sort();
        addresses.dedup();
        assert_eq!(addresses.len(), 20);
    }
}
