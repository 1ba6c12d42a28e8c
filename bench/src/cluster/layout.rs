//! The layout of a benchmark cluster: each node's directory and addresses, and the proxies between the nodes.

use super::proxy::PeerProxies;
use super::{Member, NODES};
use crate::address;
use crate::error::failed;
use flumen_model::error::Result;
use std::net::SocketAddr;
use std::path::Path;

/// Listeners of a node: native, Kafka, peers.
const LISTENERS: usize = 3;

/// Configures `count` nodes that connect to each other directly. The first three bootstrap the cluster, and
/// the others join it.
pub(super) fn members(dir: &Path, shards: u16, count: usize) -> Result<Vec<Member>> {
    let addresses = address::free(count * LISTENERS)?;
    let own = || (1..).zip(addresses.chunks(LISTENERS));
    let form: Vec<(u32, SocketAddr)> = own().take(NODES).map(|(number, at)| (number, at[2])).collect();
    let member = |(number, at): (u32, &[SocketAddr])| Member {
        number,
        data: dir.join(format!("node-{number}")),
        second_drive: None,
        native: at[0],
        kafka: at[1],
        peer: at[2],
        form: form.iter().copied().filter(|_| number as usize <= NODES).collect(),
        join: form.iter().map(|(_, at)| *at).filter(|_| number as usize > NODES).collect(),
        settings: &[],
        shards,
    };
    Ok(own().map(member).collect())
}

/// Routes the nodes' peer traffic through proxies that can block or delay it.
pub(super) fn connect(all: &mut [Member]) -> Result<PeerProxies> {
    let listeners = all.iter().map(|_| address::listen()).collect::<Result<Vec<_>>>()?;
    let reached = listeners.iter().map(|listener| listener.local_addr()).collect::<std::io::Result<Vec<_>>>();
    let reached = reached.map_err(|error| failed("failed to read a listener's port", error))?;
    let form: Vec<(u32, SocketAddr)> = (1..).zip(reached).collect();
    all.iter_mut().for_each(|member| member.form = form.clone());
    PeerProxies::open(listeners.into_iter().zip(all.iter().map(|member| member.peer)).collect())
}
