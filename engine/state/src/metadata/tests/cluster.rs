//! Tests of cluster initialization, node announcements, and the restrictions of a standalone node.

use super::*;

/// Node `id` of a cluster whose directories are numbered alike.
pub(super) fn member(id: u32, shards: u16) -> Member {
    let directory = Uuid::from_u128(0xd0 + u128::from(id));
    Member { id: NodeId(id), directory, shards, batch_bytes_max: 4096 + id }
}

pub(super) fn members(nodes: u32, shards: u16) -> Vec<Member> {
    (1..=nodes).map(|id| member(id, shards)).collect()
}

pub(super) fn birth(members: Vec<Member>) -> Command {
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

impl Group {
    pub(super) fn cluster(nodes: u32, shards: u16) -> Group {
        let mut raft_group = Group { machine: Metadata::new(), index: 0 };
        assert_eq!(raft_group.run(birth(members(nodes, shards))), Outcome::Initialized);
        raft_group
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
    let raft_group = Group::cluster(3, 2);
    let view = raft_group.machine.view();
    assert!(view.is_cluster());
    let known: Vec<_> = view.nodes().iter().map(|node| (node.id.0, node.directory, node.shards)).collect();
    let told: Vec<_> = members(3, 2).iter().map(|one| (one.id.0, one.directory, one.shards)).collect();
    assert_eq!(known, told);
    assert_eq!(view.node(NodeId(3)).map(|node| node.id), Some(NodeId(3)));
    assert!(view.node(NodeId(0)).is_none() && view.node(NodeId(4)).is_none());
    assert_eq!(view.batch_bytes_max(), Some(4097), "the smallest journal decides");
}

#[test]
fn a_standalone_node_is_node_1_and_holds_everything() {
    let mut raft_group = Group::born(2);
    raft_group.create("orders", 2);
    let view = raft_group.machine.view();
    let [node] = view.nodes() else { panic!("one node") };
    assert_eq!((node.id, node.directory, node.shards), (NodeId::FIRST, DIRECTORY, 2));
    assert!(!view.is_cluster() && view.batch_bytes_max().is_none());
    assert_eq!(view.topic("orders").expect("there").replication, ReplicationFactor::Cluster);
}

#[test]
fn cluster_initialization_may_be_repeated_but_not_changed() {
    let mut raft_group = Group::cluster(3, 2);
    assert_eq!(raft_group.run(birth(members(3, 2))), Outcome::Unchanged);
    let wiped = Member { directory: Uuid::from_u128(9), ..member(2, 2) };
    for other in [
        birth(members(4, 2)),
        birth(members(3, 1)),
        birth(vec![member(1, 2), wiped, member(3, 2)]),
        // A node that was initialized as part of another cluster.
        Command::Init(Init::cluster(NODE, members(3, 2), UnixMillis(5))),
    ] {
        assert_eq!(raft_group.refused(other).code, Code::InvalidRequest);
    }
    let mut alone = Group::born(2);
    assert_eq!(
        alone.refused(birth(members(3, 2))).code,
        Code::InvalidRequest,
        "a standalone node grows by joins"
    );
}

#[test]
fn members_are_numbered_from_1_and_have_a_directory_each() {
    let same_directory = Member { directory: member(1, 1).directory, ..member(2, 1) };
    let without_feature = Init { features: 0, ..Init::cluster(DIRECTORY, members(2, 1), UnixMillis(5)) };
    for bad in [
        birth(Vec::new()),
        birth(vec![member(2, 1)]),
        birth(vec![member(1, 1), member(3, 1)]),
        birth(vec![member(2, 1), member(1, 1)]),
        birth(vec![member(1, 1), member(1, 1)]),
        birth(vec![member(1, 1), member(2, 0)]),
        birth(vec![member(1, 1), same_directory]),
        birth(members(129, 1)),
        Command::Init(without_feature),
    ] {
        let mut raft_group = Group { machine: Metadata::new(), index: 0 };
        assert_eq!(raft_group.refused(bad).code, Code::InvalidRequest);
    }
}

#[test]
fn a_repeated_announcement_changes_nothing() {
    let mut raft_group = Group::cluster(3, 2);
    assert_eq!(raft_group.run(Command::Announce(announcement(2))), Outcome::Node);
    let view = raft_group.machine.view();
    let node = view.node(NodeId(2)).expect("node 2");
    assert_eq!((node.rack.as_str(), &node.addresses), ("r1", &Some(announcement(2).addresses)));
    assert_eq!(raft_group.run(Command::Announce(announcement(2))), Outcome::Unchanged);
    assert_eq!(raft_group.machine.view().version(), view.version(), "the version is unchanged");
    let moved = Addresses { native: address("elsewhere", 9), ..announcement(2).addresses };
    raft_group.run(Command::Announce(Announcement { addresses: moved.clone(), ..announcement(2) }));
    assert_eq!(raft_group.machine.view().node(NodeId(2)).expect("node 2").addresses, Some(moved));
    assert!(raft_group.machine.view().node(NodeId(1)).expect("node 1").addresses.is_none());
}

#[test]
fn a_wiped_disk_does_not_take_over_its_old_number() {
    let mut raft_group = Group::cluster(3, 2);
    let directory = Uuid::from_u128(9);
    let error = raft_group.refused(Command::Announce(Announcement { directory, ..announcement(2) }));
    assert_eq!(error.code, Code::InvalidRequest);
    assert!(error.message.contains("node 2") && error.message.contains(&directory.to_string()), "{error}");
    assert_eq!(
        raft_group.refused(Command::Announce(announcement(4))).code,
        Code::InvalidRequest,
        "an unknown node"
    );
}

#[test]
fn unusable_addresses_are_rejected() {
    let mut raft_group = Group::cluster(1, 1);
    let said = announcement(1);
    let with = |addresses| Announcement { addresses, ..announcement(1) };
    for bad in [
        with(Addresses { peers: address("", 1), ..said.addresses.clone() }),
        with(Addresses { native: address("a", 0), ..said.addresses.clone() }),
        with(Addresses { kafka: vec![address(&"a".repeat(256), 1)], ..said.addresses.clone() }),
        with(Addresses { kafka: vec![address("a", 1); 17], ..said.addresses.clone() }),
        Announcement { rack: "r".repeat(250), ..said.clone() },
        Announcement { batch_bytes_max: 0, ..said },
    ] {
        assert_eq!(raft_group.refused(Command::Announce(bad)).code, Code::InvalidRequest);
    }
}

#[test]
fn a_standalone_node_stores_nothing_that_older_releases_cannot_read() {
    let mut raft_group = Group::born(1);
    let factor = raft_group.machine.view().replication_factor(1);
    assert_eq!(factor, Ok(ReplicationFactor::Cluster), "1 and -1 are treated alike");
    let requested = CreateTopic { replication: ReplicationFactor::Fixed(1), ..create("orders", 1) };
    let draining = Command::SetNodeState { node: NodeId::FIRST, state: NodeState::Draining };
    let announced = Announcement { directory: DIRECTORY, ..announcement(1) };
    for newer in [Command::CreateTopic(requested), draining, Command::Announce(announced)] {
        assert_eq!(raft_group.refused(newer).code, Code::InvalidRequest);
    }
    assert_eq!(raft_group.machine.snapshot()[..2], [1, 0]);
}

#[test]
fn a_standalone_node_becomes_a_cluster_and_keeps_its_state() {
    let mut raft_group = Group::born(2);
    let topic = raft_group.create("orders", 3);
    let gone = raft_group.create("gone", 1);
    raft_group.run(Command::DeleteTopic { topic: gone.id });
    raft_group.run(Command::FinalizeFeatures { features: FEATURE_CLUSTER });
    let again = Metadata::restore(&raft_group.machine.snapshot()).expect("its own bytes");
    assert_eq!(again.snapshot()[..2], [2, 0]);
    assert_eq!(again.view().topic("orders"), Some(&topic));
    assert_eq!(again.view().unpurged_of(NodeId::FIRST, ShardId(1)).count(), 1);
    assert_eq!(raft_group.run(Command::Init(init(2))), Outcome::Unchanged, "Init is repeated at each start");
    raft_group.run(Command::Announce(Announcement { directory: DIRECTORY, ..announcement(1) }));
    assert_eq!(raft_group.machine.view().batch_bytes_max(), Some(4097));
}

#[test]
fn each_nodes_shard_purges_its_own_replicas_of_a_deleted_topic() {
    let mut raft_group = Group::cluster(3, 1);
    let topic = raft_group.create("orders", 2);
    raft_group.run(Command::DeleteTopic { topic: topic.id });
    let left =
        |raft_group: &Group, node| raft_group.machine.view().unpurged_of(NodeId(node), ShardId(0)).count();
    assert_eq!([1, 2, 3].map(|node| left(&raft_group, node)), [2, 2, 2]);
    let purge = |node| Command::PurgeDone { topic: topic.id, node: NodeId(node), shard: ShardId(0) };
    assert_eq!(raft_group.run(purge(2)), Outcome::Purged);
    assert_eq!(raft_group.run(purge(2)), Outcome::Unchanged);
    assert_eq!([1, 2, 3].map(|node| left(&raft_group, node)), [2, 0, 2]);
    assert_eq!([1, 2].map(|node| raft_group.machine.held_by(NodeId(node), ShardId(0))), [2, 0]);
    raft_group.run(purge(1));
    raft_group.run(purge(3));
    assert_eq!(raft_group.machine.view().tombstones().count(), 0);
}
