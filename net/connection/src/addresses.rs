//! The limit on the connections from one client address.

use crate::{LogLimit, Permit};
use flumen_io::Mono;
use flumen_model::node::limits::Limits;
use flumen_model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

/// The connections of each address, on the core that accepts them. Each permit holds a reference, so a
/// connection that closes on another core needs no message.
#[derive(Default)]
pub struct ClientAddresses {
    open: RefCell<BTreeMap<IpAddr, Weak<()>>>,
    /// At this size, the addresses without a connection are removed.
    prune_at: Cell<usize>,
    log: LogLimit,
}

impl ClientAddresses {
    /// Counts a new connection for as long as its permit exists.
    ///
    /// # Errors
    /// `LimitReached`, which is also logged.
    pub fn admit(&self, permit: Permit, address: IpAddr, limits: &Limits, now: Mono) -> Result<Permit> {
        let address = address.to_canonical();
        let limit = limits.connections_per_address_overrides.of(address, limits.connections_per_address_max);
        let mut open = self.open.borrow_mut();
        if open.get(&address).map_or(0, Weak::strong_count) >= limit {
            let message = format!(
                "{address} has reached its limit of {limit} connections; close some, or raise \
                 limits.connections_per_address_max or limits.connections_per_address_overrides"
            );
            if let Some(suppressed) = self.log.admit(now, address, "") {
                tracing::warn!(
                    suppressed = (suppressed > 0).then_some(suppressed),
                    "refused a connection: {message}"
                );
            }
            return Err(Error::new(Code::LimitReached, message));
        }
        if open.len() >= self.prune_at.get() {
            open.retain(|_, count| count.strong_count() > 0);
            self.prune_at.set(2 * open.len());
        }
        let count = open.get(&address).and_then(Weak::upgrade).unwrap_or_default();
        open.insert(address, Arc::downgrade(&count));
        Ok(permit.counted_in(count))
    }
}
