//! Tests of a leader's view of its members: which respond, and what each has on disk.

use crate::common::{Simulator, id, ids};
use flumen_replication::{ConfChange, ReplicaId, Restored, Role};

fn answering(sim: &mut Simulator, n: u64) -> Vec<ReplicaId> {
    sim.driver(n).members().responsive().collect()
}

#[test]
fn responsive_followers_always_count_and_silent_ones_drop_out_after_an_election_timeout() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    sim.write();
    for tick in 0..50 {
        sim.run(1);
        assert_eq!(answering(&mut sim, 1), ids([1, 2, 3]), "after {tick} ticks");
        assert!(answering(&mut sim, 2).is_empty(), "only a leader knows");
    }
    sim.run_without(5, &[3]);
    assert_eq!(answering(&mut sim, 1), ids([1, 2, 3]), "half an election timeout is not enough");
    for tick in 6..50 {
        sim.run_without(1, &[3]);
        assert!(tick < 12 || answering(&mut sim, 1) == ids([1, 2]), "after {tick} ticks");
    }
    sim.run(5);
    assert_eq!(answering(&mut sim, 1), ids([1, 2, 3]), "it is back");
}

#[test]
fn a_new_leader_counts_its_voters_as_responsive_at_once() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    sim.write();
    sim.driver(1).transfer_leader(id(2));
    while !sim.driver(2).is_leader() {
        (1..=3).for_each(|n| sim.sync(id(n), 9));
        if sim.driver(2).is_leader() {
            break;
        }
        for message in std::mem::take(&mut sim.wire) {
            sim.deliver(message);
        }
    }
    assert!(answering(&mut sim, 2).len() >= 2, "a majority has just responded");
}

#[test]
fn a_responsive_learner_counts_and_a_removed_replica_does_not() {
    let mut sim = Simulator::new(3);
    sim.create(id(4), Restored::joining());
    sim.elect_this(1);
    let driver = sim.driver(1);
    driver.propose_conf(driver.conf_index(), &ConfChange::one(id(4), Role::Learner)).expect("taken");
    sim.run(30);
    assert_eq!(answering(&mut sim, 1), ids([1, 2, 3, 4]));
    let driver = sim.driver(1);
    driver.propose_conf(driver.conf_index(), &ConfChange::one(id(2), Role::Removed)).expect("taken");
    sim.settle();
    assert_eq!(answering(&mut sim, 1), ids([1, 3, 4]));
}

#[test]
fn one_voter_becomes_three_in_one_change_however_late_the_third_is() {
    let mut sim = Simulator::new(1);
    (2..=3).for_each(|n| sim.create(id(n), Restored::joining()));
    sim.elect_this(1);
    let mut seen = Vec::new();
    for turn in 0..200 {
        sim.driver(1).reconfigure_toward(&ids([1, 2, 3]), &[], None);
        sim.run_without(1, if turn < 100 { &[3] } else { &[] });
        seen.push(sim.driver(1).conf().voters.len());
    }
    seen.dedup();
    assert_eq!(seen, [1, 3]);
}

#[test]
fn a_reassignment_between_the_shards_of_a_node_never_gives_that_node_two_votes() {
    // Replicas 1 and 4 share a node.
    for target in [ids([4, 5, 6]), ids([2, 4, 5]), ids([2, 3, 4]), ids([4])] {
        let mut sim = Simulator::new(3);
        (4..=6).for_each(|n| sim.create(id(n), Restored::joining()));
        sim.elect_this(1);
        let mut is_reached = false;
        for n in (1..=6).cycle().take(600) {
            let driver = sim.driver(n);
            if driver.is_leader() {
                is_reached = driver.reconfigure_toward(&target, &[], (n == 1).then_some(id(4)));
                let voters = &driver.conf().voters;
                let has_both = voters.contains(&id(1)) && voters.contains(&id(4));
                assert!(
                    target.len() == 1 || (voters.len() >= 3 && !has_both),
                    "{voters:?} toward {target:?}"
                );
            }
            sim.run(1);
        }
        assert!(is_reached, "{target:?}");
    }
}

#[test]
fn a_change_is_not_rejected_right_after_a_quorum_check() {
    for ticks in 0..12 {
        let mut sim = Simulator::new(3);
        sim.elect_this(1);
        sim.run(ticks);
        // No member has responded since its last tick.
        sim.now += 1;
        sim.tick(id(1));
        let driver = sim.driver(1);
        let change = driver.propose_conf(driver.conf_index(), &ConfChange::one(id(3), Role::Removed));
        assert!(change.is_ok(), "after {ticks} ticks: {change:?}");
    }
}

#[test]
fn a_member_holds_an_entry_only_once_it_is_durable_there() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    let before = sim.write();
    let index = sim.propose(id(1)).expect("it leads");
    let holding = |sim: &mut Simulator, index| sim.driver(1).members().holding(index).collect::<Vec<_>>();
    assert_eq!((holding(&mut sim, before), holding(&mut sim, index)), (ids([1, 2, 3]), vec![]));
    sim.sync(id(1), 9);
    assert_eq!(holding(&mut sim, index), ids([1]));
    sim.settle_without(&[3]);
    assert_eq!(holding(&mut sim, index), ids([1, 2]));
    assert_eq!(sim.driver(2).members().holding(before).count(), 0, "only a leader knows");
}

#[test]
fn a_paused_leader_counts_no_member_until_new_responses_arrive() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    sim.write();
    sim.driver(1).miss_ticks(100);
    assert_eq!(answering(&mut sim, 1), ids([1]));
    sim.write();
    assert_eq!(answering(&mut sim, 1), ids([1]), "responses read right after the pause may be as old");
    sim.run(10);
    assert_eq!(answering(&mut sim, 1), ids([1, 2, 3]));
}

#[test]
fn a_lease_ends_before_an_election_can_start_however_the_time_passes() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    sim.run(10);
    assert!(sim.driver(1).members().has_lease() && !sim.driver(2).members().has_lease());
    (0..3).for_each(|_| sim.driver(1).miss_ticks(3));
    assert!(!sim.driver(1).members().has_lease());
    sim.run(10);
    assert!(sim.driver(1).members().has_lease());
}

#[test]
fn a_lease_ends_when_the_target_of_a_transfer_is_told_to_campaign() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    sim.run(10);
    sim.driver(1).transfer_leader(id(2));
    sim.drain(id(1));
    assert!(sim.driver(1).is_leader() && !sim.driver(1).members().has_lease());
    let term = sim.driver(1).term();
    sim.run_without(30, &[2]);
    assert!(
        sim.driver(1).members().has_lease() && sim.driver(1).term() > term,
        "only a new term restores it"
    );
}

#[test]
fn a_learner_stops_reporting_a_silent_leader() {
    let mut sim = Simulator::new(3);
    sim.create(id(4), Restored::joining());
    sim.elect_this(1);
    let driver = sim.driver(1);
    driver.propose_conf(driver.conf_index(), &ConfChange::one(id(4), Role::Learner)).expect("taken");
    sim.run(30);
    assert_eq!(sim.driver(4).leader(), Some(id(1)));
    (100..130).for_each(|now| sim.driver(4).tick(now));
    assert_eq!(sim.driver(4).leader(), None);
}
