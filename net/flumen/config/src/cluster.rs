//! Cluster settings: their value types and the constraints between them. No I/O.

use super::Config;
use super::units::{AddressOrOff, ValueType, invalid_value, quoted};
use flumen_model::NodeId;
use flumen_model::node::limits::{FAILOVER_REPLICAS, NAME_BYTES_MAX, REPLICAS_MAX};
use flumen_node::{Address, Advertised};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The size of an initial cluster. With two nodes, the failure of either would stop it.
const INITIAL_NODES: usize = 3;
const INITIAL_CLUSTER_SYNTAX: &str = "the peer addresses of three nodes with the ids 1, 2 and 3, such as \
    1=node1:9300,2=node2:9300,3=node3:9300, or off";

/// The peer host and port of each node, by node id.
pub(crate) type Members = BTreeMap<u32, (String, u16)>;

/// The initial cluster members.
pub(super) struct InitialCluster;

impl ValueType<Members> for InitialCluster {
    const NAME: &'static str = "list of NUMBER=HOST:PORT, or \"off\"";
    fn parse(text: &str) -> Result<Members, String> {
        let mut members = Members::new();
        if text.trim() == "off" {
            return Ok(members);
        }
        for part in text.split(',') {
            let (number, at) =
                part.split_once('=').ok_or_else(|| invalid_value(text, INITIAL_CLUSTER_SYNTAX))?;
            let number = number.trim().parse().map_err(|_| invalid_value(text, INITIAL_CLUSTER_SYNTAX))?;
            let at = host_and_port(at).ok_or_else(|| invalid_value(text, INITIAL_CLUSTER_SYNTAX))?;
            if members.values().any(|known| *known == at) || members.insert(number, at).is_some() {
                return Err(invalid_value(text, "three nodes with distinct ids and addresses"));
            }
        }
        match members.keys().copied().eq(1..=INITIAL_NODES as u32) {
            true => Ok(members),
            false => Err(invalid_value(text, INITIAL_CLUSTER_SYNTAX)),
        }
    }
    fn literal(value: &Members) -> String {
        let one = |(number, (host, port)): (&u32, &(String, u16))| match host.contains(':') {
            true => format!("{number}=[{host}]:{port}"),
            false => format!("{number}={host}:{port}"),
        };
        let all: Vec<String> = value.iter().map(one).collect();
        quoted(if all.is_empty() { "off".to_owned() } else { all.join(",") }.as_str())
    }
}

/// The peer addresses of a cluster to join.
pub(super) struct Join;

impl ValueType<Vec<Address>> for Join {
    const NAME: &'static str = "list of HOST:PORT, or \"off\"";

    fn parse(text: &str) -> Result<Vec<Address>, String> {
        let parts = text.split(',').filter(|_| text.trim() != "off");
        let all: Option<_> =
            parts.map(|part| host_and_port(part).map(|(host, port)| Address { host, port })).collect();
        all.ok_or_else(|| {
            invalid_value(text, "the peer addresses of running nodes, such as node1:9300,node2:9300, or off")
        })
    }

    fn literal(value: &Vec<Address>) -> String {
        let all: Vec<String> = value.iter().map(Address::to_string).collect();
        quoted(if all.is_empty() { "off".to_owned() } else { all.join(",") }.as_str())
    }
}

/// The name of a rack.
pub(super) struct Rack;

impl ValueType<String> for Rack {
    const NAME: &'static str = "name";

    fn parse(text: &str) -> Result<String, String> {
        match text.len() <= NAME_BYTES_MAX && !text.contains(char::is_control) {
            true => Ok(text.trim().to_owned()),
            false => Err(invalid_value(text, "a short name, such as eu-west-1a")),
        }
    }

    fn literal(value: &String) -> String {
        quoted(value)
    }
}

/// Parses a host and port. `localhost` becomes 127.0.0.1, as it does for listen addresses.
fn host_and_port(text: &str) -> Option<(String, u16)> {
    let Ok(Some(Advertised { host, port: Some(port) })) = super::units::AdvertisedOrAuto::parse(text) else {
        return None;
    };
    Some((if host == "localhost" { "127.0.0.1".to_owned() } else { host }, port))
}

/// A node id, or `auto`.
pub(super) struct NodeNumber;

impl ValueType<Option<u32>> for NodeNumber {
    const NAME: &'static str = "number or \"auto\"";
    fn parse(text: &str) -> Result<Option<u32>, String> {
        match text.trim() {
            "auto" => Ok(None),
            number => match number.parse() {
                Ok(number @ 1..) => Ok(Some(number)),
                _ => Err(invalid_value(text, "a number of at least 1, or auto")),
            },
        }
    }
    fn literal(value: &Option<u32>) -> String {
        value.map_or_else(|| quoted("auto"), |number| number.to_string())
    }
}

impl Config {
    /// This node's id, if the configuration determines it.
    pub fn number(&self) -> Option<NodeId> {
        let is_here = |(host, port): &(String, u16)| {
            let ip = host.parse();
            ip.is_ok_and(|ip| self.peer == Some(SocketAddr::new(ip, *port)))
        };
        let found = || self.initial_cluster.iter().find(|(_, at)| is_here(at)).map(|(number, _)| *number);
        self.node
            .or_else(found)
            .filter(|number| self.initial_cluster.is_empty() || self.initial_cluster.contains_key(number))
            .map(NodeId)
    }

    /// The constraints on the cluster settings: for each, whether it holds and the error message if not.
    pub(super) fn cluster_rules(&self) -> [(bool, String); 9] {
        let is_cluster = self.peer.is_some();
        let has_initial_cluster = !self.initial_cluster.is_empty();
        let peer = AddressOrOff::literal(&self.peer);
        [
            (
                is_cluster || (!has_initial_cluster && self.join.is_empty()),
                "initial_cluster and join require peer, the listen address for the other nodes (--peer \
                 HOST:PORT)"
                    .to_owned(),
            ),
            (
                !has_initial_cluster || self.join.is_empty(),
                "initial_cluster creates a cluster and join enters an existing one; set only one of them"
                    .to_owned(),
            ),
            (
                self.peer.is_none_or(|peer| {
                    has_initial_cluster
                        || (peer.port() > 0
                            && (self.peer_advertised.is_some() || !peer.ip().is_unspecified()))
                }),
                format!(
                    "peer = {peer} cannot be advertised to the other nodes; give it a port, and either \
                     a specific address or peer_advertised"
                ),
            ),
            (
                [1, FAILOVER_REPLICAS, REPLICAS_MAX].contains(&self.limits.default_replicas),
                "default_replicas must be 1, 3 or 5: with two replicas, the failure of either stops the \
                 partition"
                    .to_owned(),
            ),
            (
                self.limits.catch_up_bytes_per_second >= 1024,
                "limits.catch_up_bytes_per_second must be at least 1 KiB".to_owned(),
            ),
            (
                !has_initial_cluster || self.number().is_some(),
                format!(
                    "initial_cluster does not contain this node's peer address {peer}; set node to \
                     this node's id (--node 1)"
                ),
            ),
            (
                self.peer.is_none_or(|peer| peer.ip().is_loopback())
                    || self.peer_secret_file.is_some()
                    || self.security.is_some(),
                format!(
                    "peer = {peer} is reachable from other machines, and any host that connects to it \
                     could vote; run `flumen security init` and pass --security, or give all nodes the \
                     same secret with peer_secret_file (--peer-secret-file)"
                ),
            ),
            (
                !is_cluster || self.native_advertised.is_some() || !self.native.ip().is_unspecified(),
                "native listens on all interfaces, so the address to advertise to clients is unknown; \
                 set native_advertised"
                    .to_owned(),
            ),
            (
                !(is_cluster && self.broker_per_core),
                "broker_per_core requires a standalone node: in a cluster, each node is one broker"
                    .to_owned(),
            ),
        ]
    }
}
