//! Tests of cluster initialization, node announcements, and the restrictions of a standalone node.

use super::*;
use flumen_model::node::features::Feature;

/// Node `id` of a cluster whose directories are numbered alike.
pub(super) fn member(id: u32, shards: u16) -> Member {
    let directory = Uuid::from_u128(0xd0 + u128::from(id));
    Member { id: NodeId(id), directory, shards, batch_bytes_max: 4096 + id }
}

pub(super) fn members(nodes: u32, shards: u16) -> Vec<Member> {
    (1..=nodes).map(|id| member(id, shards)).collect()
}

pub(super) fn init_cluster(members: Vec<Member>) -> Command {
    Command::Init(Init::cluster(DIRECTORY, members, UnixMillis(5)))
}

pub(super) fn address(host: &str, port: u16) -> Address {
    Address { host: host.to_string(), port }
}

/// The announcement of node `id`.
pub(super) fn announcement(id: u32) -> Announcement {
    Announcement {
        node: NodeId(id),
        directory: member(id, 1).directory,
        batch_bytes_max: 4096 + id,
        rack: "r1".to_string(),
        addresses: Addresses {
            peers: address("a", 1),
            native: address("b", 2),
            kafka: vec![address("c", 3), address("d", 4)],
        },
    }
}

impl Fixture {
    pub(super) fn cluster(nodes: u32, shards: u16) -> Fixture {
        let mut fixture = Fixture { machine: Metadata::new(), index: 0 };
        assert_eq!(fixture.run(init_cluster(members(nodes, shards))), Outcome::Initialized);
        fixture
    }

    /// Creates a topic with Kafka's replication factor.
    pub(super) fn create_replicated(
        &mut self,
        topic: &str,
        partitions: u32,
        requested: i16,
    ) -> Result<Arc<Topic>> {
        let replication = self.machine.view().replication_factor(requested)?;
        let command = CreateTopic { replication, ..create(topic, partitions) };
        self.apply(Command::CreateTopic(command)).map(topic_of)
    }
}

#[test]
fn a_cluster_is_initialized_with_its_initial_members() {
    let fixture = Fixture::cluster(3, 2);
    let view = fixture.machine.view();
    assert!(view.is_cluster());
    let known: Vec<_> = view.nodes().iter().map(|node| (node.id.0, node.directory, node.shards)).collect();
    let expected: Vec<_> = members(3, 2).iter().map(|one| (one.id.0, one.directory, one.shards)).collect();
    assert_eq!(known, expected);
    assert_eq!(view.node(NodeId(3)).map(|node| node.id), Some(NodeId(3)));
    assert!(view.node(NodeId(0)).is_none() && view.node(NodeId(4)).is_none());
    assert_eq!(view.batch_bytes_max(), Some(4097), "the smallest journal decides");
}

#[test]
fn a_standalone_node_is_node_1_and_holds_everything() {
    let mut fixture = Fixture::standalone(2);
    fixture.create("orders", 2);
    let view = fixture.machine.view();
    let [node] = view.nodes() else { panic!("one node") };
    assert_eq!((node.id, node.directory, node.shards), (NodeId::FIRST, DIRECTORY, 2));
    assert!(!view.is_cluster() && view.batch_bytes_max().is_none());
    assert_eq!(view.topic("orders").expect("there").replication, ReplicationFactor::Cluster);
}

#[test]
fn cluster_initialization_may_be_repeated_but_not_changed() {
    let mut fixture = Fixture::cluster(3, 2);
    assert_eq!(fixture.run(init_cluster(members(3, 2))), Outcome::Unchanged);
    let wiped = Member { directory: Uuid::from_u128(9), ..member(2, 2) };
    for other in [
        init_cluster(members(4, 2)),
        init_cluster(members(3, 1)),
        init_cluster(vec![member(1, 2), wiped, member(3, 2)]),
        // A node that was initialized as part of another cluster.
        Command::Init(Init::cluster(NODE, members(3, 2), UnixMillis(5))),
    ] {
        assert_eq!(fixture.refused(other).code, Code::InvalidRequest);
    }
    let mut alone = Fixture::standalone(2);
    assert_eq!(
        alone.refused(init_cluster(members(3, 2))).code,
        Code::InvalidRequest,
        "a standalone node grows by joins"
    );
}

#[test]
fn members_are_numbered_from_1_and_have_a_directory_each() {
    let same_directory = Member { directory: member(1, 1).directory, ..member(2, 1) };
    let without_feature = Init { features: 0, ..Init::cluster(DIRECTORY, members(2, 1), UnixMillis(5)) };
    for bad in [
        init_cluster(Vec::new()),
        init_cluster(vec![member(2, 1)]),
        init_cluster(vec![member(1, 1), member(3, 1)]),
        init_cluster(vec![member(2, 1), member(1, 1)]),
        init_cluster(vec![member(1, 1), member(1, 1)]),
        init_cluster(vec![member(1, 1), member(2, 0)]),
        init_cluster(vec![member(1, 1), same_directory]),
        init_cluster(members(129, 1)),
        Command::Init(without_feature),
    ] {
        let mut fixture = Fixture { machine: Metadata::new(), index: 0 };
        assert_eq!(fixture.refused(bad).code, Code::InvalidRequest);
    }
}

#[test]
fn a_repeated_announcement_changes_nothing() {
    let mut fixture = Fixture::cluster(3, 2);
    assert_eq!(fixture.run(Command::Announce(announcement(2))), Outcome::Node);
    let view = fixture.machine.view();
    let node = view.node(NodeId(2)).expect("node 2");
    assert_eq!((node.rack.as_str(), &node.addresses), ("r1", &Some(announcement(2).addresses)));
    assert_eq!(fixture.run(Command::Announce(announcement(2))), Outcome::Unchanged);
    assert_eq!(fixture.machine.view().version(), view.version(), "the version is unchanged");
    let moved = Addresses { native: address("elsewhere", 9), ..announcement(2).addresses };
    fixture.run(Command::Announce(Announcement { addresses: moved.clone(), ..announcement(2) }));
    assert_eq!(fixture.machine.view().node(NodeId(2)).expect("node 2").addresses, Some(moved));
    assert!(fixture.machine.view().node(NodeId(1)).expect("node 1").addresses.is_none());
}

#[test]
fn a_wiped_disk_does_not_take_over_its_old_number() {
    let mut fixture = Fixture::cluster(3, 2);
    let directory = Uuid::from_u128(9);
    let error = fixture.refused(Command::Announce(Announcement { directory, ..announcement(2) }));
    assert_eq!(error.code, Code::InvalidRequest);
    assert!(error.message.contains("node 2") && error.message.contains(&directory.to_string()), "{error}");
    assert_eq!(
        fixture.refused(Command::Announce(announcement(4))).code,
        Code::InvalidRequest,
        "an unknown node"
    );
}

#[test]
fn unusable_addresses_are_rejected() {
    let mut fixture = Fixture::cluster(1, 1);
    let announced = announcement(1);
    let with = |addresses| Announcement { addresses, ..announcement(1) };
    for bad in [
        with(Addresses { peers: address("", 1), ..announced.addresses.clone() }),
        with(Addresses { native: address("a", 0), ..announced.addresses.clone() }),
        with(Addresses { kafka: vec![address(&"a".repeat(256), 1)], ..announced.addresses.clone() }),
        with(Addresses { kafka: vec![address("a", 1); 17], ..announced.addresses.clone() }),
        Announcement { rack: "r".repeat(250), ..announced.clone() },
        Announcement { batch_bytes_max: 0, ..announced },
    ] {
        assert_eq!(fixture.refused(Command::Announce(bad)).code, Code::InvalidRequest);
    }
}

#[test]
fn a_standalone_node_stores_nothing_that_older_releases_cannot_read() {
    let mut fixture = Fixture::standalone(1);
    let factor = fixture.machine.view().replication_factor(1);
    assert_eq!(factor, Ok(ReplicationFactor::Cluster), "1 and -1 are treated alike");
    let requested = CreateTopic { replication: ReplicationFactor::Fixed(1), ..create("orders", 1) };
    let draining = Command::SetNodeState { node: NodeId::FIRST, state: NodeState::Draining };
    let announced = Announcement { directory: DIRECTORY, ..announcement(1) };
    for newer in [Command::CreateTopic(requested), draining, Command::Announce(announced)] {
        assert_eq!(fixture.refused(newer).code, Code::InvalidRequest);
    }
    assert_eq!(fixture.machine.snapshot()[..2], [1, 0]);
}

#[test]
fn a_standalone_node_becomes_a_cluster_and_keeps_its_state() {
    let mut fixture = Fixture::standalone(2);
    let topic = fixture.create("orders", 3);
    let gone = fixture.create("gone", 1);
    fixture.run(Command::DeleteTopic { topic: gone.id });
    fixture.run(Command::FinalizeFeatures { features: Feature::Cluster.bit() });
    let again = Metadata::restore(&fixture.machine.snapshot()).expect("its own bytes");
    assert_eq!(again.snapshot()[..2], [2, 0]);
    assert_eq!(again.view().topic("orders"), Some(&topic));
    assert_eq!(again.view().unpurged_of(NodeId::FIRST, ShardId(1)).count(), 1);
    assert_eq!(fixture.run(Command::Init(init(2))), Outcome::Unchanged, "Init is repeated at each start");
    fixture.run(Command::Announce(Announcement { directory: DIRECTORY, ..announcement(1) }));
    assert_eq!(fixture.machine.view().batch_bytes_max(), Some(4097));
}

#[test]
fn each_nodes_shard_purges_its_own_replicas_of_a_deleted_topic() {
    let mut fixture = Fixture::cluster(3, 1);
    let topic = fixture.create("orders", 2);
    fixture.run(Command::DeleteTopic { topic: topic.id });
    let left = |fixture: &Fixture, node| fixture.machine.view().unpurged_of(NodeId(node), ShardId(0)).count();
    assert_eq!([1, 2, 3].map(|node| left(&fixture, node)), [2, 2, 2]);
    let purge = |node| Command::PurgeDone { topic: topic.id, node: NodeId(node), shard: ShardId(0) };
    assert_eq!(fixture.run(purge(2)), Outcome::Purged);
    assert_eq!(fixture.run(purge(2)), Outcome::Unchanged);
    assert_eq!([1, 2, 3].map(|node| left(&fixture, node)), [2, 0, 2]);
    assert_eq!([1, 2].map(|node| fixture.machine.held_by(NodeId(node), ShardId(0))), [2, 0]);
    fixture.run(purge(1));
    fixture.run(purge(3));
    assert_eq!(fixture.machine.view().tombstones().count(), 0);
}
