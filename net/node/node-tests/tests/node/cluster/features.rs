//! Tests of features that every node must support before the cluster finalizes them. The test stands in for a
//! killed node, with its number and directory id, and reports that it does not support queues.

use super::each_unstarted;
use crate::cluster::nodes::{Nodes, PEERS, SECRET};
use bytes::Bytes;
use flumen_engine::metadata::Command;
use flumen_engine::security::SecurityChange;
use flumen_io::IoBackend;
use flumen_io::mem::{MemBackend, MemProcess};
use flumen_log::superblock::{FEATURES_BEFORE_JOURNAL_BYPASS, FEATURES_KNOWN, FEATURES_OF_MEMBERS, Feature};
use flumen_model::security::SecurityMode;
use flumen_model::{Code, NodeId, RaftGroupId, Result, ShardId};
use flumen_node::Secret;
use flumen_peers::{
    Identity, LinkHandler, Links, Member, PeerListener, Roster, introduce, verify_membership,
};
use flumen_replication::{Message, ReplicaId};
use flumen_rpc::{CONTROLLER, ChangeMetadata, ChangeSecurity, Router};
use flumen_wire::CreateTopicRequest;
use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::time::Duration;

const QUEUES: u64 = Feature::Queues.bit();
const MOVES: u64 = Feature::Reassignments.bit();
const ALL: u64 = FEATURES_KNOWN & !FEATURES_OF_MEMBERS;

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

/// Whether both superblock copies of a node have a feature.
fn has_enabled(nodes: &Nodes, node: usize, feature: u64) -> bool {
    ["super.A", "super.B"].iter().all(|copy| {
        let block = nodes.machine(node).world().read_file(format!("/data/{copy}")).unwrap();
        u64::from_le_bytes(block[32..40].try_into().unwrap()) & feature != 0
    })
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

    /// Forms a cluster whose third node only performs the handshake, as release 0.1.0. Returns that node's
    /// process.
    pub async fn form_with_older_release(&self) -> MemProcess {
        (0..2).for_each(|node| self.start(node));
        let features_known = FEATURES_OF_MEMBERS | FEATURES_BEFORE_JOURNAL_BYPASS;
        let directory = flumen_model::TopicId::from_random(7).0;
        let old = Identity { node: Some(NodeId(3)), directory, ..unknown_node(features_known) };
        let address = self.machine(2).address(PEERS);
        let process = self.machine(2).start(|_| {
            let secret = Secret::from_file(SECRET).unwrap();
            vec![move |backend: MemBackend| async move {
                let roster = Rc::new(Roster::new(old, Some(secret)));
                PeerListener::open(backend, roster, address, drop).await.unwrap().run().await;
            }]
        });
        self.wait_ready().await;
        self.backend.sleep(Duration::from_secs(1)).await;
        process
    }

    /// Grows a cluster of three from a directory that has served standalone. Such a cluster enables features
    /// only on first use.
    pub async fn grow_from_used_directory(&self) {
        self.start_with(0, |config| config.cluster = None);
        self.wait_ready().await;
        self.kill(0);
        self.grow_to(3).await;
    }
}

#[test]
fn a_cluster_of_empty_nodes_of_one_release_has_all_features_and_creates_a_queue_while_a_node_is_down() {
    for is_grown in [false, true] {
        each_unstarted(1, move |nodes| async move {
            match is_grown {
                true => nodes.grow_to(3).await,
                false => (0..3).for_each(|node| nodes.start(node)),
            }
            nodes.wait_ready().await;
            nodes.kill(2);
            nodes.backend.sleep(Duration::from_secs(6)).await;
            let settings = vec![("queue".to_owned(), "true".to_owned())];
            nodes
                .call_with_retry(&CreateTopicRequest { name: "jobs".to_owned(), partitions: 1, settings })
                .await
                .unwrap();
            assert_eq!(nodes.identity_of(0).await.features_needed, ALL);
        });
    }
}

#[test]
fn a_cluster_formed_with_a_node_of_an_older_release_starts_without_features() {
    each_unstarted(1, |nodes| async move {
        let _old = nodes.form_with_older_release().await;
        assert_eq!(nodes.identity_of(0).await.features_needed, 0);
    });
}

fn compacted_topic() -> CreateTopicRequest {
    let settings = vec![("cleanup.policy".to_owned(), "compact".to_owned())];
    CreateTopicRequest { name: "prices".to_owned(), partitions: 1, settings }
}

#[test]
fn a_cluster_with_a_node_of_an_older_release_rejects_a_compacted_topic() {
    each_unstarted(1, |nodes| async move {
        let _old = nodes.form_with_older_release().await;
        let error = nodes.call_with_retry(&compacted_topic()).await.unwrap_err();
        assert_eq!(error.code, Code::Unsupported);
        assert!(
            error.message.starts_with("node 3 ") && error.message.contains("compacted topics"),
            "{error}"
        );
        assert_eq!(nodes.identity_of(0).await.features_needed, 0);
        assert_eq!(nodes.partitions_of(0, "prices").await, None);
    });
}

#[test]
fn nodes_that_join_a_node_with_a_compacted_topic_enable_the_feature() {
    each_unstarted(1, |nodes| async move {
        nodes.start_with(0, |config| config.cluster = None);
        nodes.wait_ready().await;
        nodes.call_with_retry(&compacted_topic()).await.unwrap();
        nodes.kill(0);
        nodes.grow_to(3).await;
        assert!((0..3).all(|node| has_enabled(&nodes, node, Feature::Compaction.bit())));
    });
}

#[test]
fn a_new_cluster_of_fewer_than_three_nodes_still_admits_release_0_1_0() {
    each_unstarted(1, |nodes| async move {
        nodes.grow_to(2).await;
        assert_eq!(nodes.identity_of(0).await.features_needed, FEATURES_BEFORE_JOURNAL_BYPASS);
    });
}

#[test]
fn a_feature_is_finalized_only_when_all_nodes_support_it_and_then_excludes_older_nodes() {
    each_unstarted(2, |nodes| async move {
        nodes.grow_from_used_directory().await;
        let controller = nodes.leaders().await.0.unwrap();
        let third = (controller + 1 + (nodes.backend.entropy() % 2) as usize) % 3;
        let who = async |node: usize| nodes.identity_of(node).await;
        let there = who(controller).await;
        let today = who(third).await;
        let needed = MOVES | flumen_engine::Feature::TermIds.bit();
        assert_eq!((today.features_needed, today.features_known & QUEUES), (needed, QUEUES));
        let address = nodes.machine(controller).address(PEERS);
        let place = Member { directory: there.directory, is_replacement: false, addresses: vec![address] };
        let place = (there.node.unwrap(), place);

        nodes.kill(third);
        let old = FakeNode::start(&nodes, Identity { features_known: needed, ..today }, place.clone());
        let message = old.finalize(QUEUES).await.unwrap_err().message;
        let third_id = third + 1;
        assert_eq!(
            message,
            format!("node {third_id} runs a release that cannot read queues; upgrade it first")
        );
        assert!(old.finalize(1 << 62).await.unwrap_err().message.contains("0x4000000000000000; upgrade it"));
        nodes.backend.sleep(Duration::from_secs(5)).await;
        let message = old.finalize(QUEUES).await.unwrap_err().message;
        assert!(message.starts_with(&format!("node {third_id} is unreachable")), "{message}");
        assert!((0..3).all(|node| !has_enabled(&nodes, node, QUEUES)), "a rejected request enabled nothing");

        nodes.start(third);
        nodes.wait_ready().await;
        nodes.backend.sleep(Duration::from_secs(2)).await;
        let new = FakeNode::start(&nodes, today, place);
        assert_eq!(new.finalize(QUEUES).await, Ok(()));
        assert!(has_enabled(&nodes, controller, QUEUES), "what comes next may need it");
        assert_eq!(new.finalize(QUEUES).await, Ok(()), "it is on already");
        nodes.backend.sleep(Duration::from_secs(3)).await;
        assert!((0..3).all(|node| has_enabled(&nodes, node, QUEUES)));

        assert!(old.finalize(QUEUES).await.is_err(), "its connection has ended");
        let cluster = today.cluster.unwrap();
        let refused =
            verify_membership(&nodes.backend, &old.roster, address, cluster).await.unwrap_err().message;
        assert_eq!(refused, "the cluster uses features 0x8: upgrade this node, which lacks them");
        assert_eq!(verify_membership(&nodes.backend, &new.roster, address, cluster).await, Ok(third != 0));

        (0..3).for_each(|node| nodes.kill(node));
        (0..3).for_each(|node| nodes.start(node));
        nodes.wait_ready().await;
        assert_eq!(who(third).await.features_needed, needed | QUEUES, "features survive a restart");
        nodes.create("orders", 1, -1).await;
    });
}

#[test]
fn security_is_initialized_only_when_all_nodes_support_it() {
    const SECURITY: u64 = Feature::Security.bit();
    each_unstarted(1, |nodes| async move {
        nodes.grow_from_used_directory().await;
        let controller = nodes.leaders().await.0.unwrap();
        let third = (controller + 1) % 3;
        let there = nodes.identity_of(controller).await;
        let today = nodes.identity_of(third).await;
        let addresses = vec![nodes.machine(controller).address(PEERS)];
        let place =
            (there.node.unwrap(), Member { directory: there.directory, is_replacement: false, addresses });
        let credentials = flumen_simulated_node::credentials("password");
        let init = |admin: &str| SecurityChange::Init {
            mode: SecurityMode::Observe,
            secret: [1; 32],
            admin: admin.into(),
            credentials: credentials.clone(),
        };
        let change = async |from: &FakeNode, change| {
            from.router.call_node(from.controller, CONTROLLER, ChangeSecurity(change)).await.map(drop)
        };
        let is_finalized = async || nodes.identity_of(controller).await.features_needed & SECURITY != 0;

        nodes.kill(third);
        let old = FakeNode::start(
            &nodes,
            Identity { features_known: FEATURES_KNOWN & !SECURITY, ..today },
            place.clone(),
        );
        let expected =
            format!("node {} runs a release that cannot read users and ACLs; upgrade it first", third + 1);
        assert_eq!(change(&old, init("admin")).await.unwrap_err().message, expected);
        let as_command = ChangeMetadata(Box::new(Command::Security(init("admin"))));
        let refused = old.router.call_node(old.controller, CONTROLLER, as_command).await;
        assert_eq!(refused.unwrap_err().message, expected);
        let set_mode = SecurityChange::SetMode(SecurityMode::Off);
        assert_eq!(change(&old, set_mode.clone()).await.unwrap_err().code, Code::NotReady);

        let new = FakeNode::start(&nodes, today, place);
        assert_eq!(change(&new, init("")).await.unwrap_err().code, Code::InvalidCredential);
        nodes.backend.sleep(Duration::from_millis(200)).await;
        assert!(!is_finalized().await, "a rejected initialization enables nothing");
        for request in [init("admin"), init("other"), set_mode] {
            assert_eq!(change(&new, request).await, Ok(()));
        }
        nodes.backend.sleep(Duration::from_secs(2)).await;
        assert!(is_finalized().await);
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
