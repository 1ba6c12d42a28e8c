//! Membership changes for `bench cluster --grow`. The cluster starts with one node; machines join, drain,
//! leave and die, and return empty as new nodes. A machine keeps its index and addresses, but gets a new node
//! id each time.

use super::faults::FaultInjector;
use super::{Member, NODES, SHARDS, layout, node_status};
use flumen_client::blocking::RawConnection;
use flumen_model::cluster::{AdminOperation, ReassignmentProgress};
use flumen_model::error::{Code, Error, Kind, Result};
use flumen_model::{NodeId, ShardId};
use flumen_wire::{AdminOperationRequest, PartitionReplicas, ReplicasRequest, Request};
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

const MACHINES: usize = 6;
/// How long a cluster may lack a controller, or take to remove a node.
const TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// All machines. The first one bootstraps the cluster.
pub(super) fn machines(dir: &Path) -> Result<Vec<Member>> {
    let alone =
        |member| Member { form: Vec::new(), join: Vec::new(), settings: &["replace_after_ms=5s"], ..member };
    Ok(layout::members(dir, SHARDS, MACHINES)?.into_iter().map(alone).collect())
}

/// Sends the request to each node in turn until one responds.
pub(super) fn call_any_node<R: Request>(nodes: &[SocketAddr], request: &R) -> Result<R::Reply> {
    let deadline = Instant::now() + TIMEOUT;
    let mut nodes = nodes.iter().cycle();
    loop {
        let connected =
            RawConnection::connect_following(nodes.next().expect("there is a node"), Some(ShardId(0)));
        match connected.and_then(|mut connection| connection.call(request)) {
            Err(error) if error.kind() != Kind::Invalid && Instant::now() < deadline => {
                std::thread::sleep(RETRY_DELAY)
            }
            response => return response,
        }
    }
}

pub(super) fn admin_operation(
    nodes: &[SocketAddr],
    admin_operation: AdminOperation,
) -> Result<ReassignmentProgress> {
    Ok(call_any_node(nodes, &AdminOperationRequest { order: admin_operation })?.progress)
}

impl FaultInjector {
    fn natives(&self) -> Vec<SocketAddr> {
        self.fleet.running().into_iter().map(|machine| self.context.natives[machine]).collect()
    }

    pub(super) fn admin_operation(&self, given: AdminOperation) -> Result<ReassignmentProgress> {
        admin_operation(&self.natives(), given)
    }

    /// A machine's current node id.
    fn number(&self, machine: usize) -> Result<NodeId> {
        let native = self.context.natives[machine];
        let shards = node_status::shards(native)?;
        let mut nodes = shards[0]["cluster"]["whole"]["nodes"].as_array().into_iter().flatten();
        let own = nodes
            .rfind(|node| node["native"] == native.to_string().as_str())
            .and_then(|node| node["node"].as_u64());
        own.map(|number| NodeId(number as u32))
            .ok_or_else(|| Error::new(Code::Timeout, format!("the cluster does not know of {native}")))
    }

    /// The replicas of all partitions, in the order of the run's partition list.
    fn replicas(&self) -> Result<Vec<PartitionReplicas>> {
        let of = |(topic, _): &(&str, i32)| {
            Ok(call_any_node(&self.natives(), &ReplicasRequest { topic: (*topic).to_owned() })?.partitions)
        };
        Ok(self.context.workload.topics.iter().map(of).collect::<Result<Vec<_>>>()?.concat())
    }

    /// For each partition, the machines that must have a replica.
    pub(super) fn holders(&self) -> Result<Vec<Vec<usize>>> {
        let running = self.fleet.running();
        if running.len() <= NODES {
            return Ok(vec![running; self.context.partitions.len()]);
        }
        let numbers = running.iter().map(|machine| self.number(*machine)).collect::<Result<Vec<_>>>()?;
        let machines = |one: PartitionReplicas| {
            let found: Vec<usize> = one
                .wanted
                .iter()
                .filter_map(|(node, _)| numbers.iter().position(|known| known == node))
                .map(|at| running[at])
                .collect();
            Some(found)
                .filter(|found| found.len() == NODES)
                .ok_or_else(|| Error::new(Code::Timeout, format!("a partition lacks replicas: {one:?}")))
        };
        self.replicas()?.into_iter().map(machines).collect()
    }

    /// Waits until no reassignment is in progress and the node `empty` has no replicas.
    fn wait_until_balanced(&mut self, empty: Option<NodeId>) -> Result<()> {
        self.wait_while(|this| {
            std::thread::sleep(RETRY_DELAY);
            let reported = this
                .replicas()
                .and_then(|replicas| Ok((replicas, this.admin_operation(AdminOperation::Look)?)));
            let is_balanced = reported.as_ref().is_ok_and(|(replicas, progress)| {
                let is_left =
                    replicas.iter().flat_map(|one| &one.wanted).any(|(node, _)| Some(*node) == empty);
                !is_left
                    && !progress.is_balancing
                    && progress.moving.is_empty()
                    && progress.waiting == 0
                    && progress.leaving.is_empty()
            });
            (!is_balanced).then(|| format!("the reassignments did not finish ({reported:?})"))
        })
    }

    fn any_machine(&mut self) -> usize {
        let running = self.fleet.running();
        running[self.rng.index(running.len())]
    }

    /// Picks a machine that can leave while three others remain, and returns it with its node id.
    fn spare(&mut self) -> Result<(usize, NodeId)> {
        while self.fleet.running().len() <= NODES {
            self.join()?;
        }
        let machine = self.any_machine();
        Ok((machine, self.number(machine)?))
    }

    pub(super) fn join(&mut self) -> Result<String> {
        let running = self.fleet.running();
        let Some(machine) = (0..MACHINES).find(|machine| !running.contains(machine)) else {
            return Ok(format!("{}; {}", self.leave()?, self.join()?));
        };
        self.fleet.prepare_join(machine)?;
        self.start(&[machine])?;
        self.wait_until_balanced(None)?;
        Ok(format!(
            "machine {} joined as node {} (nodes before: {})",
            machine + 1,
            self.number(machine)?,
            running.len()
        ))
    }

    pub(super) fn leave(&mut self) -> Result<String> {
        let (machine, node) = self.spare()?;
        self.context.log_action(format!("node {node} on machine {} is removed", machine + 1));
        self.admin_operation(AdminOperation::Remove(node, false))?;
        self.fleet.wait_for_exit_with(machine, "was removed")?;
        self.wait_until_balanced(Some(node))?;
        Ok(format!("node {node} was drained and removed"))
    }

    pub(super) fn die(&mut self) -> Result<String> {
        let (machine, node) = self.spare()?;
        self.context.log_action(format!("kill -9 of node {node} on machine {}, permanently", machine + 1));
        self.fleet.kill(machine)?;
        self.wait_until_balanced(Some(node))?;
        self.admin_operation(AdminOperation::Remove(node, false))?;
        self.wait_until_balanced(Some(node))?;
        Ok(format!("kill -9 of node {node}, permanently; its replicas were re-replicated"))
    }

    pub(super) fn drain(&mut self, down: Duration) -> Result<String> {
        let (_, node) = self.spare()?;
        let killed = self.any_machine();
        self.context.log_action(format!("node {node} is drained"));
        self.admin_operation(AdminOperation::Drain(node))?;
        self.wait(down / 2)?;
        let meanwhile = self.kill(&[killed], down, &format!("node {}", self.number(killed)?))?;
        self.wait_until_balanced(Some(node))?;
        self.admin_operation(AdminOperation::Undrain(node))?;
        self.wait_until_balanced(None)?;
        Ok(format!("node {node} was drained and undrained; meanwhile {meanwhile}"))
    }
}
