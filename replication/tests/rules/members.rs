//! What a leader tells of its members: who answers, and who has what on its disk.

use crate::common::{Ring, id, ids};
use flumen_replication::{ConfChange, ReplicaId, Restored, Role};

fn answering(ring: &mut Ring, n: u64) -> Vec<ReplicaId> {
    ring.driver(n).responsive().collect()
}

#[test]
fn followers_that_answer_are_counted_at_every_moment_and_silent_ones_after_an_election_timeout() {
    let mut ring = Ring::new(3);
    ring.elect_this(1);
    ring.write();
    for tick in 0..50 {
        ring.run(1);
        assert_eq!(answering(&mut ring, 1), ids([1, 2, 3]), "after {tick} ticks");
        assert!(answering(&mut ring, 2).is_empty(), "only a leader knows");
    }
    ring.run_without(5, &[3]);
    assert_eq!(answering(&mut ring, 1), ids([1, 2, 3]), "half an election timeout is no silence");
    for tick in 6..50 {
        ring.run_without(1, &[3]);
        assert!(tick < 12 || answering(&mut ring, 1) == ids([1, 2]), "after {tick} ticks");
    }
    ring.run(5);
    assert_eq!(answering(&mut ring, 1), ids([1, 2, 3]), "it is back");
}

#[test]
fn a_new_leader_knows_at_once_who_voted_for_it() {
    let mut ring = Ring::new(3);
    ring.elect_this(1);
    ring.write();
    ring.driver(1).transfer_leader(id(2));
    while !ring.driver(2).is_leader() {
        (1..=3).for_each(|n| ring.sync(id(n), 9));
        if ring.driver(2).is_leader() {
            break;
        }
        for message in std::mem::take(&mut ring.wire) {
            ring.deliver(message);
        }
    }
    assert!(answering(&mut ring, 2).len() >= 2, "a majority has just answered");
}

#[test]
fn a_learner_counts_while_it_answers_and_a_removed_replica_does_not() {
    let mut ring = Ring::new(3);
    ring.create(id(4), Restored::joining());
    ring.elect_this(1);
    let driver = ring.driver(1);
    driver.propose_conf(driver.conf_index(), &ConfChange::one(id(4), Role::Learner)).expect("taken");
    ring.run(30);
    assert_eq!(answering(&mut ring, 1), ids([1, 2, 3, 4]));
    let driver = ring.driver(1);
    driver.propose_conf(driver.conf_index(), &ConfChange::one(id(2), Role::Removed)).expect("taken");
    ring.settle();
    assert_eq!(answering(&mut ring, 1), ids([1, 3, 4]));
}

#[test]
fn one_voter_becomes_three_in_one_change_however_late_the_third_is() {
    let mut ring = Ring::new(1);
    (2..=3).for_each(|n| ring.create(id(n), Restored::joining()));
    ring.elect_this(1);
    let mut seen = Vec::new();
    for turn in 0..200 {
        ring.driver(1).approach(&ids([1, 2, 3]), &[]);
        ring.run_without(1, if turn < 100 { &[3] } else { &[] });
        seen.push(ring.driver(1).conf().voters.len());
    }
    seen.dedup();
    assert_eq!(seen, [1, 3]);
}

#[test]
fn a_change_is_not_refused_because_the_leader_has_just_counted_its_quorum() {
    for ticks in 0..12 {
        let mut ring = Ring::new(3);
        ring.elect_this(1);
        ring.run(ticks);
        // Nobody has answered since its last tick.
        ring.now += 1;
        ring.tick(id(1));
        let driver = ring.driver(1);
        let change = driver.propose_conf(driver.conf_index(), &ConfChange::one(id(3), Role::Removed));
        assert!(change.is_ok(), "after {ticks} ticks: {change:?}");
    }
}

#[test]
fn who_has_an_entry_is_told_by_what_is_durable_there() {
    let mut ring = Ring::new(3);
    ring.elect_this(1);
    let before = ring.write();
    let index = ring.propose(id(1)).expect("it leads");
    let holding = |ring: &mut Ring, index| ring.driver(1).holding(index).collect::<Vec<_>>();
    assert_eq!((holding(&mut ring, before), holding(&mut ring, index)), (ids([1, 2, 3]), vec![]));
    ring.sync(id(1), 9);
    assert_eq!(holding(&mut ring, index), ids([1]));
    ring.settle_without(&[3]);
    assert_eq!(holding(&mut ring, index), ids([1, 2]));
    assert_eq!(ring.driver(2).holding(before).count(), 0, "only a leader knows");
}

#[test]
fn a_leader_that_stood_still_counts_nobody_until_there_are_new_answers() {
    let mut ring = Ring::new(3);
    ring.elect_this(1);
    ring.write();
    ring.driver(1).miss_ticks(100);
    assert_eq!(answering(&mut ring, 1), ids([1]));
    ring.write();
    assert_eq!(answering(&mut ring, 1), ids([1]), "what comes at once may be as old");
    ring.run(10);
    assert_eq!(answering(&mut ring, 1), ids([1, 2, 3]));
}

#[test]
fn a_lease_ends_before_an_election_can_start_however_the_time_passes() {
    let mut ring = Ring::new(3);
    ring.elect_this(1);
    ring.run(10);
    assert!(ring.driver(1).has_lease() && !ring.driver(2).has_lease());
    (0..3).for_each(|_| ring.driver(1).miss_ticks(3));
    assert!(!ring.driver(1).has_lease());
    ring.run(10);
    assert!(ring.driver(1).has_lease());
}

#[test]
fn a_lease_ends_with_the_start_of_a_leadership_transfer() {
    let mut ring = Ring::new(3);
    ring.elect_this(1);
    ring.run(10);
    ring.driver(1).transfer_leader(id(2));
    assert!(ring.driver(1).is_leader() && !ring.driver(1).has_lease());
}

#[test]
fn a_learner_stops_naming_a_leader_that_it_does_not_hear() {
    let mut ring = Ring::new(3);
    ring.create(id(4), Restored::joining());
    ring.elect_this(1);
    let driver = ring.driver(1);
    driver.propose_conf(driver.conf_index(), &ConfChange::one(id(4), Role::Learner)).expect("taken");
    ring.run(30);
    assert_eq!(ring.driver(4).leader(), Some(id(1)));
    (100..130).for_each(|now| ring.driver(4).tick(now));
    assert_eq!(ring.driver(4).leader(), None);
}
