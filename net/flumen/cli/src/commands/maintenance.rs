//! `flumen cluster maintenance`: sets a node's live setting `maintenance`, and waits until its leaders have
//! left.

use super::cluster::gather;
use crate::args::cluster::NodeArgs;
use crate::print::{OutputFormat, progress, units};
use flumen_admin::node_client::NodeClient;
use flumen_client::Servers;
use flumen_model::node::live::MAINTENANCE;
use flumen_model::{Code, Error, NodeId, Result};
use flumen_wire::node::ChangeSettingsRequest;
use serde_json::json;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A leadership that has not moved within this time has no replica that could take it.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn run(
    NodeArgs { node, wait }: NodeArgs,
    ends: bool,
    servers: &Servers,
    output: OutputFormat,
) -> Result<()> {
    let before = leaderships(node, servers)?;
    let mut request = ChangeSettingsRequest { node: Some(node), set: Vec::new(), unset: Vec::new() };
    match ends {
        true => request.unset.push(MAINTENANCE.to_owned()),
        false => request.set.push((MAINTENANCE.to_owned(), true.to_string())),
    }
    let mut node_client = NodeClient::connect(servers)?;
    node_client.call_node(&request)?;
    let state = match (ends, wait.no_wait) {
        (true, _) => "has left maintenance; its leaderships return gradually",
        (false, true) => "is in maintenance",
        (false, false) => {
            wait_for_transfers(node, before, servers).map(|()| "is in maintenance, and leads nothing")?
        }
    };
    output.print(&json!({ "node": node.0, "maintenance": !ends }), |_| format!("node {node} {state}\n"));
    Ok(())
}

fn wait_for_transfers(node: NodeId, before: Option<u64>, servers: &Servers) -> Result<()> {
    let bar = progress::fraction("moving leaders");
    let mut fewest = u64::MAX;
    let mut changed = Instant::now();
    while fewest > 0 && changed.elapsed() < PROGRESS_TIMEOUT {
        std::thread::sleep(POLL_INTERVAL);
        if let Some(left) = leaderships(node, servers)?.filter(|left| *left < fewest) {
            fewest = left;
            changed = Instant::now();
            let all = before.unwrap_or(0).max(left).max(1);
            bar.set_position((all - left) * progress::FRACTION_STEPS / all);
        }
    }
    bar.finish_and_clear();
    let cause = match fewest {
        0 => return Ok(()),
        u64::MAX => "does not respond".to_owned(),
        left => format!("keeps {} that no other node can take", units::counted(left, "leadership")),
    };
    Err(Error::new(
        Code::NotReady,
        format!("node {node} is in maintenance, but {cause}; see `flumen cluster status`"),
    ))
}

/// The partitions and the roles that a node leads, if that is known.
fn leaderships(node: NodeId, servers: &Servers) -> Result<Option<u64>> {
    let cluster = gather(servers)?;
    let id = u64::from(node.0);
    let roles =
        [cluster.controller, cluster.coordinator].into_iter().filter(|role| role.is_none_or(|at| at == id));
    let member = cluster.nodes.iter().find(|member| member.node == id);
    Ok(member
        .and_then(|member| member.leads.or(member.offline.then_some(0)))
        .map(|leads| leads + roles.count() as u64))
}
