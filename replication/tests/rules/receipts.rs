//! Tests of the receipts that memory acks rest on.

use crate::common::{Simulator, id};
use flumen_replication::{ConfChange, Index, Role};

/// Replica 1 leads, and has proposed an entry that no disk has.
fn proposed(voters: u64) -> (Simulator, Index) {
    let mut sim = Simulator::new(voters);
    sim.elect_this(1);
    sim.write();
    (1..=voters).for_each(|n| sim.driver(n).set_sends_receipts(true));
    let index = sim.propose(id(1)).expect("it leads");
    sim.drain(id(1));
    (sim, index)
}

fn received_after(sim: &mut Simulator, deliveries: &[u64]) -> Option<Index> {
    deliveries.iter().for_each(|n| sim.deliver_to(*n));
    sim.driver(1).received_by_all()
}

#[test]
fn an_entry_needs_the_receipts_of_all_followers_and_is_not_committed_by_them() {
    let (mut sim, index) = proposed(3);
    assert!(received_after(&mut sim, &[2, 1]) < Some(index));
    assert_eq!(received_after(&mut sim, &[3, 1]), Some(index));
    assert!(sim.driver(1).commit() < index);
    sim.driver(1).report_disconnected(id(3));
    assert!(received_after(&mut sim, &[]) < Some(index), "the follower may have restarted");
}

#[test]
fn receipts_do_not_count_with_two_voters_or_during_a_membership_change() {
    assert_eq!(received_after(&mut proposed(2).0, &[2, 1]), None);
    let (mut sim, _) = proposed(3);
    let based_on = sim.driver(1).conf_index();
    sim.driver(1)
        .propose_conf(based_on, &ConfChange::one(id(4), Role::Learner))
        .expect("no change is pending");
    assert_eq!(received_after(&mut sim, &[2, 3, 1]), None);
}

#[test]
fn a_backlog_of_several_windows_is_sent_before_any_write_completes() {
    let (mut sim, first) = proposed(3);
    for _ in 0..30 {
        sim.propose(id(1)).expect("it leads");
        sim.drain(id(1));
    }
    assert_eq!(received_after(&mut sim, &[2, 3, 1].repeat(30)), Some(Index(first.0 + 30)));
    assert!(sim.driver(1).commit() < first);
}

#[test]
fn a_follower_with_a_hanging_disk_is_not_sent_entries_forever() {
    let (mut sim, _) = proposed(3);
    for _ in 0..1_200 {
        sim.propose(id(1)).expect("the other two commit");
        sim.drain(id(1));
        received_after(&mut sim, &[2, 3]);
        (1..=2).for_each(|n| sim.sync(id(n), usize::MAX));
        received_after(&mut sim, &[1]);
    }
    assert!((1_024..1_040).contains(&sim.driver(3).last_index().0));
}
