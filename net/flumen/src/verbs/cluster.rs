//! `flumen cluster status`: the nodes of a cluster, who leads what, who lags behind, and what one more dead node would stop.
//! One node is asked who the others are, then each says what it leads.

use super::ask::Ask;
use super::status::of_shard;
use crate::print::table::{Side, Table};
use crate::print::{Form, units};
use flumen_client::Servers;
use flumen_model::{Code, Error, Result, ShardId};
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// A cluster as its nodes tell it together.
#[derive(Serialize, Default)]
struct Cluster {
    id: String,
    controller: Option<u64>,
    coordinator: Option<u64>,
    nodes: Vec<Node>,
    partitions: u64,
    /// Partitions that nobody can write to: most of their replicas are away.
    stopped: u64,
    /// By node: partitions that would stop if it died now.
    stop_with: BTreeMap<String, u64>,
    /// Topics that asked for one replica: they stop with its node.
    topics_with_one_replica: Vec<String>,
    /// By node: partitions whose acked records only its disk is sure to have.
    lost_with: BTreeMap<String, u64>,
    /// Partitions that are on their way to other replicas.
    moving: u64,
    /// What this release can do and the cluster has not turned on.
    unfinalized: Vec<String>,
}

#[derive(Serialize, Default)]
struct Node {
    node: u64,
    away: bool,
    /// Active, draining, leaving or lost.
    state: String,
    /// On the metadata and the offsets of groups.
    votes: bool,
    rack: String,
    replicas: u64,
    native: Option<String>,
    kafka: Vec<String>,
    /// Groups that it leads; unknown while it does not answer.
    leads: Option<u64>,
    /// Its replicas that lack something, and the most entries that one of them lacks, as their leaders see it.
    behind: u64,
    entries_behind_max: u64,
    /// Its disk takes no more records.
    full: bool,
}

pub(crate) fn run(servers: &Servers, form: Form) -> Result<()> {
    let mut ask = Ask::connect(servers)?;
    let first = of_shard(&mut ask, ShardId(0))?;
    let Some(whole) = first.pointer("/cluster/whole") else {
        let message = "this node is alone: `flumen status` shows what it does; start it with --peer, and \
                       others with --join";
        return Err(Error::new(Code::InvalidRequest, message));
    };
    let mut cluster = Cluster::of(whole);
    for at in 0..cluster.nodes.len() {
        let address = cluster.nodes[at]
            .native
            .as_ref()
            .filter(|_| !cluster.nodes[at].away)
            .and_then(|native| native.parse().ok());
        let Some(shards) = address.and_then(|address| shards_of(&address).ok()) else { continue };
        cluster.nodes[at].leads = Some(shards.iter().map(|shard| number(shard, "/cluster/leads")).sum());
        cluster.nodes[at].full = shards.iter().any(|shard| shard["full"] == true);
        shards.iter().for_each(|shard| cluster.note_behind(shard));
    }
    form.answer(&cluster, Cluster::text);
    Ok(())
}

/// Where the nodes of the cluster listen.
pub(super) fn addresses(ask: &mut Ask) -> Result<Vec<String>> {
    let cluster = Cluster::of(&of_shard(ask, ShardId(0))?["cluster"]["whole"]);
    Ok(cluster.nodes.into_iter().filter(|node| !node.away).filter_map(|node| node.native).collect())
}

/// What each shard of a node says of itself.
fn shards_of(servers: &Servers) -> Result<Vec<Value>> {
    let mut ask = Ask::connect(servers)?;
    (0..ask.hello().shards).map(|shard| of_shard(&mut ask, ShardId(shard))).collect()
}

fn number(value: &Value, pointer: &str) -> u64 {
    value.pointer(pointer).and_then(Value::as_u64).unwrap_or(0)
}

fn words(value: &Value) -> Vec<String> {
    value.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

impl Cluster {
    fn of(whole: &Value) -> Cluster {
        let by_node = |key: &str| {
            whole[key]
                .as_object()
                .into_iter()
                .flatten()
                .map(|(node, count)| (node.clone(), number(count, "")))
                .collect()
        };
        let nodes = whole["nodes"].as_array().into_iter().flatten().map(|node| Node {
            node: number(node, "/node"),
            away: node["away"].as_bool().unwrap_or(false),
            native: node["native"].as_str().map(str::to_owned),
            kafka: words(&node["kafka"]),
            state: node["state"].as_str().unwrap_or("active").to_owned(),
            votes: whole["voters"].as_array().is_none_or(|voters| voters.contains(&node["node"])),
            rack: node["rack"].as_str().unwrap_or_default().to_owned(),
            replicas: number(node, "/replicas"),
            ..Node::default()
        });
        Cluster {
            id: whole["id"].as_str().unwrap_or_default().to_owned(),
            controller: whole["controller"].as_u64(),
            coordinator: whole["coordinator"].as_u64(),
            nodes: nodes.collect(),
            partitions: number(whole, "/partitions"),
            stopped: number(whole, "/stopped"),
            stop_with: by_node("stop_with"),
            lost_with: by_node("lost_with"),
            moving: number(whole, "/moving"),
            unfinalized: words(&whole["unfinalized"]),
            topics_with_one_replica: words(&whole["topics_with_one_replica"]),
        }
    }

    /// Adds what the leaders on one shard say of their followers.
    fn note_behind(&mut self, shard: &Value) {
        for behind in shard.pointer("/cluster/behind").and_then(Value::as_array).into_iter().flatten() {
            let node = number(behind, "/node");
            if let Some(node) = self.nodes.iter_mut().find(|known| known.node == node) {
                node.behind += number(behind, "/replicas");
                node.entries_behind_max = node.entries_behind_max.max(number(behind, "/entries_max"));
            }
        }
    }

    fn text(&self) -> String {
        let mut table = Table::new(&[
            ("NODE", Side::Right),
            ("STATE", Side::Left),
            ("NATIVE", Side::Left),
            ("KAFKA", Side::Left),
            ("LEADS", Side::Right),
            ("BEHIND", Side::Right),
            ("ENTRIES", Side::Right),
            ("REPLICAS", Side::Right),
            ("VOTES", Side::Left),
            ("RACK", Side::Left),
        ]);
        let is = |node: &Node| match (node.away, node.leads) {
            (true, _) => "away",
            (false, None) => "silent",
            _ if Some(node.node) == self.controller => "controller",
            _ => "there",
        };
        for node in &self.nodes {
            table.row([
                node.node.to_string(),
                if node.state == "active" {
                    is(node).to_owned()
                } else {
                    format!("{},{}", is(node), node.state)
                },
                node.native.clone().unwrap_or("-".to_owned()),
                node.kafka.join(","),
                node.leads.map_or("-".to_owned(), units::count),
                units::count(node.behind),
                units::count(node.entries_behind_max),
                units::count(node.replicas),
                if node.votes { "yes" } else { "no" }.to_owned(),
                node.rack.clone(),
            ]);
        }
        format!(
            "cluster {}, {}\n\n{table}\n{}",
            self.id,
            units::counted(self.partitions, "partition"),
            self.prospects()
        )
    }

    /// What stands still, and what one more dead node would mean.
    fn prospects(&self) -> String {
        // One that was just lost is not away yet, but does not answer.
        let voters = || self.nodes.iter().filter(|node| node.votes);
        let there: Vec<_> = voters()
            .filter(|node| !node.away && node.leads.is_some())
            .map(|node| node.node.to_string())
            .collect();
        let majority = voters().count() / 2 + 1;
        if self.controller.is_none() || there.len() < majority {
            return "most nodes that vote do not answer: nothing can be written; start the others, or see \
                    `flumen cluster recover`\n"
                .to_owned();
        }
        let mut lines = Vec::new();
        if there.len() == majority {
            lines.push(match &there[..] {
                [only] => format!(
                    "node {only} alone votes, and everything stops without it: from three nodes on any one \
                     may die"
                ),
                _ if voters().count() == self.nodes.len() => "no other node may die: nothing could be \
                                                              written then; start the one that is away"
                    .to_owned(),
                _ => format!(
                    "neither node {} may die: groups and changes would stop; start the one that is away",
                    there.join(" nor ")
                ),
            });
        }
        if self.stopped > 0 {
            let stopped = units::counted(self.stopped, "partition");
            lines.push(format!("{stopped} cannot be written to: start the nodes that are away"));
        }
        let mut stop = self.stop_with.iter().filter(|(_, count)| **count > 0).peekable();
        let is_in_doubt = self.nodes.iter().any(|node| node.full || (!node.away && node.leads.is_none()));
        lines.extend(self.nodes.iter().filter(|node| node.full).map(|Node { node, .. }| {
            format!("node {node} has a full disk: its partitions would take no records if another one died")
        }));
        if stop.peek().is_none() && there.len() > majority && !is_in_doubt {
            lines.push("any one node more may die: nothing would stop".to_owned());
        }
        lines.extend(stop.map(|(node, count)| {
            format!("if node {node} died now, {} would stop", units::counted(*count, "partition"))
        }));
        lines.extend(self.lost_with.iter().map(|(node, count)| {
            format!(
                "if node {node} lost its disk now, acked records of {} could be lost",
                units::counted(*count, "partition")
            )
        }));
        if self.moving > 0 {
            lines.push(format!("on the way to other replicas: {}", units::counted(self.moving, "partition")));
        }
        if !self.unfinalized.is_empty() {
            lines.push(format!(
                "off until they are needed, or `flumen cluster finalize`: {}",
                self.unfinalized.join(", ")
            ));
        }
        if !self.topics_with_one_replica.is_empty() {
            let topics = self.topics_with_one_replica.join(", ");
            lines.push(format!("topics with one replica, as they were asked for: {topics}"));
        }
        lines.join("\n") + "\n"
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn whole(stopped: u64, stop_with: Value) -> Value {
        json!({
            "id": "c", "controller": 2, "coordinator": 1, "partitions": 8, "stopped": stopped, "stop_with": stop_with,
            "topics_with_one_replica": ["scratch"],
            "nodes": [
                { "node": 1, "away": false, "native": "127.0.0.1:1", "kafka": ["127.0.0.1:2"] },
                { "node": 2, "away": false, "native": null, "kafka": null },
                { "node": 3, "away": false, "native": null, "kafka": null },
            ],
        })
    }

    #[test]
    fn what_one_more_dead_node_would_stop_is_said_for_each() {
        let said = |stopped, stop_with, answering: &[usize]| {
            let mut cluster = Cluster::of(&whole(stopped, stop_with));
            answering.iter().for_each(|node| cluster.nodes[*node].leads = Some(1));
            cluster.text()
        };
        let all = said(0, json!({ "1": 0 }), &[0, 1, 2]);
        assert!(all.contains("any one node more may die"), "{all}");
        assert!(all.contains("one replica, as they were asked for: scratch"), "{all}");
        let two = said(0, json!({ "1": 0 }), &[0, 2]);
        assert!(two.contains("no other node may die"), "{two}");
        let one = said(0, json!({ "1": 0 }), &[0]);
        assert!(one.contains("nothing can be written"), "{one}");
        let said = said(2, json!({ "1": 5 }), &[0, 1, 2]);
        assert!(said.contains("if node 1 died now, 5 partitions would stop"), "{said}");
        assert!(said.contains("2 partitions cannot be written to"), "{said}");
    }

    #[test]
    fn no_other_node_may_die_beside_one_that_is_full() {
        let mut cluster = Cluster::of(&whole(0, json!({})));
        cluster.nodes.iter_mut().for_each(|node| (node.leads, node.full) = (Some(1), node.node == 2));
        let said = cluster.text();
        assert!(said.contains("node 2 has a full disk") && !said.contains("any one node more"), "{said}");
    }

    #[test]
    fn a_node_is_as_far_behind_as_the_leader_that_says_most() {
        let mut cluster = Cluster::of(&whole(0, json!({})));
        for entries in [7, 3] {
            let behind = json!([{ "node": 2, "replicas": 1, "entries_max": entries }]);
            cluster.note_behind(&json!({ "cluster": { "behind": behind } }));
        }
        assert_eq!((cluster.nodes[1].behind, cluster.nodes[1].entries_behind_max), (2, 7));
    }
}
