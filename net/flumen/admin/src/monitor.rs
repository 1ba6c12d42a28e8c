//! The source of `flumen top`, `flumen client list` and the web console. It reads the status and the activity
//! of every shard of every node, over native connections that it keeps open.

mod overview;
#[cfg(test)]
mod tests;

pub use overview::{ClientRow, Latency, Overview, Percentiles, SettingRow};

use crate::health::snapshot::{Cluster, Connect, node_id, view};
use crate::node_client::now;
use crate::status;
use flumen_client::Settings;
use flumen_client::blocking::RawConnection;
use flumen_engine::activity::{ActivityEntry, ClientActivity, ShardActivity, TopicActivity};
use flumen_model::{Code, Error, Result, ShardId};
use flumen_wire::StatusRequest;
use flumen_wire::node::ActivityRequest;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

const CLIENT_ID: &str = "flumen-monitor";
/// A node that takes longer for a connection or a request is left out of the sample.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The client settings of monitoring connections.
pub fn settings() -> Settings {
    Settings {
        client_id: CLIENT_ID.to_owned(),
        connect_timeout: TIMEOUT,
        request_timeout: TIMEOUT,
        ..Settings::default()
    }
}

/// The state and the counters of a cluster at one moment.
#[derive(Default)]
pub struct Sample {
    time_ms: i64,
    pub cluster: Cluster,
    nodes: BTreeMap<u64, NodeSample>,
}

impl Sample {
    /// The space on the drive of a node's shard.
    pub fn disk(&self, node: u64, shard: usize) -> Option<flumen_engine::activity::DiskSpace> {
        self.nodes.get(&node)?.shards.get(shard)?.load.disk
    }
}

#[derive(Default)]
struct NodeSample {
    shards: Vec<ShardSample>,
    /// Not by shard, because a connection can migrate.
    clients: BTreeMap<(SocketAddr, String), ClientActivity>,
}

#[derive(Default)]
struct ShardSample {
    load: ShardActivity,
    topics: BTreeMap<String, TopicActivity>,
}

/// The status of each shard of a node, and the node's activity.
type NodeResponse = (Vec<Value>, NodeSample);

/// Takes samples of a cluster.
pub struct Monitor {
    /// The addresses from which the members are read. The one that responded last is first.
    seeds: Vec<String>,
    connect: Box<Connect<'static>>,
    connections: BTreeMap<String, Vec<RawConnection>>,
}

impl Monitor {
    pub fn new(seeds: Vec<String>, connect: Box<Connect<'static>>) -> Monitor {
        Monitor { seeds, connect, connections: BTreeMap::new() }
    }

    /// Blocks until every node has responded or timed out. Fails only if none responds.
    pub fn sample(&mut self) -> Result<Sample> {
        let (local, activity) = self.poll_seed()?;
        let first = node_id(&local);
        let known = Cluster::of(view(&local));
        let others = known
            .nodes
            .iter()
            .filter(|node| (!node.offline || known.controller.is_none()) && Some(node.node) != first);
        let others: BTreeMap<String, u64> =
            others.filter_map(|node| Some((node.native.clone()?, node.node))).collect();
        self.connections.retain(|address, _| others.contains_key(address) || *address == self.seeds[0]);
        for address in others.keys() {
            self.connections.entry(address.clone()).or_default();
            if !self.seeds.contains(address) {
                self.seeds.push(address.clone());
            }
        }
        let connect = &*self.connect;
        let (statuses, mut nodes): (_, BTreeMap<_, _>) = std::thread::scope(|scope| {
            let polls = self.connections.iter_mut().filter_map(|(address, open)| {
                Some((*others.get(address)?, scope.spawn(move || poll(address, open, connect))))
            });
            let responses = Vec::from_iter(polls)
                .into_iter()
                .filter_map(|(node, poll)| Some((node, poll.join().ok()?.ok()?)));
            responses.map(|(node, (status, activity))| ((node, status), (node, activity))).unzip()
        });
        nodes.extend(first.map(|node| (node, activity)));
        let cluster = if view(&local).is_null() {
            crate::health::standalone_node(local)
        } else {
            Cluster::merge(&local, statuses)
        };
        Ok(Sample { time_ms: now().0, cluster, nodes })
    }

    fn poll_seed(&mut self) -> Result<NodeResponse> {
        let mut first_error = None;
        for _ in 0..self.seeds.len() {
            let address = &self.seeds[0];
            match poll(address, self.connections.entry(address.clone()).or_default(), &*self.connect) {
                Ok(response) => return Ok(response),
                Err(error) => first_error = first_error.or(Some(error)),
            }
            self.seeds.rotate_left(1);
        }
        Err(first_error.unwrap_or_else(|| Error::new(Code::Closed, "no server was given")))
    }
}

/// The node may have closed an idle connection, so a failure on an old one is retried.
fn poll(address: &str, open: &mut Vec<RawConnection>, connect: &Connect<'_>) -> Result<NodeResponse> {
    let was_open = !open.is_empty();
    match poll_shards(address, open, connect).inspect_err(|_| open.clear()) {
        Err(error) if was_open && error.code != Code::Timeout => poll(address, open, connect),
        result => result,
    }
}

fn poll_shards(address: &str, open: &mut Vec<RawConnection>, connect: &Connect<'_>) -> Result<NodeResponse> {
    while open.len() < open.first().map_or(1, |first| first.hello().shards.into()) {
        open.push(connect(address, Some(ShardId(open.len() as u16)), &settings())?);
    }
    let (mut statuses, mut node) = NodeResponse::default();
    for connection in open {
        statuses.push(status::parse(connection.hello().shard, &connection.call(&StatusRequest {})?.json)?);
        node.read_shard(connection)?;
    }
    Ok((statuses, node))
}

impl NodeSample {
    fn read_shard(&mut self, connection: &mut RawConnection) -> Result<()> {
        let mut shard = ShardSample::default();
        let mut next = Some(0);
        while let Some(from) = next {
            let page = connection.call(&ActivityRequest { from })?;
            // A later release may have further kinds of entries.
            for entry in
                page.entries.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok())
            {
                match entry {
                    ActivityEntry::Shard(load) => shard.load = *load,
                    ActivityEntry::Topic(topic) => drop(shard.topics.insert(topic.name.clone(), topic)),
                    ActivityEntry::Client(client) => {
                        drop(self.clients.insert((client.address, client.identity.protocol.clone()), client))
                    }
                }
            }
            next = Some(page.next).filter(|next| *next > from);
        }
        self.shards.push(shard);
        Ok(())
    }
}
