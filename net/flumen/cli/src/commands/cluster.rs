//! `flumen cluster status` and `flumen cluster check`: the nodes of a cluster, their leaderships and lag, and
//! the effect of one more node failure.

use crate::args::cluster::ClusterCheckArgs;
use crate::exit::Exit;
use crate::print::table::{Align, Table};
use crate::print::{OutputFormat, units};
use flumen_admin::health::snapshot::{self, Cluster, Node};
use flumen_admin::health::{self, Check, Verdict};
use flumen_admin::node_client::{NodeClient, connect};
use flumen_admin::status::{of_shard, of_shards};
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
    output.print(&Status::of(gather(servers)?), Status::text);
    Ok(())
}

pub(super) fn gather(servers: &Servers) -> Result<Cluster> {
    Cluster::gather(&of_shards(&mut NodeClient::connect(servers)?)?, &connect).ok_or_else(|| {
        let message = "this is a standalone node; use `flumen status`, or create a cluster by starting it \
            with --peer and other nodes with --join";
        Error::new(Code::InvalidRequest, message)
    })
}

/// `flumen cluster check`
pub(crate) fn check(args: ClusterCheckArgs, servers: &Servers, output: OutputFormat) -> Result<Exit> {
    if args.restart == Some(None) && servers.addresses().len() > 1 {
        let message = "with several servers, name the node to restart, as in `--restart 2`";
        return Err(Error::new(Code::InvalidRequest, message));
    }
    let kind = args.restart.map_or(Check::Healthy, Check::Restart);
    let verdict = health::check(NodeClient::connect(servers)?.server(), kind, &connect, false)?;
    output.print(&verdict, |Verdict { ok, node, problems, warnings, .. }| {
        let head = match (node, ok) {
            (None, true) if !warnings.is_empty() => {
                format!(
                    "the cluster is healthy, but has {}",
                    units::counted(warnings.len() as u64, "warning")
                )
            }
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

/// The native addresses of the cluster's online nodes.
pub(super) fn addresses(node_client: &mut NodeClient) -> Result<Vec<String>> {
    let cluster = Cluster::of(snapshot::view(&[of_shard(node_client, ShardId(0))?]));
    Ok(cluster.nodes.into_iter().filter(|node| !node.offline).filter_map(|node| node.native).collect())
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
            table(cluster,),
            findings(problems, warnings),
            fault_tolerance(cluster, *healthy)
        )
    }
}

fn table(cluster: &Cluster) -> Table {
    let mut table = Table::new(&[
        ("NODE", Align::Right),
        ("STATE", Align::Left),
        ("NATIVE", Align::Left),
        ("KAFKA", Align::Left),
        ("LEADS", Align::Right),
        ("LAGGING", Align::Right),
        ("MAX LAG", Align::Right),
        ("REPLICAS", Align::Right),
        ("VOTER", Align::Left),
        ("RACK", Align::Left),
    ]);
    let liveness = |node: &Node| match (node.offline, node.leads) {
        (true, _) => "offline",
        (false, None) => "unreachable",
        _ if Some(node.node) == cluster.controller => "controller",
        _ => "online",
    };
    for node in &cluster.nodes {
        // Only leaders know the lag, so without them 0 would be a guess.
        let is_measured = cluster.controller.is_some() && node.is_up();
        let lag = |count| units::if_known(count > 0 || is_measured, units::count(count));
        table.row([
            node.node.to_string(),
            if node.state == "active" {
                liveness(node).to_owned()
            } else {
                format!("{},{}", liveness(node), node.state)
            } + if node.maintenance { ",maintenance" } else { "" },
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

/// Describes what is unavailable now, and the effect of one more node failure.
fn fault_tolerance(cluster: &Cluster, is_healthy: bool) -> String {
    // A node that has just failed is not marked offline yet, but does not respond.
    let voters = || cluster.nodes.iter().filter(|node| node.votes);
    let online: Vec<_> = voters().filter(|node| node.is_up()).map(|node| node.node.to_string()).collect();
    let majority = voters().count() / 2 + 1;
    if cluster.controller.is_none() || online.len() < majority {
        return "a majority of the voting nodes does not respond, so no writes are possible; start \
                 those nodes, or see `flumen cluster recover`\n"
            .to_owned();
    }
    let mut lines = Vec::new();
    if online.len() == majority {
        lines.push(match &online[..] {
            [only] => format!(
                "node {only} is the only voter, so its failure stops the cluster; with three or \
                     more nodes, any one can fail"
            ),
            _ if voters().count() == cluster.nodes.len() => {
                "one more node failure would stop all writes; start the offline node".to_owned()
            }
            _ => format!(
                "a failure of node {} would stop consumer groups and metadata changes; start the \
                     offline node",
                online.join(" or ")
            ),
        });
    }
    if cluster.stopped > 0 {
        let stopped = units::counted(cluster.stopped, "partition");
        let remedy = match cluster.nodes.iter().all(|node| node.is_up()) {
            true => "repair any failed drive",
            false => "start the offline nodes",
        };
        lines.push(format!("{stopped} cannot be written to; {remedy}, or wait for replicas to catch up"));
    }
    let mut stop = cluster.unavailable_if_node_fails.iter().filter(|(_, count)| **count > 0).peekable();
    // The counts do not cover every problem, such as a full disk of an idle follower.
    if (stop.peek().is_none() || !is_healthy) && online.len() > majority {
        lines.push(match is_healthy {
            true => "the cluster can tolerate the failure of any one node".to_owned(),
            false => "another node failure may stop writes until these problems are resolved".to_owned(),
        });
    }
    lines.extend(stop.map(|(node, count)| {
        format!("if node {node} failed now, {} would be unavailable", units::counted(*count, "partition"))
    }));
    lines.extend(cluster.at_risk_if_disk_fails.iter().map(|(node, count)| {
        format!(
            "if node {node} lost its disk now, acknowledged records of {} could be lost",
            units::counted(*count, "partition")
        )
    }));
    lines.push(release_level(cluster));
    lines.extend(cluster.single_replica_warning());
    lines.into_iter().map(|line| line + "\n").collect()
}

/// The release level, and how to raise it if a node supports a higher one.
fn release_level(cluster: &Cluster) -> String {
    let level = &cluster.level;
    let next = cluster.nodes.iter().find_map(|node| flumen_admin::health::snapshot::next_level(&node.shards));
    match (next, &cluster.nodes_without_next_level()[..]) {
        (None, _) => format!("release level {level}"),
        (Some(next), []) => format!(
            "release level {level}; `flumen cluster finalize` raises it to {next}, which prevents a downgrade"
        ),
        (Some(next), nodes) => format!(
            "release level {level}; before it can rise to {next}, start or upgrade node {}",
            nodes.join(" and node ")
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn view(stopped: u64, unavailable_if_node_fails: Value) -> Value {
        json!({
            "id": "c", "controller": 2, "coordinator": 1, "partitions": 8, "stopped": stopped,
            "stop_with": unavailable_if_node_fails,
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
            cluster.nodes[*node].leads = Some(1);
            cluster.nodes[*node].shards = vec![json!({})];
        }
        Status::of(cluster).text()
    }

    #[test]
    fn the_status_describes_the_effect_of_one_more_node_failure() {
        let output = |stopped, unavailable_if_node_fails, responding: &[usize]| {
            text(Cluster::of(&view(stopped, unavailable_if_node_fails)), responding)
        };
        let all = output(0, json!({ "1": 0 }), &[0, 1, 2]);
        assert!(all.contains("can tolerate the failure of any one node"), "{all}");
        assert!(all.contains("replication factor of 1: scratch"), "{all}");
        let two = output(0, json!({ "1": 0 }), &[0, 2]);
        assert!(two.contains("one more node failure would stop all writes"), "{two}");
        let one = output(0, json!({ "1": 0 }), &[0]);
        assert!(one.contains("no writes are possible"), "{one}");
        let output = output(2, json!({ "1": 5 }), &[0, 1, 2]);
        assert!(output.contains("if node 1 failed now, 5 partitions would be unavailable"), "{output}");
        assert!(output.contains("2 partitions cannot be written to"), "{output}");
    }

    #[test]
    fn the_status_says_when_the_release_level_can_rise() {
        let line = |statuses: [&serde_json::Value; 3]| {
            let mut cluster = Cluster::of(&view(0, json!({})));
            cluster
                .nodes
                .iter_mut()
                .zip(statuses)
                .for_each(|(node, status)| node.shards = vec![status.clone()]);
            release_level(&cluster)
        };
        let (old, new) = (json!({}), json!({ "level": "0.1.4", "level_max": "0.2.0" }));
        assert_eq!(line([&old, &old, &old]), "release level 0.1.4");
        assert!(line([&old, &new, &old]).ends_with("rise to 0.2.0, start or upgrade node 1 and node 3"));
        assert!(line([&new, &new, &new]).contains("`flumen cluster finalize` raises it to 0.2.0"));
    }

    #[test]
    fn no_failure_is_tolerated_while_a_node_has_a_full_disk() {
        let mut cluster = Cluster::of(&view(0, json!({})));
        cluster.nodes[1].full = true;
        let output = text(cluster, &[0, 1, 2]);
        assert!(output.contains("node 2 has a full disk") && !output.contains("can tolerate"), "{output}");
    }

    #[test]
    fn a_sole_replica_does_not_hide_the_risk_of_an_unhealthy_cluster() {
        let mut cluster = Cluster::of(&view(0, json!({ "1": 1 })));
        cluster.nodes[1].full = true;
        let output = text(cluster, &[0, 1, 2]);
        assert!(output.contains("another node failure may stop writes"), "{output}");
    }

    #[test]
    fn hundreds_of_topics_are_counted_and_not_listed() {
        let mut cluster = Cluster::of(&view(0, json!({})));
        cluster.topics_with_one_replica = (0..100).map(|number| format!("topic-{number}")).collect();
        cluster.topics_with_one_replica_count = 305;
        let output = text(cluster, &[0, 1, 2]);
        assert!(output.lines().all(|line| line.len() < 160) && output.contains("300"), "{output}");
    }
}
