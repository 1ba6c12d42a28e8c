//! Tests of the release level. The test stands in for a node of 0.1.4, with the number and directory id of a real
//! one.

use super::each_unstarted;
use crate::cluster::nodes::{Nodes, PEERS, SECRET};
use bytes::Bytes;
use flumen_engine::metadata::Command;
use flumen_engine::security::SecurityChange;
use flumen_io::IoBackend;
use flumen_io::mem::MemBackend;
use flumen_log::superblock::{Feature, Level};
use flumen_model::cluster::AdminOperation;
use flumen_model::security::SecurityMode;
use flumen_model::{NodeId, RaftGroupId, Result, ShardId};
use flumen_node::Secret;
use flumen_peers::{
    Identity, LinkHandler, Links, Member, PeerListener, Roster, introduce, verify_membership,
};
use flumen_replication::{Message, ReplicaId};
use flumen_rpc::{CONTROLLER, ChangeMetadata, ChangeSecurity, Router};
use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// What nodes of these releases know.
const RELEASE_0_1_3: u64 = (1 << 30) - 1;
const RELEASE_0_1_4: u64 = (1 << 31) - 1;

struct FakeInbound(Weak<Router<MemBackend>>);

impl LinkHandler for FakeInbound {
    fn on_message(&self, _: RaftGroupId, _: Message) {}

    fn on_message_dropped(&self, _: RaftGroupId, _: ReplicaId, _: bool) {}

    fn on_disconnect(&self, node: NodeId, shard: ShardId, has_left: bool) {
        self.0.upgrade().iter().for_each(|router| router.fail_calls_to((node, shard), has_left));
    }

    fn on_response(&self, node: NodeId, shard: ShardId, frame: Bytes) -> Result<()> {
        self.0.upgrade().map_or(Ok(()), |router| router.receive_response((node, shard), frame))
    }
}

/// A stand-in for a node that only talks to the controller.
struct FakeNode {
    roster: Rc<Roster>,
    router: Rc<Router<MemBackend>>,
    controller: NodeId,
}

impl FakeNode {
    fn start(nodes: &Nodes, me: Identity, (controller, member): (NodeId, Member)) -> FakeNode {
        let roster = Rc::new(Roster::new(me, Some(Secret::from_file(SECRET).unwrap())));
        roster.set_members([(controller, member)]);
        let router = Router::new(nodes.backend.clone(), 0, 1, |_, _| false);
        let links =
            Links::new(nodes.backend.clone(), roster.clone(), Rc::new(FakeInbound(Rc::downgrade(&router))));
        router.connect_nodes(me.node.unwrap(), move |(node, shard), frame| {
            links.send_request(node, shard, frame)
        });
        FakeNode { roster, router, controller }
    }

    async fn finalize(&self, features: u64) -> Result<()> {
        let change = ChangeMetadata(Box::new(Command::FinalizeFeatures { features }));
        self.router.call_node(self.controller, CONTROLLER, change).await
    }
}

fn unknown_node(features_known: u64) -> Identity {
    Identity {
        cluster: None,
        node: None,
        directory: Default::default(),
        shards: 1,
        batch_bytes_max: 1 << 20,
        features_needed: 0,
        features_known,
        accepts_loss: false,
    }
}

impl Nodes {
    async fn identity_of(&self, node: usize) -> Identity {
        let roster = Roster::new(unknown_node(u64::MAX), Some(Secret::from_file(SECRET).unwrap()));
        introduce(&self.backend, &roster, self.machine(node).address(PEERS)).await.unwrap()
    }

    /// Checks the bits in both superblock copies of some nodes, and those that they require of their peers.
    async fn assert_level(&self, nodes: std::ops::Range<usize>, level: Level) {
        self.backend.sleep(Duration::from_secs(2)).await;
        for node in nodes {
            for copy in ["super.A", "super.B"] {
                let block = self.machine(node).world().read_file(format!("/data/{copy}")).unwrap();
                assert_eq!(
                    block[32..40],
                    (level.directory_features() | Feature::Cluster.bit()).to_le_bytes()
                );
            }
            assert_eq!(self.identity_of(node).await.features_needed, level.features());
        }
    }

    /// Forms a cluster whose third node only performs the handshake, as release 0.1.4, and then stops. Returns
    /// that node's identity as a member.
    async fn form_with_previous_release(&self) -> Identity {
        self.start(2);
        self.backend.sleep(Duration::from_secs(1)).await;
        let old = Identity { features_known: RELEASE_0_1_4, ..self.identity_of(2).await };
        self.kill(2);
        let address = self.machine(2).address(PEERS);
        let process = self.machine(2).start(|_| {
            let secret = Secret::from_file(SECRET).unwrap();
            vec![move |backend: MemBackend| async move {
                let roster = Rc::new(Roster::new(old, Some(secret)));
                PeerListener::open(backend, roster, address, drop).await.unwrap().run().await;
            }]
        });
        (0..2).for_each(|node| self.start(node));
        self.wait_ready().await;
        process.kill();
        Identity { cluster: self.identity_of(0).await.cluster, ..old }
    }

    /// The controller, as a stand-in needs it.
    async fn controller_as_member(&self) -> (NodeId, Member) {
        let node = self.leaders().await.0.unwrap();
        let Identity { node: id, directory, .. } = self.identity_of(node).await;
        let addresses = vec![self.machine(node).address(PEERS)];
        (id.unwrap(), Member { directory, is_replacement: false, addresses })
    }
}

#[test]
fn a_cluster_of_new_nodes_starts_at_the_newest_level() {
    for (count, is_grown) in [(3, false), (1, true), (2, true)] {
        each_unstarted(1, move |nodes| async move {
            match is_grown {
                true => nodes.grow_to(count).await,
                false => (0..count).for_each(|node| nodes.start(node)),
            }
            nodes.wait_ready().await;
            nodes.assert_level(0..count, Level::NEWEST).await;
        });
    }
}

#[test]
fn a_node_before_the_oldest_level_is_refused() {
    each_unstarted(1, |nodes| async move {
        nodes.start(0);
        nodes.backend.sleep(Duration::from_secs(1)).await;
        let introduce_as = async |features_known| {
            let roster = Roster::new(unknown_node(features_known), Some(Secret::from_file(SECRET).unwrap()));
            introduce(&nodes.backend, &roster, nodes.machine(0).address(PEERS)).await
        };
        assert!(introduce_as(RELEASE_0_1_3).await.is_err());
        assert!(introduce_as(RELEASE_0_1_4).await.is_ok());
    });
}

#[test]
fn the_level_rises_only_on_request_when_all_nodes_support_it_and_then_excludes_the_previous_release() {
    each_unstarted(2, |nodes| async move {
        let previous = nodes.form_with_previous_release().await;
        nodes.assert_level(0..2, Level::V0_1_4).await;
        let finalize = async || nodes.admin_operation(AdminOperation::Finalize).await.map(drop);
        nodes.backend.sleep(Duration::from_secs(5)).await;
        let message = finalize().await.unwrap_err().message;
        assert!(message.starts_with("node 3 is offline and must support release level 0.2.0"), "{message}");

        // The third node is upgraded, and an empty one joins.
        (2..4).for_each(|node| nodes.start(node));
        nodes.wait_ready().await;
        nodes.assert_level(0..4, Level::V0_1_4).await;

        // The third node returns to 0.1.4, whose requests for single features need no other node.
        let controller = nodes.controller_as_member().await;
        assert_ne!(controller.0, NodeId(3));
        nodes.kill(2);
        let old = FakeNode::start(&nodes, previous, controller.clone());
        assert_eq!(old.finalize(Feature::Transactions.bit()).await, Ok(()));
        let message = old.finalize(Level::NEWEST.features()).await.unwrap_err().message;
        assert_eq!(message, "node 3 runs an earlier release than 0.2.0; upgrade it first");
        assert!(old.finalize(1 << 62).await.unwrap_err().message.contains("0x4000000000000000; upgrade it"));

        nodes.start(2);
        nodes.wait_ready().await;
        nodes.assert_level(0..4, Level::V0_1_4).await;

        // A node that has only just stopped is not yet marked as offline.
        let stopped = if nodes.leaders().await.0 == Some(3) { 2 } else { 3 };
        nodes.kill(stopped);
        let message = finalize().await.unwrap_err().message;
        assert!(message.starts_with(&format!("node {} is offline", stopped + 1)), "{message}");
        nodes.start(stopped);
        nodes.wait_ready().await;
        nodes.assert_level(0..4, Level::V0_1_4).await;

        assert_eq!((finalize().await, finalize().await), (Ok(()), Ok(())));
        nodes.assert_level(0..4, Level::V0_2_0).await;
        assert!(old.finalize(0).await.is_err(), "its connection has ended");
        let (address, cluster) = (controller.1.addresses[0], previous.cluster.unwrap());
        let refused = verify_membership(&nodes.backend, &old.roster, address, cluster).await.unwrap_err();
        assert_eq!(
            refused.message,
            "the cluster uses features 0x80000000: upgrade this node, which lacks them"
        );
    });
}

#[test]
fn the_error_for_a_request_that_is_too_new_names_the_node_to_upgrade() {
    each_unstarted(1, |nodes| async move {
        let router = || Router::new(nodes.backend.clone(), 0, 1, |_, _| false);
        let caller = router();
        let older = router();
        let at = (NodeId(2), CONTROLLER);
        let sent = Rc::new(RefCell::new(Vec::new()));
        let request = SecurityChange::SetMode(SecurityMode::Off);
        let frame = sent.clone();
        caller.connect_nodes(NodeId(1), move |_, slices| {
            frame.replace(slices.concat());
            Ok(())
        });
        let call = caller.call_node(at.0, at.1, ChangeSecurity(request));
        let mut frame = sent.take();
        // A kind that no release knows.
        frame[8..10].fill(0xff);
        let respond = move |slices: Vec<Bytes>| caller.receive_response(at, slices.concat().into()).unwrap();
        older.serve_remote(CONTROLLER, frame.into(), respond).unwrap();
        let message = call.await.unwrap_err().message;
        assert_eq!(message, "node 2 does not support RPC requests of kind 65535; upgrade it");
    });
}
