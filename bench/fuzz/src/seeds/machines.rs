//! Seeds for the replicated state machines: commands, snapshots and checkpoint state.

use super::{Seed, seed};
use crate::targets::{
    TOPIC_BITS, bootstrapped, cluster, credential, members, secured, security_init, single_node,
};
use bytes::{Bytes, BytesMut};
use flumen_engine::compaction::{CompactionOrder, CompactionOrders};
use flumen_engine::metadata::{
    Address, Addresses, AlterTopic, Announcement, Assignment, Command, CreateTopic, Init, JoinNode, Member,
    NodeState, ReplicationFactor, SettingsChange, ShardsChange, TopologyChange,
};
use flumen_engine::offsets::{
    self, Bounds, Commit, Entry, Generation, GroupMember, Offsets, Protocol, SetGeneration, SubscriptionName,
};
use flumen_engine::partition_snapshot;
use flumen_engine::producers::{BatchSequence, Producers};
use flumen_engine::security::SecurityChange;
use flumen_engine::shares::{self, Acknowledge, DeadLetterReason, RecordState, Shares};
use flumen_log::{CorruptRange, RaftGroupState};
use flumen_model::node::features::Feature;
use flumen_model::node::topic::{TopicName, TopicSettings};
use flumen_model::security::{
    Acl, AclFilter, Operation, QuotaEntity, QuotaKind, QuotaName, ResourceType, SecurityMode,
};
use flumen_model::{NodeId, Offset, PartitionNumber, ProducerId, ShardId, TopicId, UnixMillis};
use flumen_replication::{Conf, Index, ReplicaId, SnapshotPoint, Term};
use uuid::Uuid;

pub(super) fn seeds() -> Vec<Seed> {
    [
        metadata(),
        reassignments(),
        security(),
        committed_offsets(),
        checkpoints(),
        queues(),
        super::transactions::seeds(),
    ]
    .concat()
}

fn topic() -> TopicId {
    TopicId::from_random(TOPIC_BITS)
}

fn settings() -> TopicSettings {
    let mut settings = TopicSettings::default();
    settings.set("retention.ms", "60000").expect("a legal value");
    settings.set("segment.bytes", "1048576").expect("a legal value");
    settings
}

fn metadata() -> Vec<Seed> {
    let create = CreateTopic {
        name: TopicName::new("events").expect("a legal name"),
        id_bits: 8,
        time: UnixMillis(3),
        partitions: 2,
        partitions_per_shard_max: 100,
        settings: settings(),
        replication: ReplicationFactor::Cluster,
    };
    let alter = AlterTopic { topic: topic(), set: settings(), unset: vec!["segment.ms".into()] };
    let commands = [
        ("init", Command::Init(Init { features: 1, ..single_node() })),
        ("create", Command::CreateTopic(create.clone())),
        ("delete", Command::DeleteTopic { topic: topic() }),
        ("alter", Command::AlterTopic(alter)),
        ("add", Command::AddPartitions { topic: topic(), partitions: 5, partitions_per_shard_max: 100 }),
        ("producers", Command::AllocateProducers { count: 1000 }),
        ("purged", Command::PurgeDone { topic: topic(), node: NodeId::FIRST, shard: ShardId(1) }),
        ("features", Command::FinalizeFeatures { features: 3 }),
        ("cluster-init", Command::Init(cluster())),
        (
            "cluster-create",
            Command::CreateTopic(CreateTopic { replication: ReplicationFactor::Fixed(2), ..create }),
        ),
        ("cluster-purged", Command::PurgeDone { topic: topic(), node: NodeId(3), shard: ShardId(1) }),
        ("cluster-features", Command::FinalizeFeatures { features: Feature::Cluster.bit() }),
        ("cluster-announce", Command::Announce(announcement())),
        ("cluster-drain", Command::SetNodeState { node: NodeId(2), state: NodeState::Draining }),
        ("cluster-away", Command::SetOffline { node: NodeId(2), offline: true }),
        (
            "cluster-replaced",
            Command::ReplaceNode(Member { directory: Uuid::from_u128(99), ..cluster().members[1] }),
        ),
        ("cluster-refilled", Command::NodeRebuilt { node: NodeId(2), directory: Uuid::from_u128(99) }),
    ];
    let mut seeds: Vec<_> =
        commands.iter().map(|(name, command)| seed("metadata_command", *name, command.encode())).collect();
    let mut encoded = BytesMut::new();
    settings().encode(&mut encoded);
    seeds.push(seed("settings", "two", &encoded));
    let mut state = bootstrapped(single_node());
    seeds.push(seed("metadata_snapshot", "unborn", flumen_engine::metadata::Metadata::new().snapshot()));
    for (index, place) in [(3, 1), (4, 2)] {
        state.apply(index, &commands[place].1.encode()).expect("the command is valid in this state");
    }
    seeds.push(seed("metadata_snapshot", "tombstone", state.snapshot()));
    let mut state = bootstrapped(cluster());
    for (index, (_, command)) in (3..).zip(&commands[9..]) {
        state.apply(index, &command.encode()).expect("the command is valid in this state");
    }
    state.apply(20, &commands[2].1.encode()).expect("the command is valid in this state");
    seeds.push(seed("metadata_snapshot", "cluster", state.snapshot()));
    seeds
}

/// A node joins, and a partition is reassigned to it and then reassigned again.
fn reassignments() -> Vec<Seed> {
    let mut state = bootstrapped(cluster());
    state
        .apply(3, &Command::FinalizeFeatures { features: Feature::Reassignments.bit() }.encode())
        .expect("the command is valid in this state");
    let raft_group = state.view().partitions().next().expect("it has a topic").raft_group;
    let to = |nodes: [u32; 3]| {
        let places = nodes.into_iter().map(|node| (NodeId(node), ShardId(0))).collect();
        Command::from(TopologyChange::Assign(vec![(raft_group, Assignment { places, is_single: None })]))
    };
    let member = Member { id: NodeId(4), directory: Uuid::from_u128(0x44), ..members()[0] };
    let arrives = Announcement { node: member.id, directory: member.directory, ..announcement() };
    let join =
        TopologyChange::Join(JoinNode { member, peers: arrives.addresses.peers.clone(), rebalances: true });
    let commands = [
        ("join", join.into()),
        ("arrives", Command::Announce(arrives)),
        ("assign", to([4, 2, 3])),
        ("finish", TopologyChange::FinishReassignments(vec![(raft_group, 6)]).into()),
        ("assign-again", to([4, 2, 1])),
        ("voters", TopologyChange::SetVoters([2, 3, 4].map(NodeId).into()).into()),
    ];
    let mut seeds = Vec::new();
    for (index, (name, command)) in (4..).zip(commands) {
        let bytes = command.encode();
        state.apply(index, &bytes).expect("the command is valid in this state");
        seeds.push(seed("metadata_command", name, bytes));
    }
    seeds.push(seed("metadata_snapshot", "moves", state.snapshot()));
    seeds
}

/// Each security command, and a snapshot with rows in all security tables.
fn security() -> Vec<Seed> {
    let acl = Acl { host: "::1".into(), ..Acl::allow("User:*", Operation::All, ResourceType::Group, "*") };
    let entity =
        QuotaEntity { user: Some(QuotaName::Default), client_id: Some(QuotaName::Named("c".into())) };
    let name = "new".into();
    let upsert = vec![credential()];
    let changes = [
        ("init", security_init()),
        ("mode", SecurityChange::SetMode(SecurityMode::Observe)),
        ("user", SecurityChange::AlterUser { name, upsert, delete: Vec::new(), must_be_new: false }),
        ("super-user", SecurityChange::SetSuperUser { principal: "User:app".into(), is_super_user: true }),
        ("acls", SecurityChange::CreateAcls(vec![acl])),
        ("quota", SecurityChange::AlterQuota { entity, rates: vec![(QuotaKind::Fetch, Some(1000))] }),
        ("delete-user", SecurityChange::DeleteUser { name: "app".into() }),
        (
            "delete-acls",
            SecurityChange::DeleteAcls(AclFilter { host: Some("*".into()), ..AclFilter::default() }),
        ),
    ];
    let mut state = secured();
    let mut seeds = Vec::new();
    for (name, change) in changes {
        if name == "delete-user" {
            seeds.push(seed("metadata_snapshot", "security", state.snapshot()));
        }
        let bytes = Command::Security(change).encode();
        state.apply(state.applied() + 1, &bytes).expect("the command is valid in this state");
        seeds.push(seed("metadata_command", format!("security-{name}"), bytes));
    }
    let settings = SettingsChange { node: None, values: vec![("log_level".into(), Some("debug".into()))] };
    let bytes = Command::Settings(settings).encode();
    state.apply(state.applied() + 1, &bytes).expect("the command is valid in any state");
    seeds.extend([
        seed("metadata_command", "settings", bytes),
        seed("metadata_snapshot", "settings", state.snapshot()),
    ]);
    let node = state.view().nodes()[0].clone();
    let shards = ShardsChange {
        node: node.id,
        directory: node.directory,
        shards: node.shards + 1,
        low_on_space: vec![ShardId(0)],
        rebalances: true,
    };
    let bytes = Command::Shards(shards).encode();
    state.apply(state.applied() + 1, &bytes).expect("the node exists");
    seeds.extend([
        seed("metadata_command", "shards", bytes),
        seed("metadata_snapshot", "shards", state.snapshot()),
    ]);
    seeds
}

fn announcement() -> Announcement {
    let address = |port| Address { host: "127.0.0.1".into(), port };
    let addresses = Addresses { peers: address(1), native: address(2), kafka: vec![address(3), address(4)] };
    let member = members()[1];
    Announcement {
        node: member.id,
        directory: member.directory,
        batch_bytes_max: member.batch_bytes_max,
        rack: "a".into(),
        addresses,
    }
}

fn committed_offsets() -> Vec<Seed> {
    let subscription = || SubscriptionName::new("billing").expect("a legal name");
    let entry = |partition| Entry {
        topic: topic(),
        partition: PartitionNumber(partition),
        offset: Offset(40 + u64::from(partition)),
        leader_epoch: -1,
        metadata: "left".into(),
    };
    let commit = Commit {
        subscription: subscription(),
        time: UnixMillis(5),
        bounds: Bounds { subscriptions_max: 10, state_bytes_max: 1 << 20 },
        entries: vec![entry(0), entry(2)],
    };
    let commands = [
        ("commit", offsets::Command::Commit(commit)),
        ("delete", offsets::Command::DeleteSubscription { subscription: subscription() }),
        ("topic", offsets::Command::DeleteTopic { topic: topic() }),
        (
            "reset",
            offsets::Command::Reset {
                subscription: subscription(),
                topic: topic(),
                partitions: vec![PartitionNumber(2)],
            },
        ),
        ("expire", offsets::Command::Expire { now: UnixMillis(9), unused_ms: 1 }),
        ("generation", generation()),
    ];
    let mut seeds: Vec<_> =
        commands.iter().map(|(name, command)| seed("positions_command", *name, command.encode())).collect();
    let mut state = Offsets::new();
    state.apply(1, &commands[0].1.encode()).expect("it fits");
    seeds.push(seed("positions_snapshot", "one", state.snapshot()));
    state.apply(2, &generation().encode()).expect("it fits");
    seeds.push(seed("positions_snapshot", "group", state.snapshot()));
    seeds
}

/// A consumer group with one static and one dynamic member.
fn generation() -> offsets::Command {
    let member = |id: &str, instance: Option<&str>| GroupMember {
        id: id.into(),
        instance: instance.map(Into::into),
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: 300_000,
        assignment: Bytes::from_static(b"assigned"),
        protocols: vec![Protocol { name: "range".into(), metadata: Bytes::from_static(b"said") }],
    };
    offsets::Command::SetGeneration(SetGeneration {
        group: SubscriptionName::of_group("a group").expect("short enough"),
        bounds: Bounds { subscriptions_max: 10, state_bytes_max: 1 << 20 },
        generation: Generation {
            number: 3,
            since: UnixMillis(6),
            protocol_type: "consumer".into(),
            protocol: "range".into(),
            leader: "client-1".into(),
            members: vec![member("client-1", None), member("worker-2", Some("worker"))],
        },
    })
}

fn checkpoints() -> Vec<Seed> {
    let voters = Conf::of_voters([ReplicaId(17), ReplicaId(18), ReplicaId(19)]);
    let joint = Conf {
        voters_outgoing: vec![ReplicaId(17), ReplicaId(20)],
        learners: vec![ReplicaId(30)],
        learners_next: vec![ReplicaId(20)],
        auto_leave: true,
        ..voters.clone()
    };
    joint.check().expect("a legal configuration");
    let start = SnapshotPoint { index: Index(7), term: Term(2), conf: voters.clone() };
    let initial = RaftGroupState::initial(topic(), PartitionNumber(1), ReplicaId(17), start);
    let producers = producers();
    let mut used = RaftGroupState { next_offset: Offset(90), machine: producers.clone(), ..initial.clone() };
    used.note_epoch(Term(1), Offset(0));
    used.note_epoch(Term(2), Offset(50));
    used.corrupt_range = Some(CorruptRange { from: Offset(60), to: Offset(70) });
    let mut holed = used.clone();
    holed.note_hole(Offset(20), Offset(40));
    vec![
        seed("raft_conf", "voters", voters.encode()),
        seed("raft_conf", "joint", joint.encode()),
        seed("group_state", "born", initial.encode()),
        seed("group_state", "used", used.encode()),
        seed("group_state", "holed", holed.encode()),
        seed("producers", "three", &producers),
    ]
}

fn queues() -> Vec<Seed> {
    let run = |first, end| Offset(first)..Offset(end);
    let states = vec![
        (run(4, 6), RecordState::Acknowledged),
        (run(6, 7), RecordState::Released { deliveries: 2, due: UnixMillis(5) }),
        (run(8, 9), RecordState::Dead { deliveries: 5, reason: DeadLetterReason::DeliveryLimit }),
    ];
    let name: Box<str> = "jobs".into();
    let commands = [
        ("open", shares::Command::Open { name: name.clone(), start: Offset(3), deletes_acknowledged: true }),
        (
            "settle",
            shares::Command::Acknowledge(Acknowledge {
                name: name.clone(),
                acquired_to: Offset(9),
                log_start: Offset(0),
                states,
            }),
        ),
        ("close", shares::Command::Close { name }),
    ];
    let mut state = Shares::default();
    commands[..2].iter().for_each(|(_, command)| state.apply(command));
    let mut seeds: Vec<Seed> =
        commands.iter().map(|(name, command)| seed("share_command", *name, command.encode())).collect();
    seeds.push(seed("partition_snapshot", "queue", shares::join(producers(), &state)));
    seeds.push(seed("partition_snapshot", "producers", producers()));
    let order = |up_to| CompactionOrder { up_to: Offset(up_to), horizon: Offset(2), time: UnixMillis(1_000) };
    let mut orders = CompactionOrders::default();
    [5, 9].into_iter().for_each(|up_to| orders.apply(order(up_to)));
    seeds.push(seed("share_command", "compaction-order", order(9).encode()));
    seeds.push(seed(
        "partition_snapshot",
        "compacted",
        partition_snapshot::join(producers(), &state, Some(&orders), None, None, None),
    ));
    seeds
}

pub(super) fn producers() -> Bytes {
    let mut table = Producers::new(8);
    for number in 0..12 {
        let sequence = BatchSequence {
            producer: ProducerId(number % 3),
            epoch: 1,
            base_sequence: (number / 3) as i32 * 2,
            count: 2,
        };
        table.replay(&sequence, Offset(number as u64 * 2), UnixMillis(number));
    }
    let mut out = BytesMut::new();
    table.snapshot(&mut out);
    out.freeze()
}
