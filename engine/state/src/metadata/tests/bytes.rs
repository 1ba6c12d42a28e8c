//! Golden encodings of every command and snapshot version, and tests of malformed input.

use super::cluster::{address, announcement, member, members};
use super::*;
use proptest::prelude::*;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn id() -> TopicId {
    TopicId(Uuid::from_u128(0xa0a1_a2a3_a4a5_a6a7_a8a9_aaab_acad_aeaf))
}

/// Every command with its golden bytes.
fn golden() -> Vec<(Command, &'static str)> {
    [standalone(), clustered()].concat()
}

/// The commands that only a cluster writes.
fn clustered() -> Vec<(Command, &'static str)> {
    let init = Init::cluster(DIRECTORY, members(2, 3), UnixMillis(5));
    let create = CreateTopic { replication: ReplicationFactor::Fixed(2), ..create("ab", 3) };
    let purge = Command::PurgeDone { topic: id(), node: NodeId(3), shard: ShardId(0x0102) };
    vec![
        (
            Command::Init(init),
            "0100 0200 000000000000000000000000000000d1 0400000000000000 0500000000000000 1000000000000000 \
             0000000000000000 1000000000000000 02000000 \
             01000000 000000000000000000000000000000d1 0300 01100000 \
             02000000 000000000000000000000000000000d2 0300 02100000",
        ),
        (
            Command::CreateTopic(create),
            "0200 0200 62610300000000000000000000000000 0700000000000000 03000000 64000000 02000000 6162 \
             01 00 0200",
        ),
        (purge, "0700 0200 a0a1a2a3a4a5a6a7a8a9aaabacadaeaf 0201 03000000"),
        (
            Command::Announce(announcement(2)),
            "0900 0100 02000000 000000000000000000000000000000d2 02100000 02000000 7231 \
             01000000 61 0100 01000000 62 0200 02000000 01000000 63 0300 01000000 64 0400",
        ),
        (Command::SetNodeState { node: NodeId(2), state: NodeState::Draining }, "0a00 0100 02000000 01"),
        (Command::SetOffline { node: NodeId(3), offline: true }, "0b00 0100 03000000 01"),
        (
            Command::ReplaceNode(member(3, 2)),
            "0c00 0100 03000000 000000000000000000000000000000d3 0200 03100000",
        ),
        (
            Command::NodeRebuilt { node: NodeId(3), directory: DIRECTORY },
            "0d00 0100 03000000 000000000000000000000000000000d1",
        ),
        (
            Command::RenewReplica { raft_group: RaftGroupId(17), replica: ReplicaId(18) },
            "0e00 0100 1100000000000000 1200000000000000",
        ),
    ]
}

/// The commands that a standalone node writes: version 1, which every release can read.
fn standalone() -> Vec<(Command, &'static str)> {
    let create = CreateTopic {
        name: name("ab"),
        id_bits: 0x0102,
        time: UnixMillis(-2),
        partitions: 3,
        partitions_per_shard_max: 9,
        settings: settings(&[("retention.ms", "5")]),
        replication: ReplicationFactor::Cluster,
    };
    let alter = AlterTopic::from_pairs(id(), [("retention.bytes", "6"), ("segment.ms", "")]).expect("legal");
    let purge = Command::PurgeDone { topic: id(), node: NodeId::FIRST, shard: ShardId(0x0102) };
    let add = Command::AddPartitions { topic: id(), partitions: 8, partitions_per_shard_max: 9 };
    vec![
        (
            Command::Init(init(2)),
            "0100 0100 0102030405060708090a0b0c0d0e0f10 000000000000000000000000000000d1 0200 \
             0100000000000000 0068e5cf8b010000 1000000000000000 0000000000000000 1000000000000000",
        ),
        (
            Command::CreateTopic(create),
            "0200 0100 02010000000000000000000000000000 feffffffffffffff 03000000 09000000 02000000 6162 \
             01 01 01 0500000000000000",
        ),
        (Command::DeleteTopic { topic: id() }, "0300 0100 a0a1a2a3a4a5a6a7a8a9aaabacadaeaf"),
        (
            Command::AlterTopic(alter),
            "0400 0100 a0a1a2a3a4a5a6a7a8a9aaabacadaeaf 01 01 02 0600000000000000 01000000 \
             0a000000 7365676d656e742e6d73",
        ),
        (add, "0500 0100 a0a1a2a3a4a5a6a7a8a9aaabacadaeaf 08000000 09000000"),
        (Command::AllocateProducers { count: 1000 }, "0600 0100 e8030000"),
        (purge, "0700 0100 a0a1a2a3a4a5a6a7a8a9aaabacadaeaf 0201"),
        (Command::FinalizeFeatures { features: 0x8001 }, "0800 0100 0180000000000000"),
    ]
}

#[test]
fn every_command_has_its_golden_encoding_and_round_trips() {
    assert!(standalone().iter().all(|(_, bytes)| bytes[5..].starts_with("0100")), "older releases read them");
    for (command, bytes) in golden() {
        assert_eq!(hex(&command.encode()), bytes.replace(' ', ""), "{command:?}");
        assert_eq!(Command::decode(&command.encode()), Ok(command));
    }
}

#[test]
fn another_version_or_kind_is_refused_cleanly() {
    for (command, _) in golden() {
        let mut bytes = command.encode().to_vec();
        bytes[2] = 3;
        assert_eq!(Command::decode(&bytes).expect_err("version 3").code, Code::Unsupported);
    }
    assert_eq!(Command::decode(&[255, 0, 1, 0]).expect_err("kind 255").code, Code::Unsupported);
}

#[test]
fn a_truncated_or_extended_command_is_rejected() {
    for (command, _) in golden() {
        let bytes = command.encode();
        for end in 0..bytes.len() {
            assert_eq!(Command::decode(&bytes[..end]).expect_err("cut").code, Code::InvalidRequest);
        }
        let longer = [&bytes[..], &[0]].concat();
        assert_eq!(Command::decode(&longer).expect_err("longer").code, Code::InvalidRequest);
    }
}

#[test]
fn an_illegal_topic_name_is_refused() {
    let mut bytes = golden()[1].0.encode().to_vec();
    let at = bytes.windows(2).position(|two| two == b"ab").expect("the name");
    bytes[at] = b'/';
    let mut fixture = Fixture::standalone(1);
    assert_eq!(fixture.machine.apply(2, &bytes).expect_err("a slash").code, Code::InvalidName);
    assert_eq!(fixture.machine.applied(), 2, "a refused command is applied all the same");
}

/// A state with a topic, a grown topic and a tombstone.
fn state() -> Metadata {
    let mut fixture = Fixture::standalone(2);
    let command = CreateTopic { settings: settings(&[("retention.ms", "5")]), ..create("b", 1) };
    fixture.run(Command::CreateTopic(command));
    let gone = fixture.create("a", 1);
    fixture.run(Command::DeleteTopic { topic: gone.id });
    fixture.run(Command::AllocateProducers { count: 3 });
    fixture.machine
}

#[test]
fn a_snapshot_of_version_1_has_these_bytes() {
    let golden = "0100 0200 00000000 0500000000000000 0400000000000000 0100000000000000 1200000000000000 \
        0300000000000000 1200000000000000 0102030405060708090a0b0c0d0e0f10 000000000000000000000000000000d1 \
        0068e5cf8b010000 \
        01000000 00000000000040008000000000000162 0700000000000000 01000000 62 01 01 01 0500000000000000 \
        01000000 1000000000000000 00000000 0000 0100 1000000000000000 \
        01000000 00000000000040008000000000000161 01000000 61 01000000 1100000000000000 0100";
    assert_eq!(hex(&state().snapshot()), golden.replace(' ', ""));
    assert_eq!(hex(&Metadata::new().snapshot()), format!("0100{}", "00".repeat(102)));
}

/// Two nodes, one of them announced, draining and offline; a topic on both; and one replica that is not
/// purged.
fn state_of_two() -> Metadata {
    let mut fixture = Fixture { machine: Metadata::new(), index: 0 };
    fixture.run(Command::Init(Init::cluster(DIRECTORY, vec![member(1, 1), member(2, 2)], UnixMillis(5))));
    let mut announced = announcement(2);
    announced.addresses.kafka = vec![address("c", 3)];
    fixture.run(Command::Announce(announced));
    fixture.run(Command::SetNodeState { node: NodeId(2), state: NodeState::Draining });
    fixture.run(Command::SetOffline { node: NodeId(2), offline: true });
    fixture.create_replicated("b", 1, 2).expect("two nodes give two replicas");
    let gone = fixture.create("a", 1);
    fixture.run(Command::DeleteTopic { topic: gone.id });
    fixture.run(Command::PurgeDone { topic: gone.id, node: NodeId(1), shard: ShardId(0) });
    fixture.machine
}

#[test]
fn a_snapshot_of_version_2_has_these_bytes() {
    let golden = "0200 0000 00000000 0800000000000000 0700000000000000 0400000000000000 1200000000000000 \
        0000000000000000 1400000000000000 000000000000000000000000000000d1 00000000000000000000000000000000 \
        0500000000000000 \
        02000000 01000000 000000000000000000000000000000d1 0100 01100000 00 00 00 00 00 \
        02000000 000000000000000000000000000000d2 0200 02100000 01 01 00 00 01 02000000 7231 \
        01000000 61 0100 01000000 62 0200 01000000 01000000 63 0300 \
        01000000 00000000000040008000000000000162 0700000000000000 01000000 62 01 00 0200 \
        01000000 1000000000000000 00000000 0200 0200 1000000000000000 \
        1000000000000000 01000000 0000 1100000000000000 02000000 0000 \
        01000000 00000000000040008000000000000161 01000000 61 01000000 1100000000000000 0100 02000000";
    assert_eq!(hex(&state_of_two().snapshot()), golden.replace(' ', ""));
}

#[test]
fn a_snapshot_round_trips() {
    for state in [Metadata::new(), Fixture::standalone(3).machine, state(), state_of_two()] {
        let restored = Metadata::restore(&state.snapshot()).expect("its own bytes");
        assert_eq!(restored.snapshot(), state.snapshot());
        assert_eq!(restored.loads, state.loads);
    }
}

#[test]
fn a_snapshot_of_another_version_is_refused_cleanly() {
    let mut bytes = state().snapshot().to_vec();
    bytes[0] = 6;
    assert_eq!(Metadata::restore(&bytes).expect_err("version 6").code, Code::Unsupported);
}

#[test]
fn a_truncated_or_extended_snapshot_is_corrupt() {
    for bytes in [state().snapshot(), state_of_two().snapshot()] {
        for end in 0..bytes.len() {
            assert_eq!(Metadata::restore(&bytes[..end]).expect_err("cut").code, Code::Corrupt);
        }
        let longer = [&bytes[..], &[0]].concat();
        assert_eq!(Metadata::restore(&longer).expect_err("longer").code, Code::Corrupt);
    }
}

#[test]
fn a_snapshot_with_two_replicas_on_one_node_is_corrupt() {
    let bytes = state_of_two().snapshot();
    let (first, second) = ([0x10, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0], [0x11, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0]);
    let at = bytes.windows(26).position(|row| row.starts_with(&first) && row[14..].starts_with(&second));
    let mut bytes = bytes.to_vec();
    let node = at.expect("the partition's replicas") + 14 + 8;
    for wrong in [1, 0, 3] {
        bytes[node] = wrong;
        assert_eq!(Metadata::restore(&bytes).expect_err("a wrong node").code, Code::Corrupt);
    }
}

#[test]
fn a_snapshot_with_a_duplicate_raft_group_is_corrupt() {
    let mut bytes = state().snapshot().to_vec();
    let at = bytes.len() - 10;
    assert_eq!(bytes[at], 17);
    bytes[at] = 16;
    assert_eq!(Metadata::restore(&bytes).expect_err("group 16 twice").code, Code::Corrupt);
    bytes[at] = 18;
    assert_eq!(Metadata::restore(&bytes).expect_err("group 18 was never given").code, Code::Corrupt);
}

proptest! {
    #[test]
    fn random_bytes_never_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..300), kind in 0..15_u8, version in 1..3_u8) {
        let _ = Metadata::restore(&bytes);
        let _ = Fixture::standalone(1).machine.apply(2, &bytes);
        if bytes.len() >= 4 {
            bytes[..4].copy_from_slice(&[version, 0, version, 0]);
            let _ = Metadata::restore(&bytes);
            bytes[0] = kind;
            let _ = Metadata::new().apply(2, &bytes);
            let _ = Fixture::standalone(1).machine.apply(2, &bytes);
        }
    }

    #[test]
    fn a_flipped_byte_is_rejected_or_round_trips(place in any::<usize>(), flip in 1..=255_u8, two in any::<bool>()) {
        let mut bytes = if two { state_of_two() } else { state() }.snapshot().to_vec();
        let place = place % bytes.len();
        bytes[place] ^= flip;
        if let Ok(state) = Metadata::restore(&bytes) {
            prop_assert_eq!(state.snapshot(), bytes);
        }
    }

    #[test]
    fn a_flipped_byte_of_a_command_never_panics(which in 0..16_usize, place in any::<usize>(), flip in 1..=255_u8) {
        let mut bytes = golden()[which].0.encode().to_vec();
        let place = place % bytes.len();
        bytes[place] ^= flip;
        if let Ok(command) = Command::decode(&bytes) {
            prop_assert_eq!(&command.encode()[..], &bytes[..]);
        }
        let _ = Fixture::standalone(2).machine.apply(2, &bytes);
    }
}

#[test]
fn a_drives_state_survives_a_snapshot_and_its_generation_never_falls() {
    use crate::metadata::{DriveChange, DriveState};
    let mut fixture = Fixture::cluster(3, 2);
    let node = NodeId(1);
    let shard = ShardId(1);
    let directory = fixture.machine.view().node(node).unwrap().directory;
    let change = |state| {
        Command::Drive(DriveChange { node, directory, shards: vec![shard], state, accepts_loss: false })
    };
    let state = DriveState { generation: 2, has_failed: true };
    fixture.run(change(state));
    let restored = Metadata::restore(&fixture.machine.snapshot()).unwrap();
    assert_eq!(restored.view().drive((node, shard)), state);
    assert!(restored.validate(&change(DriveState { generation: 1, ..state })).is_err());
}
