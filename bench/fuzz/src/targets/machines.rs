//! Targets for replicated data: commands, snapshots and Raft configurations. An input that decodes must
//! re-encode to the same bytes, and the state after a command must survive snapshot and restore.

use crate::seeds::transactions::with_transactions;
use bytes::{Bytes, BytesMut};
use flumen_engine::compaction::CompactionOrder;
use flumen_engine::metadata::{self, Init, Member, Metadata};
use flumen_engine::offsets::{self, Offsets};
use flumen_engine::open_transactions::TransactionCommand;
use flumen_engine::partition_snapshot::{self, PartitionSnapshot};
use flumen_engine::producers::Producers;
use flumen_engine::security::SecurityChange;
use flumen_engine::shares::{self, Command, Shares};
use flumen_log::RaftGroupState;
use flumen_model::node::topic::{TopicName, TopicSettings};
use flumen_model::security::{Acl, Operation, ResourceType, ScramCredential, ScramMechanism, SecurityMode};
use flumen_model::{NodeId, Offset, RaftGroupId, UnixMillis};
use flumen_replication::Conf;
use uuid::Uuid;

/// The topic that the corpus commands refer to.
pub(crate) const TOPIC_BITS: u128 = 7;

/// The bootstrap command of a single node.
pub(crate) fn single_node() -> Init {
    Init::fresh(Uuid::from_u128(1), Uuid::from_u128(2), 2, 0, UnixMillis(1))
}

/// The bootstrap command of a three-node cluster.
pub(crate) fn cluster() -> Init {
    Init::cluster(Uuid::from_u128(2), members(), UnixMillis(1))
}

pub(crate) fn members() -> Vec<Member> {
    let member = |id: u32| Member {
        id: NodeId(id),
        directory: Uuid::from_u128(1 + u128::from(id)),
        shards: 2,
        batch_bytes_max: 4 << 20,
    };
    (1..=3).map(member).collect()
}

/// Bootstrapped metadata with one topic of three partitions.
pub(crate) fn bootstrapped(init: Init) -> Metadata {
    let mut state = Metadata::new();
    let create = metadata::CreateTopic {
        name: TopicName::new("orders").expect("a legal name"),
        id_bits: TOPIC_BITS,
        time: UnixMillis(2),
        partitions: 3,
        partitions_per_shard_max: 100,
        settings: TopicSettings::default(),
        replication: metadata::ReplicationFactor::Cluster,
    };
    for (index, command) in
        [metadata::Command::Init(init), metadata::Command::CreateTopic(create)].iter().enumerate()
    {
        state.apply(index as u64 + 1, &command.encode()).expect("a fresh state accepts the command");
    }
    state
}

/// The initialization of security.
pub(crate) fn security_init() -> SecurityChange {
    let admin = "admin".into();
    let credentials = vec![credential()];
    SecurityChange::Init { mode: SecurityMode::Enforce, secret: [1; 32], admin, credentials }
}

pub(crate) fn credential() -> ScramCredential {
    let salt = vec![2; 16];
    let stored_key = vec![3; 32];
    let server_key = vec![4; 32];
    ScramCredential { mechanism: ScramMechanism::Sha256, iterations: 4096, salt, stored_key, server_key }
}

/// A cluster with security, a second user and one ACL.
pub(crate) fn secured() -> Metadata {
    let mut state = bootstrapped(cluster());
    let name = "app".into();
    let upsert = vec![credential()];
    for change in [
        security_init(),
        SecurityChange::AlterUser { name, upsert, delete: Vec::new(), must_be_new: true },
        SecurityChange::CreateAcls(vec![Acl::allow(
            "User:app",
            Operation::Read,
            ResourceType::Topic,
            "orders",
        )]),
    ] {
        let command = metadata::Command::Security(change).encode();
        state.apply(state.applied() + 1, &command).expect("the change is valid in this state");
    }
    state
}

pub(super) fn metadata_command(data: &[u8]) {
    if let Ok(command) = metadata::Command::decode(data) {
        assert_eq!(command.encode(), data, "the encoding is canonical");
    }
    for mut state in [bootstrapped(single_node()), bootstrapped(cluster()), secured()] {
        let before = state.snapshot();
        if state.apply(state.applied() + 1, data).is_err() {
            assert_eq!(
                before[APPLIED_END..],
                state.snapshot()[APPLIED_END..],
                "a refused command changes nothing"
            );
        }
        assert_round_trip(&state);
    }
}

/// The length of the snapshot header (version, shards, reserved, applied index), which even a rejected
/// command may change.
const APPLIED_END: usize = 2 + 2 + 4 + 8;

pub(super) fn metadata_snapshot(data: &[u8]) {
    if let Ok(state) = Metadata::restore(data) {
        assert_eq!(state.snapshot(), data, "the encoding is canonical");
    }
}

fn assert_round_trip(state: &Metadata) {
    let bytes = state.snapshot();
    let again = Metadata::restore(&bytes).expect("a snapshot can be restored");
    assert_eq!(again.snapshot(), bytes, "the restored state is equal");
}

pub(super) fn offsets_command(data: &[u8]) {
    if let Ok(command) = offsets::Command::decode(data) {
        assert_eq!(command.encode(), data, "the encoding is canonical");
    }
    for mut state in [Offsets::new(), with_transactions()] {
        // The result is irrelevant here. Apply twice, to catch bugs that only a repeated command triggers.
        for index in 11..=12 {
            let _ = state.apply(index, data);
        }
        let bytes = state.snapshot();
        let again = Offsets::restore(&bytes).expect("a snapshot can be restored");
        assert_eq!(again.snapshot(), bytes, "the restored state is equal");
        assert_eq!(again.state_bytes(), state.state_bytes(), "incremental and restored sizes agree");
    }
}

pub(super) fn offsets_snapshot(data: &[u8]) {
    if let Ok(state) = Offsets::restore(data) {
        assert_eq!(state.snapshot(), data, "the encoding is canonical");
    }
}

pub(super) fn producers(data: &[u8]) {
    const PRODUCERS_MAX: usize = 8;
    let Ok(table) = Producers::restore(data, PRODUCERS_MAX) else { return };
    assert!(table.len() <= PRODUCERS_MAX, "the table is bounded");
    let mut bytes = BytesMut::new();
    table.snapshot(&mut bytes);
    assert!(data.ends_with(&bytes[6..]), "the newest producers are kept unchanged");
    let again = Producers::restore(&bytes, PRODUCERS_MAX).expect("a snapshot can be restored");
    assert!(again.describe().eq(table.describe()), "the restored state is equal");
}

/// Decodes the commands of a partition.
pub(super) fn share_command(data: &[u8]) {
    if let Ok(Some(order)) = CompactionOrder::decode(data) {
        assert_eq!(order.encode(), data, "the encoding is canonical");
    }
    if let Ok(Some(command)) = flumen_engine::tiered::TierCommand::decode(data) {
        assert_eq!(command.encode(), data, "the encoding is canonical");
    }
    if let Ok(Some(command)) = flumen_engine::mirrored::MirrorCommand::decode(data) {
        assert_eq!(command.encode(), data, "the encoding is canonical");
    }
    if let Ok(Some(command)) = TransactionCommand::decode(data) {
        assert_eq!(command.encode(), data, "the encoding is canonical");
    }
    let Ok(Some(command)) = Command::decode(data) else { return };
    assert_eq!(command.encode(), data, "the encoding is canonical");
    let mut shares = Shares::default();
    let open = Command::Open { name: "jobs".into(), start: Offset(3), deletes_acknowledged: true };
    [&open, &command, &command].into_iter().for_each(|command| shares.apply(command));
    let (_, again) = shares::split(&shares::join(Bytes::new(), &shares)).expect("a snapshot can be restored");
    assert_eq!(again, shares, "the restored state is equal");
}

pub(super) fn partition_snapshot(data: &[u8]) {
    let data = Bytes::copy_from_slice(data);
    if let Ok(snapshot) = partition_snapshot::split(&data) {
        let again = PartitionSnapshot::encode(&snapshot);
        assert_eq!(again, data, "the encoding is canonical");
    }
}

pub(super) fn raft_conf(data: &[u8]) {
    if let Ok(conf) = Conf::decode(data) {
        assert_eq!(conf.encode(), data, "the encoding is canonical");
    }
}

pub(super) fn group_state(data: &[u8]) {
    let raft_group = RaftGroupId::FIRST_DATA;
    if let Ok(state) = RaftGroupState::decode(Bytes::copy_from_slice(data), raft_group) {
        assert_eq!(
            RaftGroupState::decode(state.encode(), raft_group).as_ref(),
            Ok(&state),
            "the state survives a round trip"
        );
    }
}

pub(super) fn object(data: &[u8]) {
    use flumen_engine::tiered::{Document, Lineage, Manifest, ObjectIndex, ObjectName, Page};
    fn check<D: Document + PartialEq>(data: &[u8], name: ObjectName) {
        if let Ok(document) = D::decode(data, name) {
            assert!(D::decode(&document.encode(name), name) == Ok(document), "it survives a round trip");
        }
    }
    [check::<Manifest>, check::<Page>, check::<ObjectIndex>, check::<Lineage>]
        .iter()
        .for_each(|check| check(data, ObjectName::default()));
}
