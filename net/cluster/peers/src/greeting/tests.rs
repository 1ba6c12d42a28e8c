//! Tests of the greeting: golden bytes, and the errors for incompatible nodes.

use super::*;

fn identity(cluster: u128, node: u32) -> Identity {
    Identity {
        cluster: Some(Uuid::from_u128(cluster)).filter(|id| !id.is_nil()),
        node: Some(NodeId(node)).filter(|node| node.0 != 0),
        directory: Uuid::from_u128(0xd0 + u128::from(node)),
        shards: 4,
        batch_bytes_max: 1 << 20,
        features_needed: 0,
        features_known: Level::OLDEST.features(),
        accepts_loss: false,
    }
}

fn link(cluster: u128, node: u32) -> Greeting {
    Greeting::new(&identity(cluster, node), Purpose::Link(ShardId(3)), [9; 32])
}

#[test]
fn a_greeting_matches_its_golden_bytes_and_round_trips() {
    let greeting = link(0xc1, 2);
    let mut golden = b"FLMNPEER\x01\0\x01\0\x01\0\x03\0".to_vec();
    golden.extend([0, 0, 0, 0, 0, 0, 0, 0, 0xf8, 0xfe, 0xff, 0x7f, 0, 0, 0, 0]);
    golden.extend([0; 15]);
    golden.push(0xc1);
    golden.extend([0; 15]);
    golden.push(0xd2);
    golden.extend([2, 0, 0, 0, 0, 0, 0x10, 0, 4, 0, 0, 0, 0, 0, 0, 0]);
    golden.extend([9; 32]);
    assert_eq!(greeting.bytes(), golden);
    let read = Greeting::read(&golden).expect("whole");
    assert_eq!((read.identity(), read.purpose()), (identity(0xc1, 2), Ok(Purpose::Link(ShardId(3)))));
    assert_eq!(link(0, 0).identity(), identity(0, 0), "no cluster and no node id");
}

#[test]
fn a_greeting_carries_required_and_supported_features() {
    let me = Identity { features_needed: 8, features_known: 0x010f, ..identity(1, 1) };
    let greeting = Greeting::new(&me, Purpose::Introduction, [9; 32]);
    assert_eq!(greeting.bytes()[16..32], [8, 0, 0, 0, 0, 0, 0, 0, 0x0f, 1, 0, 0, 0, 0, 0, 0]);
    assert_eq!(Greeting::read(greeting.bytes()).map(|read| read.identity()), Ok(me));
}

#[test]
fn a_greeting_carries_an_accepted_loss_beside_its_tls_flag() {
    let me = Identity { accepts_loss: true, ..identity(0, 1) };
    let greeting = Greeting::new(&me, Purpose::Introduction, [9; 32]).with_secured(true);
    assert_eq!((greeting.bytes()[74], greeting.identity()), (3, me));
}

#[test]
fn foreign_protocols_are_recognized_by_their_first_bytes() {
    assert!(
        Greeting::may_begin(b"") && Greeting::may_begin(b"FLMN") && Greeting::may_begin(link(1, 1).bytes())
    );
    assert!(!Greeting::may_begin(b"GET / HTTP/1.1") && !Greeting::may_begin(b"G"));
    assert!(Greeting::read(&link(1, 1).bytes()[..111]).is_err());
}

#[test]
fn both_sides_choose_the_newest_common_version() {
    let (old, mut new) = (link(1, 1), link(1, 2));
    new.version_min = 1.into();
    new.version_max = 7.into();
    assert_eq!((old.negotiate(&new), new.negotiate(&old)), (Ok(1), Ok(1)));
}

/// The error that each side reports.
fn errors_of(one: &Greeting, two: &Greeting) -> [String; 2] {
    [one.negotiate(two), two.negotiate(one)]
        .map(|error| error.expect_err("the nodes are incompatible").message)
}

#[test]
fn each_side_says_which_one_to_upgrade() {
    let (old, mut new) = (link(1, 1), link(1, 2));
    new.version_min = 5.into();
    new.version_max = 7.into();
    let [at_old, at_new] = errors_of(&old, &new);
    assert!(
        at_old.ends_with("upgrade this node") && at_new.ends_with("upgrade the other node"),
        "{at_old} {at_new}"
    );
    let mut new = link(1, 2);
    new.features_needed = Level::NEWEST.features().into();
    new.features_known = new.features_needed;
    let [at_old, at_new] = errors_of(&old, &new);
    assert!(
        at_old.contains("0x80000000: upgrade this node")
            && at_new.contains("0x80000000: upgrade the other node")
    );
    new.features_needed = 0.into();
    assert_eq!(old.negotiate(&new), Ok(1), "additional supported features are harmless");
}

#[test]
fn a_cluster_mismatch_names_both_ids_and_a_new_node_may_only_introduce_itself() {
    for error in errors_of(&link(0xc1, 1), &link(0xc2, 1)) {
        assert!(error.contains("00000000c1") && error.contains("00000000c2"), "{error}");
    }
    assert!(errors_of(&link(0xc1, 1), &link(0, 0)).iter().all(|error| error.contains("no cluster yet")));
    assert!(is_still_forming(&link(0xc1, 1).negotiate(&link(0, 0)).unwrap_err()));
    assert!(!is_still_forming(&link(0xc1, 1).negotiate(&link(0xc2, 1)).unwrap_err()));
    let [one, two] = [0xc1, 0].map(|id| Greeting::new(&identity(id, 0), Purpose::Introduction, [1; 32]));
    assert_eq!((one.negotiate(&two), two.negotiate(&one)), (Ok(1), Ok(1)));
}
