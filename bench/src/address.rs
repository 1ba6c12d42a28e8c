//! Addresses for processes that this program starts. On 127.0.0.1 the kernel may give a free port to any client's
//! connection before its process listens there, or while it is started again; so each run has a loopback address of its
//! own, where no connection begins.

use crate::error::failed;
use flumen_model::error::Result;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

/// The loopback address of this process: one of 2^22 beside 127.0.0.1, as there can be so many processes.
fn own() -> Ipv4Addr {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, 64 | high & 0x3f, middle, low)
}

/// Listens on a port of its own.
pub(crate) fn listen() -> Result<TcpListener> {
    TcpListener::bind((own(), 0)).map_err(|error| failed("cannot find a free port", error))
}

/// So many addresses that nobody listens on, and nobody will but whom they are given to.
pub(crate) fn free(count: usize) -> Result<Vec<SocketAddr>> {
    let held = (0..count).map(|_| listen()).collect::<Result<Vec<_>>>()?;
    let address = |listener: &TcpListener| {
        listener.local_addr().map_err(|error| failed("cannot ask for a listener's port", error))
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
