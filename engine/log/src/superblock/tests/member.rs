//! Tests of cluster membership in the superblock: its encoding, and that a directory is permanently one node
//! of one cluster.

use super::*;
use flumen_model::NodeId;

const CLUSTER: Uuid = Uuid::from_bytes([0xc1; 16]);

/// Node 2 of three, with the sample's directory id.
fn member() -> Member {
    let first = [(1, [0xd7; 16]), (2, [0xd1; 16]), (3, [0xd3; 16])];
    let first = first.map(|(node, directory)| (NodeId(node), Uuid::from_bytes(directory)));
    Member { node: NodeId(2), known: first.to_vec() }
}

#[test]
fn membership_has_exactly_these_bytes_and_requires_the_cluster_feature() {
    let mut alone = [0; BLOCK_BYTES];
    let mut joined = [0xff; BLOCK_BYTES];
    Superblock { features: Feature::Cluster.bit(), ..sample() }.encode(&mut alone);
    let block = Superblock { features: Feature::Cluster.bit(), member: Some(member()), ..sample() };
    block.encode(&mut joined);
    let mut golden = alone.to_vec();
    let mut bytes = vec![2, 0, 0, 0, 3, 0, 0, 0];
    for (node, directory) in [(1, 0xd7), (2, 0xd1), (3, 0xd3)] {
        bytes.extend([node, 0, 0, 0]);
        bytes.extend([directory; 16]);
    }
    golden[352..352 + bytes.len()].copy_from_slice(&bytes);
    let crc = crc32c::crc32c(&golden[4..]);
    golden[..4].copy_from_slice(&crc.to_le_bytes());
    assert_eq!(joined.to_vec(), golden);
    assert_eq!(Superblock::decode(&joined), Some(block));
    assert_eq!(
        Superblock::decode(&alone).map(|block| block.member),
        Some(None),
        "cluster format without membership"
    );

    let mut today = [0; BLOCK_BYTES];
    Superblock { member: Some(member()), ..sample() }.encode(&mut today);
    assert_eq!(Superblock::decode(&today), Some(sample()));
    assert!(today[LAYOUT_BYTES..].iter().all(|byte| *byte == 0));
}

#[test]
fn seven_initial_members_are_the_maximum() {
    let known = (1..=7).map(|node| (NodeId(node), Uuid::from_u128(u128::from(node)))).collect();
    let member = Some(Member { node: NodeId(9), known });
    let block = Superblock { features: Feature::Cluster.bit(), member, ..sample() };
    let mut bytes = [0; BLOCK_BYTES];
    block.encode(&mut bytes);
    assert_eq!(Superblock::decode(&bytes), Some(block));
    bytes[LAYOUT_BYTES + 4] = 8;
    let crc = crc32c::crc32c(&bytes[4..]);
    bytes[..4].copy_from_slice(&crc.to_le_bytes());
    assert_eq!(Superblock::decode(&bytes), None);
}

/// Joins, simulates a power loss, and returns the result of the join.
fn joined(world: &MemWorld, cluster: Uuid, member: Member) -> Result<()> {
    let join = move |backend: MemBackend| async move {
        Superblock::join(&backend, Path::new(DIR), cluster, &member).await
    };
    let said = on(MemMachine::new(world.clone(), 1), join).expect("it ends");
    world.crash(1);
    said
}

#[test]
fn a_directory_joins_once_and_is_never_another_node_or_in_another_cluster() {
    let world = stored(3);
    for _ in 0..2 {
        joined(&world, CLUSTER, member()).expect("joining is idempotent");
        let block = loaded(&world).expect("readable").expect("formatted");
        assert_eq!((block.cluster_id, block.member, block.sequence), (CLUSTER, Some(member()), 5));
        assert_eq!(features(&world), [Feature::Cluster.bit(); 2]);
    }
    let with = |change: fn(&mut Member)| {
        let mut other = member();
        change(&mut other);
        other
    };
    let refused = [
        (Uuid::from_bytes([0xc2; 16]), member(), "belongs to cluster c1c1"),
        (
            CLUSTER,
            with(|other| other.known[0].1 = Uuid::from_bytes([0xd8; 16])),
            "node 1 with directory id d7d7",
        ),
        (
            CLUSTER,
            with(|other| other.known[1].1 = Uuid::from_bytes([0xd8; 16])),
            "node 2 with directory id d1d1",
        ),
        (CLUSTER, with(|other| other.node = NodeId(3)), "is node 2 of its cluster, not node 3"),
        (CLUSTER, with(|other| other.known.truncate(2)), "initial members are nodes 1, 2, 3"),
    ];
    for (cluster, other, sentence) in refused {
        let error = joined(&world, cluster, other).expect_err(sentence);
        assert!(error.code == Code::InvalidRequest && error.message.contains(sentence), "{error}");
        assert_eq!(loaded(&world).expect("readable").expect("formatted").member, Some(member()));
    }
}

#[test]
fn a_fresh_directory_cannot_reuse_a_node_id() {
    let world = stored(0);
    let mut wiped = member();
    wiped.known[1].1 = Uuid::from_bytes([0xd9; 16]);
    let error = joined(&world, CLUSTER, wiped).expect_err("node 2 had another directory");
    assert!(error.message.contains("restore the original directory"), "{error}");
    assert_eq!(features(&world), [0, 0], "it can still become another node");
}

#[test]
fn joining_is_atomic_and_can_be_repeated_after_a_crash() {
    let (mut out, mut within) = (0, 0);
    for seed in 0..200 {
        let world = stored(seed % 5);
        let join = |backend: MemBackend| async move {
            Superblock::join(&backend, Path::new(DIR), CLUSTER, &member())
                .await
                .expect("the disk is healthy");
        };
        let machine = MemMachine::new(world.clone(), seed).stop_after(Duration::from_micros(seed * 4));
        let finished = on(machine, join).is_some();
        world.crash(seed);
        let block =
            loaded(&world).expect("a crash never corrupts the superblock").expect("it stays formatted");
        match block.member {
            None => assert!(!finished && block.features == 0 && block.cluster_id.is_nil(), "seed {seed}"),
            Some(found) => assert_eq!((found, block.cluster_id), (member(), CLUSTER), "seed {seed}"),
        }
        out += usize::from(block.features == 0);
        within += usize::from(!finished && block.features != 0);
        joined(&world, CLUSTER, member()).expect("again");
        assert_eq!(features(&world), [Feature::Cluster.bit(); 2], "seed {seed}");
    }
    assert!(out > 5 && within > 5, "{out} had not joined, and {within} had joined before the call returned");
}
