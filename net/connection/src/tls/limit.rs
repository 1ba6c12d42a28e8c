//! The limits on a listener's concurrent TLS handshakes. A connection over a limit waits for its turn and
//! holds only its first bytes, so that all the clients behind one address get in while other addresses
//! overtake them.

use flumen_io::local::{Semaphore, SemaphorePermit};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

/// The most concurrent handshakes. Each holds about 16 KiB, and at most 80 KiB.
pub(super) const HANDSHAKES_MAX: usize = 512;
/// The most concurrent handshakes from one address.
pub(super) const HANDSHAKES_PER_ADDRESS_MAX: usize = 64;

/// The limits of one listener.
pub(super) struct HandshakeLimit {
    all: Semaphore,
    /// The addresses that have a running or waiting handshake.
    addresses: RefCell<BTreeMap<IpAddr, Semaphore>>,
}

/// One connection's place in a [`HandshakeLimit`], released on drop.
pub(super) struct Turn<'a> {
    limit: &'a HandshakeLimit,
    address: IpAddr,
    /// `None` only during the drop.
    of_address: Option<Semaphore>,
    permits: Option<[SemaphorePermit; 2]>,
}

impl HandshakeLimit {
    pub(super) fn new() -> HandshakeLimit {
        HandshakeLimit { all: Semaphore::new(HANDSHAKES_MAX), addresses: RefCell::default() }
    }

    /// Waits until a client may run its handshake. Cancel-safe.
    pub(super) async fn acquire(&self, client: IpAddr) -> Turn<'_> {
        let address = network_of(client);
        let new = || Semaphore::new(HANDSHAKES_PER_ADDRESS_MAX);
        let of_address = self.addresses.borrow_mut().entry(address).or_insert_with(new).clone();
        let mut turn = Turn { limit: self, address, of_address: Some(of_address), permits: None };
        if let Some(of_address) = &turn.of_address {
            turn.permits = Some([of_address.acquire().await, self.all.acquire().await]);
        }
        turn
    }

    #[cfg(test)]
    pub(super) fn addresses(&self) -> usize {
        self.addresses.borrow().len()
    }
}

impl Turn<'_> {
    /// Whether other connections are waiting for a place that this one holds.
    pub(super) fn is_contended(&self) -> bool {
        self.limit.all.has_waiters() || self.of_address.as_ref().is_some_and(Semaphore::has_waiters)
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.permits = None;
        self.of_address = None;
        let mut addresses = self.limit.addresses.borrow_mut();
        if addresses.get(&self.address).is_some_and(|semaphore| !semaphore.is_shared()) {
            addresses.remove(&self.address);
        }
    }
}

/// The address that a client is counted under. An IPv6 host can use any address of its /64 network.
fn network_of(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}
