//! Rules 10 to 18: leaders, members and changes.

use crate::common::{DrainMode, Simulator, id, ids};
use bytes::Bytes;
use flumen_replication::{Candidacy, Conf, ConfChange, EntryKind, Leave, ProposeError, Restored, Role, Term};

// 10. A leader that loses its vote steps down in the same call.

#[test]
fn rule_10_a_leader_that_applies_its_own_removal_steps_down_without_a_panic() {
    for role in [Role::Removed, Role::Learner] {
        let mut sim = Simulator::new(3);
        sim.elect_this(1);
        sim.write();
        let driver = sim.driver(1);
        driver.propose_conf(driver.conf_index(), &ConfChange::one(id(1), role)).expect("taken");
        // More entries in flight: they are persisted and committed after the step down.
        for _ in 0..3 {
            sim.propose(id(1)).expect("still leads");
        }
        sim.settle();
        assert!(!sim.driver(1).is_leader() && !sim.driver(1).conf().is_voter(id(1)));
        sim.run(60);
        sim.write();
        assert_ne!(sim.leader(), Some(id(1)));
    }
}

// 11. A replica adopts the term of a pre-vote's sender, unless it has a live leader.

#[test]
fn rule_11_a_pre_vote_spreads_its_senders_term_unless_there_is_a_live_leader() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    sim.write();
    let term = sim.driver(1).term();
    // 3 is told to campaign at once, reaches the next term alone, and requests pre-votes from there.
    sim.make_third_campaign();
    sim.run_without(15, &[3]);
    assert_eq!((sim.driver(3).term(), sim.driver(2).term()), (Term(term.0 + 1), term));
    let mut pre_vote = None;
    while pre_vote.is_none() {
        sim.now += 1;
        sim.tick(id(3));
        pre_vote = std::mem::take(&mut sim.wire).into_iter().find(|m| m.from() == id(3) && m.to() == id(2));
    }
    let pre_vote = pre_vote.expect("just found");
    sim.run_without(2, &[3]);
    assert_eq!(sim.driver(2).leader(), Some(id(1)));
    sim.driver(2).step(pre_vote.clone());
    assert_eq!(sim.driver(2).term(), term, "it has a live leader");

    (0..9).for_each(|_| sim.tick(id(2)));
    sim.now += 20;
    (0..3).for_each(|_| sim.tick(id(2)));
    sim.driver(2).step(pre_vote);
    assert_eq!(sim.driver(2).term(), Term(term.0 + 1), "the sender's own term, not the one it asks for");
}

// A replica that abstains votes for others and never leads.

#[test]
fn a_replica_that_abstains_votes_but_neither_campaigns_nor_accepts_a_transfer() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    sim.write();
    sim.driver(3).set_candidacy(Candidacy::Never);
    sim.driver(1).transfer_leader(id(3));
    sim.run(30);
    assert_eq!(sim.leader(), Some(id(1)), "the transfer has no effect");
    assert!(
        sim.driver(1).members().may_lead(id(2)) && !sim.driver(1).members().may_lead(id(3)),
        "the leader knows"
    );
    sim.driver(1).transfer_leader(id(3));
    sim.propose(id(1)).expect("a transfer that cannot succeed does not block proposals");
    sim.settle();
    // Without 1 and 2 it stays a follower however long that takes.
    sim.run_without(200, &[1, 2]);
    assert!(!sim.driver(3).is_leader() && sim.driver(3).leader().is_none());
    let term = sim.driver(3).term();
    let now = sim.now;
    sim.driver(3).campaign(now);
    sim.run_without(100, &[1]);
    assert!(sim.driver(2).is_leader() && sim.driver(2).term() > term, "its vote is enough");
    assert_eq!(sim.driver(3).leader(), Some(id(2)));
    sim.driver(3).set_candidacy(Candidacy::Willing);
    sim.run_without(100, &[2]);
    assert!(sim.leader().is_some_and(|leader| leader != id(2)));
}

#[test]
fn a_replica_that_leads_if_needed_declines_transfers_but_campaigns() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    sim.write();
    sim.driver(3).set_candidacy(Candidacy::IfNeeded);
    sim.run(30);
    assert!(!sim.driver(1).members().may_lead(id(3)));
    sim.driver(1).transfer_leader(id(3));
    sim.run(30);
    assert_eq!(sim.leader(), Some(id(1)));
    sim.run_without(2, &[1]);
    let now = sim.now;
    sim.driver(3).forget_leader();
    sim.driver(2).forget_leader();
    sim.driver(3).campaign(now);
    sim.run_without(10, &[1]);
    assert!(sim.driver(3).is_leader(), "replicas that know that the leader is down do not wait");
}

#[test]
fn a_member_that_responds_but_accepts_no_entries_leaves_the_isr() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    sim.write();
    sim.run(60);
    assert_eq!(sim.driver(1).members().in_sync().collect::<Vec<_>>(), ids([1, 2, 3]));
    for _ in 0..60 {
        sim.propose(id(1)).expect("it leads");
        sim.now += 1;
        (1..=3).for_each(|n| sim.tick(id(n)));
        for _ in 0..4 {
            (1..=3).for_each(|n| sim.sync(id(n), usize::MAX));
            let wire = std::mem::take(&mut sim.wire);
            let taken = wire.into_iter().filter(|message| message.to() != id(3) || message.is_heartbeat());
            taken.for_each(|message| sim.deliver(message));
        }
    }
    assert_eq!(sim.driver(1).members().responsive().collect::<Vec<_>>(), ids([1, 2, 3]));
    assert_eq!(sim.driver(1).members().in_sync().collect::<Vec<_>>(), ids([1, 2]));
    sim.run(60);
    assert_eq!(sim.driver(1).members().in_sync().collect::<Vec<_>>(), ids([1, 2, 3]));
}

// 12. Messages go by replica id; an id is never used again.

#[test]
fn rule_12_a_message_for_another_replica_is_dropped() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    sim.write();
    let term = sim.driver(2).term();
    sim.driver(1).transfer_leader(id(3));
    sim.settle_without(&[2]);
    assert!(sim.driver(3).is_leader());
    sim.now += 1;
    (0..4).for_each(|_| sim.tick(id(3)));
    let stray = sim.wire.iter().find(|message| message.to() == id(1)).expect("a heartbeat").clone();
    sim.driver(2).step(stray);
    assert_eq!((sim.driver(2).term(), sim.driver(2).leader()), (term, Some(id(1))));
}

#[test]
fn rule_12_the_id_of_a_removed_replica_is_refused() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    sim.change(&[(3, Role::Removed)], Leave::Auto);
    let driver = sim.driver(1);
    let again = driver.propose_conf(driver.conf_index(), &ConfChange::one(id(3), Role::Learner));
    assert_eq!(again, Err(ProposeError::RemovedId(id(3))));
}

// 13. A removed replica is destroyed only after a fence.

#[test]
fn rule_13_a_fence_is_accepted_once_the_removal_is_applied_in_the_leaders_own_term() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    let driver = sim.driver(1);
    assert_eq!(driver.propose_fence(id(3)), Err(ProposeError::Pending), "still a member");
    driver.propose_conf(driver.conf_index(), &ConfChange::one(id(3), Role::Removed)).expect("taken");
    assert_eq!(driver.propose_fence(id(3)), Err(ProposeError::Pending), "not committed yet");
    sim.settle();
    let (index, term) = sim.driver(1).propose_fence(id(3)).expect("settled");
    sim.settle();
    assert_eq!((sim.oracle.committed_term(index), sim.driver(2).term()), (Some(term), term));
    sim.replicas.remove(&id(3));
    sim.write();
}

#[test]
fn rule_13_a_new_leader_rejects_a_fence_before_it_has_committed_in_its_term() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    sim.change(&[(3, Role::Removed)], Leave::Auto);
    sim.run(3);
    sim.driver(1).transfer_leader(id(2));
    // Everything but what commits the new leader's first entry.
    for _ in 0..40 {
        (1..=3).for_each(|n| sim.drain(id(n)));
        [1, 2].into_iter().for_each(|n| {
            if !sim.driver(2).is_leader() {
                sim.sync(id(n), 9)
            }
        });
        if sim.driver(2).is_leader() {
            break;
        }
        for message in std::mem::take(&mut sim.wire) {
            sim.deliver(message);
        }
    }
    assert!(sim.driver(2).is_leader());
    assert_eq!(sim.driver(2).propose_fence(id(3)), Err(ProposeError::Pending));
    sim.settle();
    sim.driver(2).propose_fence(id(3)).expect("committed in its own term");
}

// 14. Learners are promoted once they have the log; a dead voter is replaced before another is removed.

#[test]
fn rule_14_only_a_learner_that_has_the_log_is_promoted() {
    let mut sim = Simulator::new(1);
    sim.elect();
    let driver = sim.driver(1);
    let blind = driver.propose_conf(driver.conf_index(), &ConfChange::one(id(2), Role::Voter));
    assert_eq!(blind, Err(ProposeError::NotCaughtUp(id(2))), "not even a learner");
    for _ in 0..100 {
        sim.write();
    }
    sim.change(&[(2, Role::Learner)], Leave::Auto);
    let driver = sim.driver(1);
    let empty = driver.propose_conf(driver.conf_index(), &ConfChange::one(id(2), Role::Voter));
    assert_eq!(empty, Err(ProposeError::NotCaughtUp(id(2))));
    sim.create(id(2), Restored::joining());
    sim.run(100);
    sim.change(&[(2, Role::Voter)], Leave::Auto);
    assert_eq!(sim.driver(2).conf(), &Conf::of_voters(ids([1, 2])));
}

#[test]
fn rule_14_with_a_dead_voter_no_other_is_removed_but_it_may_be_replaced() {
    let mut sim = Simulator::new(3);
    sim.create(id(4), Restored::joining());
    sim.elect_this(1);
    sim.change(&[(4, Role::Learner)], Leave::Auto);
    sim.run(30);
    sim.at(3).crash(0);
    sim.run(25);
    let driver = sim.driver(1);
    let remove = driver.propose_conf(driver.conf_index(), &ConfChange::one(id(2), Role::Removed));
    assert_eq!(remove, Err(ProposeError::QuorumAtRisk));
    sim.change(&[(4, Role::Voter), (3, Role::Removed)], Leave::Auto);
    sim.run(10);
    assert_eq!(sim.driver(1).conf(), &Conf::of_voters(ids([1, 2, 4])));
}

// 15. Several changes form one joint change, which any later leader completes.

#[test]
fn rule_15_an_automatic_joint_change_is_left_by_the_next_leader_too() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    [4, 5].into_iter().for_each(|n| {
        sim.create(id(n), Restored::joining());
        sim.change(&[(n, Role::Learner)], Leave::Auto);
    });
    sim.run(40);
    let roles =
        vec![(id(4), Role::Voter), (id(5), Role::Voter), (id(1), Role::Removed), (id(2), Role::Learner)];
    let change = ConfChange { roles, leave: Leave::Auto };
    let driver = sim.driver(1);
    driver.propose_conf(driver.conf_index(), &change).expect("taken");
    // The old leader dies as soon as one replica is in the joint configuration.
    while !(1..=5).any(|n| sim.driver(n).conf().is_joint()) {
        (1..=5).for_each(|n| sim.sync(id(n), 9));
        for message in std::mem::take(&mut sim.wire) {
            sim.deliver(message);
        }
    }
    sim.at(1).crash(0);
    sim.wire.clear();
    sim.run(120);
    let after = Conf { learners: ids([2]), ..Conf::of_voters(ids([3, 4, 5])) };
    (2..=5).for_each(|n| assert_eq!(sim.driver(n).conf(), &after, "replica {n}"));
    sim.write();
}

#[test]
fn rule_15_an_explicit_joint_change_is_left_when_it_is_asked_for() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    sim.change(&[(2, Role::Learner), (3, Role::Learner)], Leave::Explicit);
    sim.run(30);
    let joint = sim.driver(1).conf().clone();
    assert_eq!((joint.voters.as_slice(), joint.learners_next.as_slice()), (&ids([1])[..], &ids([2, 3])[..]));
    // The leader that entered it has crashed; the request is repeated on the new leader.
    sim.at(1).crash(0);
    sim.restart(1);
    sim.run(30);
    let leader = sim.elect();
    assert_eq!(sim.driver(leader.0).conf(), &joint);
    let driver = sim.driver(leader.0);
    driver.propose_leave(driver.conf_index()).expect("it leads and is joint");
    sim.run(30);
    let after = Conf { learners: ids([2, 3]), ..Conf::of_voters(ids([1])) };
    (1..=3).for_each(|n| assert_eq!(sim.driver(n).conf(), &after, "replica {n}"));
    sim.write();
}

// 16. No second change before the first is applied, none in between, none for another configuration.

#[test]
fn rule_16_a_change_is_checked_before_it_is_proposed() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    let follower = sim.driver(2);
    let learner = ConfChange::one(id(4), Role::Learner);
    let made_for = follower.conf_index();
    assert_eq!(
        follower.propose_conf(made_for, &learner),
        Err(ProposeError::NotLeader { leader: Some(id(1)) })
    );
    let driver = sim.driver(1);
    assert_eq!(driver.propose_leave(made_for), Err(ProposeError::Joint), "nothing to leave");
    driver.propose_conf(made_for, &learner).expect("taken");
    assert_eq!(
        driver.propose_conf(made_for, &ConfChange::one(id(5), Role::Learner)),
        Err(ProposeError::Pending)
    );
    sim.settle();
    let driver = sim.driver(1);
    let now = driver.conf_index();
    assert_eq!(
        driver.propose_conf(made_for, &ConfChange::one(id(5), Role::Learner)),
        Err(ProposeError::Stale(now))
    );
    let nobody = ConfChange { roles: Vec::new(), leave: Leave::Auto };
    assert_eq!(driver.propose_conf(now, &nobody), Err(ProposeError::Invalid));
    sim.change(&[(2, Role::Learner), (3, Role::Learner)], Leave::Explicit);
    let driver = sim.driver(1);
    let now = driver.conf_index();
    assert_eq!(driver.propose_conf(now, &ConfChange::one(id(5), Role::Learner)), Err(ProposeError::Joint));
}

// 17. A snapshot without a response or a report times out.

#[test]
fn rule_17_a_lost_snapshot_is_sent_again_without_any_report() {
    let mut sim = Simulator::new(1);
    sim.create(id(2), Restored::joining());
    sim.elect();
    let driver = sim.driver(1);
    driver.propose_conf(driver.conf_index(), &ConfChange::one(id(2), Role::Learner)).expect("taken");
    let mut lost = 0;
    for _ in 0..200 {
        sim.now += 1;
        [1, 2].into_iter().for_each(|n| sim.tick(id(n)));
        [1, 2].into_iter().for_each(|n| sim.sync(id(n), 9));
        for message in std::mem::take(&mut sim.wire) {
            if message.is_snapshot() && lost < 2 {
                lost += 1;
                continue;
            }
            sim.deliver(message);
        }
    }
    assert_eq!((lost, sim.driver(2).last_index()), (2, sim.driver(1).last_index()));
}

// 18. What is uncommitted is bounded.

#[test]
fn rule_18_proposals_stop_at_a_bound_of_entries_and_of_bytes() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    let mut taken = 0;
    while sim.propose(id(1)).is_ok() {
        taken += 1;
    }
    assert_eq!((taken, sim.propose(id(1))), (60, Err(ProposeError::Full)));
    sim.settle();
    sim.propose(id(1)).expect("capacity again");
    sim.settle();

    let big = Bytes::from(vec![7; 1500]);
    let driver = sim.driver(1);
    let taken = (0..9).filter(|_| driver.propose(EntryKind::Batch, big.clone()).is_ok()).count();
    assert_eq!(taken, 2, "4096 bytes hold two of 1500");
}

// An additional rule, found by the Raft simulator.

#[test]
fn a_follower_never_acknowledges_indexes_that_it_does_not_have() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    sim.write();
    sim.propose(id(1)).expect("it leads");
    sim.sync(id(1), 9);
    (2..=3).for_each(|n| sim.deliver_to(n));
    (2..=3).for_each(|n| sim.sync(id(n), 9));
    // The response of 2 commits the entry, which creates a message without entries for 3. Before that is
    // sent, 3 is reported unreachable and falls back to its match index, and a new entry is proposed.
    let (answers, rest) = std::mem::take(&mut sim.wire).into_iter().partition(|m| m.from() == id(2));
    sim.wire = rest;
    sim.wire.clear();
    sim.drain_mode = DrainMode::Nothing;
    Vec::into_iter(answers).for_each(|message| sim.deliver(message));
    sim.driver(1).report_unreachable(id(3));
    sim.propose(id(1)).expect("it leads");
    sim.drain_mode = DrainMode::All;
    sim.settle();
    sim.run(5);
    let last = sim.driver(1).last_index();
    assert_eq!(sim.driver(1).matched(id(3)), Some(last));
    assert_eq!(sim.driver(3).last_index(), last);
}

// Quiescence.

#[test]
fn a_raft_group_quiesces_once_all_members_are_up_to_date_until_something_happens() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    sim.run(20);
    sim.propose(id(1)).expect("it leads");
    assert!(!sim.driver(1).quiesce(flumen_replication::Liveness::NodeHeartbeats), "an entry is in flight");
    sim.run(20);
    assert!(
        !sim.driver(2).quiesce(flumen_replication::Liveness::NodeHeartbeats),
        "only a leader starts quiescence"
    );
    let rests = |sim: &mut Simulator| [1, 2, 3].map(|n| sim.driver(n).is_quiesced());
    assert!(sim.driver(1).quiesce(flumen_replication::Liveness::NodeHeartbeats));
    sim.settle();
    assert_eq!((rests(&mut sim), sim.driver(1).have_all_quiesced()), ([true; 3], true));
    sim.write();
    assert_eq!(rests(&mut sim), [false; 3], "an entry wakes every replica that gets it");
    sim.run(20);
    assert!(sim.driver(1).quiesce(flumen_replication::Liveness::NodeHeartbeats));
    sim.settle();
    // No caller vouches for 3's leader, so 3 campaigns, and the leader responds.
    let now = sim.now;
    sim.driver(3).campaign(now);
    sim.run(5);
    assert_eq!((sim.leader(), rests(&mut sim)), (Some(id(1)), [false; 3]));
}

#[test]
fn a_restarted_leader_gets_the_votes_of_replicas_that_still_follow_it() {
    let mut sim = Simulator::new(3);
    sim.elect_this(1);
    sim.write();
    sim.run(5);
    sim.at(1).crash(0);
    sim.restart(1);
    assert_eq!([2, 3].map(|n| sim.driver(n).leader()), [Some(id(1)); 2]);
    let now = sim.now;
    sim.driver(1).campaign(now);
    sim.settle();
    assert!(sim.driver(1).is_leader(), "the followers do not wait for an election timeout");
}
