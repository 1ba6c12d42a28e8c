//! Tests of a single driver: the path of an entry, payload sharing and memory use.

use super::*;
use crate::{ConfChange, EntryKind, HardState, ProposeError, Role};
use bytes::Bytes;

fn fresh() -> Restored {
    let conf = Conf::of_voters([ReplicaId(1)]);
    Driver::bootstrap(SnapshotPoint { index: Index(1), term: Term(1), conf })
}

fn leader() -> Driver {
    let mut driver = Driver::new(Config::new(ReplicaId(1), 7), fresh());
    driver.campaign(0);
    let ready = driver.take_ready().expect("a vote and a first entry");
    driver.persisted(ready.number);
    take(&mut driver);
    driver
}

fn take(driver: &mut Driver) -> Vec<Entry> {
    let mut out = Vec::new();
    driver.take_committed(&mut out);
    if let Some(last) = out.last() {
        driver.applied(last.index);
    }
    out
}

#[test]
fn a_log_that_lost_acknowledged_entries_ignores_a_commit_beyond_its_end() {
    let conf = Conf::of_voters([ReplicaId(1), ReplicaId(2)]);
    let restored = Driver::bootstrap(SnapshotPoint { index: Index(1), term: Term(1), conf });
    let mut driver = Driver::new(Config::new(ReplicaId(1), 7), restored);
    let mut heartbeat = raft::eraftpb::Message { from: 2, to: 1, term: 2, commit: 9, ..Default::default() };
    heartbeat.set_msg_type(raft::eraftpb::MessageType::MsgHeartbeat);
    driver.step(crate::Message::new(heartbeat));
    assert_eq!((driver.commit(), driver.counters().messages_dropped), (Index(1), 1));
}

#[test]
fn a_sole_voter_leads_with_its_first_ready_and_commits_what_is_durable() {
    let mut driver = Driver::new(Config::new(ReplicaId(1), 7), fresh());
    assert_eq!(driver.propose(EntryKind::Batch, Bytes::new()), Err(ProposeError::NotLeader { leader: None }));
    driver.campaign(0);
    assert!(driver.is_leader() && driver.is_sole_voter());
    let index = driver.propose(EntryKind::Batch, Bytes::from_static(b"one")).expect("it leads");
    assert_eq!(index, Index(3), "after the first entry of its term");

    let ready = driver.take_ready().expect("everything at once");
    assert_eq!(
        ready.write.entries.iter().map(|e| e.kind).collect::<Vec<_>>(),
        [EntryKind::Noop, EntryKind::Batch]
    );
    assert_eq!(ready.write.hard_state.map(|s| (s.term, s.vote)), Some((Term(2), ReplicaId(1))));
    assert!(ready.write.must_sync && ready.send.is_empty());
    assert!(driver.take_ready().is_none() && take(&mut driver).is_empty() && driver.commit() == Index(1));

    driver.persisted(ready.number);
    assert_eq!(driver.commit(), Index(3));
    let committed = take(&mut driver);
    assert_eq!(committed.iter().map(|e| e.index).collect::<Vec<_>>(), [Index(2), Index(3)]);
    assert_eq!(committed[1].data, Bytes::from_static(b"one"));
}

#[test]
fn several_proposals_share_a_ready_and_several_readys_are_in_flight() {
    let mut driver = leader();
    let mut numbers = Vec::new();
    for round in 0..4 {
        for _ in 0..3 {
            driver.propose(EntryKind::Batch, Bytes::from(vec![round])).expect("it leads");
        }
        let ready = driver.take_ready().expect("three entries");
        assert_eq!(ready.write.entries.len(), 3);
        numbers.push(ready.number);
    }
    driver.persisted(numbers[1]);
    assert_eq!(take(&mut driver).len(), 6, "the first two");
    driver.persisted(numbers[3]);
    assert_eq!(take(&mut driver).len(), 6);
}

#[test]
fn a_payload_is_never_copied() {
    let mut driver = leader();
    let data = Bytes::from(vec![3; 100_000]);
    driver.propose(EntryKind::Batch, data.clone()).expect("it leads");
    let ready = driver.take_ready().expect("an entry");
    assert_eq!(ready.write.entries[0].data.as_ptr(), data.as_ptr());
    driver.persisted(ready.number);
    assert_eq!(take(&mut driver)[0].data.as_ptr(), data.as_ptr());
    drop((ready, driver.take_ready()));
    assert!(data.is_unique(), "no reference remains once it is applied");
}

#[test]
fn an_entry_keeps_its_kind_and_index_through_raft() {
    for kind in [EntryKind::Batch, EntryKind::Command, EntryKind::Conf, EntryKind::Noop] {
        let data = if kind == EntryKind::Noop { Bytes::new() } else { Bytes::from_static(b"payload") };
        let entry = Entry { index: Index(77), term: Term(u32::MAX), kind, data };
        assert_eq!(Entry::from_raft(entry.to_raft()), entry);
    }
    let empty = Entry { index: Index(1), term: Term(1), kind: EntryKind::Batch, data: Bytes::new() };
    assert_eq!(Entry::from_raft(empty.to_raft()).kind, EntryKind::Batch, "an empty batch is a batch");
}

#[test]
fn committed_entries_after_the_applied_index_are_redelivered_after_a_crash() {
    let entries: Vec<Entry> = (3..=6)
        .map(|n| Entry {
            index: Index(n),
            term: Term(2),
            kind: EntryKind::Batch,
            data: Bytes::from(vec![n as u8]),
        })
        .collect();
    let restored = Restored {
        hard_state: HardState { term: Term(2), vote: ReplicaId(1), commit: Index(4) },
        applied: Index(2),
        terms: vec![(Index(1), Term(1)), (Index(2), Term(2))],
        last: (Index(6), Term(2)),
        entries,
        ..fresh()
    };
    let mut driver = Driver::new(Config::new(ReplicaId(1), 7), restored);
    driver.campaign(0);
    assert_eq!(take(&mut driver).iter().map(|e| e.index.0).collect::<Vec<_>>(), [3, 4]);
    let ready = driver.take_ready().expect("a new term");
    assert_eq!(driver.term(), Term(3));
    driver.persisted(ready.number);
    assert_eq!(
        take(&mut driver).iter().map(|e| e.index.0).collect::<Vec<_>>(),
        [5, 6, 7],
        "the rest with the new term"
    );
}

#[test]
fn committed_entries_are_delivered_whether_or_not_the_ready_is_taken_first() {
    let mut driver = leader();
    drop(driver.take_ready());
    driver.propose(EntryKind::Batch, Bytes::from_static(b"a")).expect("it leads");
    let first = driver.take_ready().expect("an entry");
    driver.propose(EntryKind::Batch, Bytes::from_static(b"b")).expect("it leads");
    driver.persisted(first.number);
    assert_eq!(take(&mut driver).len(), 1, "without asking for a Ready");
    let second = driver.take_ready().expect("the commit index and the next entry, in one group");
    assert_eq!(second.write.hard_state.map(|state| state.commit), Some(Index(3)));
    assert_eq!(second.write.entries.len(), 1);
    driver.persisted(second.number);
    assert_eq!(take(&mut driver).len(), 1);
}

#[test]
fn a_change_is_appended_after_other_entries_and_a_second_one_is_rejected() {
    let mut driver = leader();
    driver.propose(EntryKind::Batch, Bytes::from_static(b"a")).expect("it leads");
    let in_force = driver.conf_index();
    let learner = |id| ConfChange::one(ReplicaId(id), Role::Learner);
    assert_eq!(driver.propose_leave(Index(99)), Err(ProposeError::Stale(in_force)));
    assert_eq!(driver.propose_conf(in_force, &learner(2)), Ok(Index(4)));
    assert_eq!(driver.propose_conf(in_force, &learner(3)), Err(ProposeError::Pending));
    assert_eq!(driver.last_index(), Index(4));
    assert!(!driver.needs_ticks());
    let ready = driver.take_ready().expect("both entries");
    driver.persisted(ready.number);
    take(&mut driver);
    assert!(driver.needs_ticks(), "a learner needs heartbeats");
}

#[test]
fn a_leader_without_other_members_needs_no_ticks() {
    let mut driver = Driver::new(Config::new(ReplicaId(1), 7), fresh());
    assert!(driver.needs_ticks());
    driver.campaign(0);
    assert!(!driver.needs_ticks());
}

#[test]
#[should_panic(expected = "only what was given can be durable")]
fn a_ready_that_was_never_given_cannot_be_durable() {
    leader().persisted(99);
}

#[test]
#[should_panic(expected = "only what was handed out can be applied")]
fn an_entry_that_was_not_handed_out_cannot_be_applied() {
    let mut driver = leader();
    driver.propose(EntryKind::Batch, Bytes::from_static(b"a")).expect("it leads");
    driver.applied(Index(3));
}

#[test]
fn the_commit_of_a_batch_is_written_with_the_next_entry_or_tick_and_that_of_a_command_at_once() {
    let mut driver = leader();
    let commit_in = |ready: &crate::Ready| ready.write.hard_state.map(|state| state.commit.0);
    let commit = |driver: &mut Driver, kind| {
        driver.propose(kind, Bytes::from_static(b"x")).unwrap();
        let ready = driver.take_ready().unwrap();
        driver.persisted(ready.number);
        assert_eq!(take(driver).len(), 1);
        (commit_in(&ready), driver.take_ready().as_ref().and_then(commit_in))
    };
    assert_eq!(commit(&mut driver, EntryKind::Batch), (Some(2), None));
    assert_eq!(commit(&mut driver, EntryKind::Command), (Some(3), Some(4)));
    assert_eq!(commit(&mut driver, EntryKind::Batch), (None, None));
    driver.tick(1);
    assert_eq!(commit_in(&driver.take_ready().unwrap()), Some(5));
}

#[test]
fn an_entry_that_stays_uncommitted_releases_its_receive_buffer() {
    let mut driver = leader();
    let buffer = Bytes::from(vec![7; 100_000]);
    driver.propose(EntryKind::Batch, buffer.slice(..3_000)).unwrap();
    drop(driver.take_ready());
    assert!(!buffer.is_unique());
    (1..40).for_each(|now| driver.tick(now));
    assert!(buffer.is_unique() && driver.open_entries()[0].data == buffer[..3_000]);
}

#[test]
fn a_follower_sends_one_response_for_the_appends_of_one_ready() {
    let conf = Conf::of_voters([ReplicaId(1), ReplicaId(2)]);
    let restored = Driver::bootstrap(SnapshotPoint { index: Index(1), term: Term(1), conf });
    let mut driver = Driver::new(Config::new(ReplicaId(1), 7), restored);
    for index in 1..4 {
        let mut append =
            raft::eraftpb::Message { from: 2, to: 1, term: 1, index, log_term: 1, ..Default::default() };
        append.set_msg_type(raft::eraftpb::MessageType::MsgAppend);
        append.entries.push(raft::eraftpb::Entry { index: index + 1, term: 1, ..Default::default() });
        driver.step(crate::Message::new(append));
    }
    let ready = driver.take_ready().unwrap();
    assert!(ready.send.is_empty());
    driver.persisted(ready.number);
    assert_eq!(Vec::from_iter(driver.take_ready().unwrap().send.iter().map(|message| message.0.index)), [4]);
}

#[test]
fn a_follower_that_lost_acknowledged_entries_gets_them_again() {
    let conf = Conf::of_voters([1, 2, 3].map(ReplicaId));
    let mut restored = Driver::bootstrap(SnapshotPoint { index: Index(1), term: Term(1), conf });
    let mut drivers = [1, 2].map(|id| Driver::new(Config::new(ReplicaId(id), 7), restored.clone()));
    let run = |drivers: &mut [Driver; 2]| {
        for turn in 0..80 {
            drivers[turn % 2].tick(turn as u64);
            while let Some(ready) = drivers[turn % 2].take_ready() {
                drivers[turn % 2].persisted(ready.number);
                ready.send.into_iter().for_each(|message| drivers[1 - turn % 2].step(message));
            }
        }
    };
    drivers[0].campaign(0);
    run(&mut drivers);
    assert_eq!(drivers[0].matched(ReplicaId(2)), Some(Index(2)));
    restored.hard_state.term = drivers[0].term();
    drivers[1] = Driver::new(Config::new(ReplicaId(2), 7), restored);
    run(&mut drivers);
    assert_eq!(drivers[1].commit(), Index(2));
}
