//! Peer address resolution. A host name may have several addresses, and a node may have moved since the
//! metadata last recorded its address. Every candidate is tried; the handshake verifies which node answers.

use flumen_engine::metadata::{Address, MetadataView, Node};
use flumen_model::{Code, Error, Kind, NodeId, Result};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::SocketAddr;

/// Resolves host names. Called on a node's cores, so it must not block.
pub trait Names: Debug + Send + Sync + 'static {
    /// The preferred address, as far as it is known now. A caller that gets none retries.
    fn resolve(&self, host: &str, port: u16) -> Option<SocketAddr>;

    /// All addresses, the preferred one first.
    fn resolve_all(&self, host: &str, port: u16) -> Vec<SocketAddr> {
        self.resolve(host, port).into_iter().collect()
    }
}

/// Runs `call` for each address of a host until one succeeds.
///
/// # Errors
/// A node's rejection, if there was one: it says more than an address where nothing listens. Otherwise the
/// last error.
pub(crate) async fn try_each<T>(
    resolver: &dyn Names,
    at: &Address,
    call: impl AsyncFn(SocketAddr) -> Result<T>,
) -> Result<T> {
    let mut failure = Error::new(Code::NotReady, format!("the host name {} is not resolved yet", at.host));
    for address in resolver.resolve_all(&at.host, at.port) {
        match call(address).await {
            Ok(result) => return Ok(result),
            Err(error) if failure.kind() != Kind::Invalid => failure = error,
            Err(_) => {}
        }
    }
    Err(failure)
}

/// Peer addresses that are not in the metadata. Without them, nodes that all moved at once could never elect
/// the controller that records their new addresses.
#[derive(Debug, Default)]
pub(crate) struct DiscoveredAddresses(BTreeMap<NodeId, Discovery>);

#[derive(Debug)]
struct Discovery {
    address: Address,
    /// The address that the metadata had at the time.
    outdated: Option<Address>,
}

impl DiscoveredAddresses {
    pub(crate) fn get(&self, node: NodeId) -> Option<&Address> {
        self.0.get(&node).map(|discovery| &discovery.address)
    }

    /// Records where a member has just proven to be.
    pub(crate) fn note(&mut self, resolver: &dyn Names, node: &Node, address: Address) {
        let resolve = |at: &Address| resolver.resolve_all(&at.host, at.port);
        let is_recorded = node.peer_address().is_some_and(|recorded| {
            *recorded == address || resolve(&address).iter().any(|one| resolve(recorded).contains(one))
        });
        if is_recorded {
            self.0.remove(&node.id);
        } else if self.get(node.id) != Some(&address) {
            tracing::info!(node = node.id.0, %address, "found a node at a new address");
            self.0.insert(node.id, Discovery { address, outdated: node.peer_address().cloned() });
        }
    }

    /// Drops the addresses of nodes that have announced one since, or were removed.
    pub(crate) fn prune(&mut self, view: &MetadataView) {
        self.0.retain(|id, discovery| {
            view.node(*id).is_some_and(|node| node.peer_address() == discovery.outdated.as_ref())
        });
    }
}
