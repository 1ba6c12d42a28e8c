//! Tests of peer addresses: nodes that all move at once, and host names with several addresses.

use crate::cluster::each_unstarted;
use crate::cluster::nodes::{MACHINES, Nodes, PEERS, ms};
use flumen_io::IoBackend;
use flumen_io::mem::Link;
use flumen_model::cluster::AdminOperation;
use flumen_node::{Address, Advertised, NodeConfig};

impl Nodes {
    /// Starts a node at a peer port, with `--join` set to the addresses that some nodes have at that port.
    pub fn start_joining(&self, node: usize, port: u16, seeds: &[usize]) {
        let at = |seed: &usize| Address { host: self.machine(*seed).ip().to_string(), port };
        self.start_with(node, |config| {
            let cluster = config.cluster.as_mut().unwrap();
            (cluster.node, cluster.members) = Default::default();
            cluster.join = seeds.iter().map(at).collect();
            cluster.listen.set_port(port);
        });
    }

    /// Grows a cluster from the first node by `--join`.
    pub async fn grow_to(&self, count: usize) {
        for node in 0..count {
            self.start_joining(node, PEERS, &[0][..node.min(1)]);
            self.wait_ready().await;
            self.run_operation(AdminOperation::Look).await;
        }
    }

    /// Fails unless every node holds the topic's records, and writes go on without the first node.
    async fn assert_healthy(&self) {
        self.wait_ready().await;
        self.within.set(ms(20_000));
        self.produce("orders", 0, "all nodes").await;
        self.wait_equal().await;
        self.kill(0);
        self.produce("orders", 0, "two nodes").await;
        self.commit("orders", 1, ("", -1)).await;
    }
}

#[test]
fn a_cluster_grown_by_join_recovers_when_all_peer_addresses_change() {
    each_unstarted(1, |nodes| async move {
        nodes.grow_to(3).await;
        nodes.create("orders", 1, -1).await;
        // Each node lists the others; then all list only the first, which lists none.
        let all_others: [&[usize]; 3] = [&[1, 2], &[0, 2], &[0, 1]];
        for (port, seeds) in [(PEERS + 1, all_others), (PEERS + 2, [&[], &[0], &[0]])] {
            (0..3).filter(|node| nodes.runs(*node)).for_each(|node| nodes.kill(node));
            (0..3).for_each(|node| nodes.start_joining(node, port, seeds[node]));
            nodes.assert_healthy().await;
        }
    });
}

#[test]
fn voters_that_all_moved_find_each_other_through_a_node_that_does_not_vote() {
    each_unstarted(1, |nodes| async move {
        nodes.grow_to(4).await;
        nodes.create("orders", 1, -1).await;
        nodes.run_operation(nodes.reassignment_of("orders", &[1, 2, 3]).await).await;
        (0..4).for_each(|node| nodes.kill(node));
        (0..4).for_each(|node| nodes.start_joining(node, PEERS + 1, &[3]));
        nodes.assert_healthy().await;
    });
}

/// Gives every node a host name whose first address is that of a machine without a node.
fn use_names_with_two_addresses(nodes: &Nodes, node: usize, config: &mut NodeConfig) {
    let name = |host: &str| format!("{}+{host}", nodes.machine(MACHINES - 1).ip());
    let cluster = config.cluster.as_mut().unwrap();
    cluster.members.values_mut().chain(&mut cluster.join).for_each(|at| at.host = name(&at.host));
    let host = name(&nodes.machine(node).ip().to_string());
    cluster.peer_advertised = Some(Advertised { host, port: None });
}

#[test]
fn nodes_form_and_join_a_cluster_when_the_first_address_of_each_name_refuses_or_drops_connections() {
    for unused in [Link::default(), Link::CUT] {
        each_unstarted(1, move |nodes| async move {
            let start =
                |node| nodes.start_with(node, |config| use_names_with_two_addresses(&nodes, node, config));
            for node in 0..4 {
                nodes.cluster.set_links(nodes.machine(node), nodes.machine(MACHINES - 1), unused);
            }
            (0..3).for_each(start);
            nodes.wait_ready().await;
            nodes.within.set(ms(20_000));
            nodes.create("orders", 1, -1).await;
            start(3);
            nodes.wait_ready().await;
            nodes.run_operation(nodes.reassignment_of("orders", &[1, 2, 3]).await).await;
            nodes.assert_healthy().await;
        });
    }
}

#[test]
fn a_node_returns_at_a_new_address_while_the_others_are_configured_with_its_old_one() {
    super::each(1, |nodes| async move {
        nodes.create("orders", 1, -1).await;
        nodes.kill(2);
        nodes.backend.sleep(ms(10_000)).await;
        nodes.start_joining(2, PEERS + 1, &[]);
        nodes.backend.sleep(ms(10_000)).await;
        nodes.assert_healthy().await;
    });
}
