//! How a node stands in its cluster, as a part of what its shards say of themselves: each what it leads and who lags behind,
//! shard 0 also the nodes and what the loss of one more would mean. Nothing of a node that is alone.

use flumen_engine::metadata::{Address, MetadataView, Node};
use flumen_engine::{Feature, Shard};
use flumen_io::Host;
use flumen_model::{GroupId, NodeId};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Topics that are named at most.
const TOPICS_NAMED_MAX: usize = 100;

pub(crate) fn of_shard<H: Host>(shard: &Shard<H>) -> Value {
    let view = shard.view();
    if !view.is_cluster() {
        return Value::Null;
    }
    let standing = shard.standing();
    let behind = standing.behind.iter().map(|(node, behind)| {
        json!({ "node": node.0, "replicas": behind.replicas, "entries_max": behind.entries_max })
    });
    let mut value = json!({
        "leads": standing.leads,
        "leaderless": standing.leaderless,
        "behind": behind.collect::<Vec<_>>(),
        "records_missing": shard.records_missing(),
    });
    if shard.control().is_some() {
        value["whole"] = whole(shard, &view);
    }
    value
}

/// What shard 0 knows of all nodes.
fn whole<H: Host>(shard: &Shard<H>, view: &MetadataView) -> Value {
    let standing = view.standing(|node| view.node(node).is_some_and(|node| !node.away));
    let by_node = |counts: &BTreeMap<NodeId, usize>| {
        Value::from_iter(counts.iter().map(|(node, count)| (node.to_string(), *count)))
    };
    let single = view.topics().filter(|topic| topic.partitions.iter().any(|partition| partition.is_single));
    let mut held: BTreeMap<NodeId, usize> = BTreeMap::new();
    view.partitions()
        .flat_map(|partition| &partition.replicas)
        .for_each(|replica| *held.entry(replica.node).or_default() += 1);
    json!({
        "id": view.birth().map(|birth| birth.cluster.to_string()),
        "controller": shard.leader_of(GroupId::METADATA).map(|node| node.0),
        "coordinator": shard.leader_of(GroupId::POSITIONS).map(|node| node.0),
        "nodes": view.nodes().iter().map(|node| of_node(node, held.get(&node.id).copied().unwrap_or(0))).collect::<Vec<_>>(),
        "partitions": view.partition_count(),
        "stopped": standing.stopped,
        "stop_with": by_node(&standing.stop_with),
        "lost_with": by_node(&standing.lost_with),
        "voters": shard.voters().iter().map(|node| node.0).collect::<Vec<_>>(),
        "moving": view.partitions().filter(|partition| partition.moving.is_some()).count(),
        "unfinalized": shard.unfinalized().map(Feature::what).collect::<Vec<_>>(),
        "replicas_missing": standing.replicas_missing,
        "topics_with_one_replica":
            single.take(TOPICS_NAMED_MAX).map(|topic| topic.name.as_str()).collect::<Vec<_>>(),
    })
}

fn of_node(node: &Node, replicas: usize) -> Value {
    let at = Address::to_string;
    let addresses = node.addresses.as_ref();
    json!({
        "node": node.id.0,
        "away": node.away,
        "state": format!("{:?}", node.state).to_lowercase(),
        "rack": node.rack,
        "replicas": replicas,
        "native": addresses.map(|addresses| at(&addresses.native)),
        "peers": addresses.map(|addresses| at(&addresses.peers)),
        "kafka": addresses.map(|addresses| addresses.kafka.iter().map(at).collect::<Vec<_>>()),
    })
}
