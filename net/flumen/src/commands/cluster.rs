//! `flumen cluster status` and `flumen cluster check`: the nodes of a cluster, their leaderships and lag, and what the loss of one
//! more node would stop.

use super::node_client::NodeClient;
use super::status::{of_shard, of_shards};
use crate::cli::cluster::ClusterCheckArgs;
use crate::exit::Exit;
use crate::health::snapshot::{self, Cluster, Node};
use crate::health::{self, Check, Verdict};
use crate::print::table::{Align, Table};
use crate::print::{OutputFormat, units};
use flumen_client::Servers;
use flumen_model::{Code, Error, Result, ShardId};
use serde::Serialize;

#[derive(Serialize)]
struct Status {
    #[serde(flatten)]
    cluster: Cluster,
    healthy: bool,
    problems: Vec<String>,
    warnings: Vec<String>,
}

/// `flumen cluster status`
pub(crate) fn run(servers: &Servers, output: OutputFormat) -> Result<()> {
    let Some(cluster) = Cluster::gather(&of_shards(&mut NodeClient::connect(servers)?)?) else {
        let message = "this node is alone: `flumen status` shows what it does; start it with --peer, and \
                       others with --join";
        return Err(Error::new(Code::InvalidRequest, message));
    };
    output.print(&Status::of(cluster), Status::text);
    Ok(())
}

/// `flumen cluster check`
pub(crate) fn check(args: ClusterCheckArgs, servers: &Servers, output: OutputFormat) -> Result<Exit> {
    if args.restart == Some(None) && servers.addresses().len() > 1 {
        let message = "with several servers, name the node to restart, as in `--restart 2`";
        return Err(Error::new(Code::InvalidRequest, message));
    }
    let question = args.restart.map_or(Check::Healthy, Check::Restart);
    let verdict = health::check(NodeClient::connect(servers)?.server(), question)?;
    output.print(&verdict, |Verdict { ok, node, problems, warnings, .. }| {
        let head = match (node, ok) {
            (None, true) => "the cluster is healthy".to_owned(),
            (None, false) => "the cluster is not healthy".to_owned(),
            (Some(node), true) => format!("node {node} may restart now"),
            (Some(node), false) => format!("node {node} must not restart now"),
        };
        format!("{head}\n{}", findings(problems, warnings))
    });
    Ok(if verdict.ok { Exit::Ok } else { Exit::Retry })
}

/// A line for each problem and each warning.
pub(super) fn findings(problems: &[String], warnings: &[String]) -> String {
    let problems = problems.iter().map(|problem| format!("problem: {problem}\n"));
    problems.chain(warnings.iter().map(|warning| format!("warning: {warning}\n"))).collect()
}

/// Where the nodes of the cluster listen.
pub(super) fn addresses(node_client: &mut NodeClient) -> Result<Vec<String>> {
    let cluster = Cluster::of(snapshot::view(&[of_shard(node_client, ShardId(0))?]));
    Ok(cluster.nodes.into_iter().filter(|node| !node.away).filter_map(|node| node.native).collect())
}

impl Status {
    fn of(cluster: Cluster) -> Status {
        let problems: Vec<String> = cluster.problems().into_iter().map(|problem| problem.text).collect();
        Status { healthy: problems.is_empty(), problems, warnings: cluster.warnings(), cluster }
    }

    fn text(&self) -> String {
        let Status { cluster, healthy, problems, warnings } = self;
        format!(
            "cluster {}, {}\n\n{}\n{}{}",
            cluster.id,
            units::counted(cluster.partitions, "partition"),
            cluster.table(),
            findings(problems, warnings),
            cluster.fault_tolerance(*healthy)
        )
    }
}

impl Cluster {
    fn table(&self) -> Table {
        let mut table = Table::new(&[
            ("NODE", Align::Right),
            ("STATE", Align::Left),
            ("NATIVE", Align::Left),
            ("KAFKA", Align::Left),
            ("LEADS", Align::Right),
            ("BEHIND", Align::Right),
            ("ENTRIES", Align::Right),
            ("REPLICAS", Align::Right),
            ("VOTES", Align::Left),
            ("RACK", Align::Left),
        ]);
        let is = |node: &Node| match (node.away, node.leads) {
            (true, _) => "away",
            (false, None) => "silent",
            _ if Some(node.node) == self.controller => "controller",
            _ => "there",
        };
        for node in &self.nodes {
            // Only leaders know of lag, so without them 0 would be a guess.
            let is_measured = self.controller.is_some() && node.is_up();
            let lag = |count| units::if_known(count > 0 || is_measured, units::count(count));
            table.row([
                node.node.to_string(),
                if node.state == "active" {
                    is(node).to_owned()
                } else {
                    format!("{},{}", is(node), node.state)
                },
                node.native.clone().unwrap_or("-".to_owned()),
                node.kafka.join(","),
                node.leads.map_or(units::UNKNOWN.to_owned(), units::count),
                lag(node.behind),
                lag(node.entries_behind_max),
                units::count(node.replicas),
                if node.votes { "yes" } else { "no" }.to_owned(),
                node.rack.clone(),
            ]);
        }
        table
    }

    /// What stands still, and what one more dead node would mean.
    fn fault_tolerance(&self, is_healthy: bool) -> String {
        // One that was just lost is not away yet, but does not answer.
        let voters = || self.nodes.iter().filter(|node| node.votes);
        let online: Vec<_> = voters().filter(|node| node.is_up()).map(|node| node.node.to_string()).collect();
        let majority = voters().count() / 2 + 1;
        if self.controller.is_none() || online.len() < majority {
            return "most nodes that vote do not answer: nothing can be written; start the others, or see \
                    `flumen cluster recover`\n"
                .to_owned();
        }
        let mut lines = Vec::new();
        if online.len() == majority {
            lines.push(match &online[..] {
                [only] => format!(
                    "node {only} alone votes, and everything stops without it: from three nodes on any one \
                     may die"
                ),
                _ if voters().count() == self.nodes.len() => "no other node may die: nothing could be \
                                                              written then; start the one that is away"
                    .to_owned(),
                _ => format!(
                    "neither node {} may die: groups and changes would stop; start the one that is away",
                    online.join(" nor ")
                ),
            });
        }
        if self.stopped > 0 {
            let stopped = units::counted(self.stopped, "partition");
            lines.push(format!(
                "{stopped} cannot be written to: start the offline nodes, or wait for the catch-up"
            ));
        }
        let mut stop = self.stop_with.iter().filter(|(_, count)| **count > 0).peekable();
        if stop.peek().is_none() && online.len() > majority {
            lines.push(match is_healthy {
                true => "any one node more may die: nothing would stop".to_owned(),
                false => "the loss of another node may stop writes until these problems are over".to_owned(),
            });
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
        if !self.unfinalized.is_empty() {
            lines.push(format!(
                "off until they are needed, or `flumen cluster finalize`: {}",
                self.unfinalized.join(", ")
            ));
        }
        if !self.topics_with_one_replica.is_empty() {
            let topics = units::names(&self.topics_with_one_replica, self.topics_with_one_replica_count);
            lines.push(format!("topics with one replica, as they were asked for: {topics}"));
        }
        lines.into_iter().map(|line| line + "\n").collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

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

    /// The text when the nodes at some indexes respond.
    fn text(mut cluster: Cluster, responding: &[usize]) -> String {
        for node in responding {
            (cluster.nodes[*node].leads, cluster.nodes[*node].shards) = (Some(1), vec![json!({})]);
        }
        Status::of(cluster).text()
    }

    #[test]
    fn what_one_more_dead_node_would_stop_is_said_for_each() {
        let said = |stopped, stop_with, responding: &[usize]| {
            text(Cluster::of(&whole(stopped, stop_with)), responding)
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
        cluster.nodes[1].full = true;
        let said = text(cluster, &[0, 1, 2]);
        assert!(said.contains("node 2 has a full disk") && !said.contains("any one node more"), "{said}");
    }

    #[test]
    fn hundreds_of_topics_are_counted_and_not_listed() {
        let mut cluster = Cluster::of(&whole(0, json!({})));
        cluster.topics_with_one_replica = (0..100).map(|number| format!("topic-{number}")).collect();
        cluster.topics_with_one_replica_count = 305;
        let said = text(cluster, &[0, 1, 2]);
        assert!(said.lines().all(|line| line.len() < 160) && said.contains("300"), "{said}");
    }
}
