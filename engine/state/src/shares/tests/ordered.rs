//! Tests of an ordered queue's locks across a change of the leader.

use super::*;
use std::num::NonZeroU64;
use std::ops::Range;

const ORDERED: Rules = Rules { order: JobOrder { by_key: true, by_due_time: false }, ..RULES };
const LONG_LOCK: Rules = Rules { lock: Duration::from_secs(30), ..ORDERED };
const KEYS: [u64; 3] = [1, 2, 1];
const NEW_SESSION: Holder = Holder { member: Member(1), connection: 9 };

struct Leader {
    ledger: Ledger,
    acquisitions: Acquisitions,
    bounds: PartitionBounds,
    rules: Rules,
}

impl Leader {
    fn new(ledger: Ledger, rules: Rules, now: Now) -> Leader {
        let bounds = PartitionBounds { log_start: Offset(0), end: Offset(3), start: Offset(0), now };
        let mut acquisitions = Acquisitions::new(&ledger, &rules, now.mono);
        acquisitions.refresh(&bounds, &rules);
        let job =
            |(offset, key)| JobInfo { offset: Offset(offset), key: NonZeroU64::new(key), due: UnixMillis(0) };
        let mut index = acquisitions.indexed(&bounds, &rules).unwrap();
        let scan = Scan { offsets: run(0, 3), ..index.next_scan().unwrap() };
        index.add(&scan, &Vec::from_iter((0..).zip(KEYS).map(job)));
        Leader { ledger, acquisitions, bounds, rules }
    }

    /// The successor of a leader that has sent the first job to member 1.
    fn successor() -> Leader {
        Leader::successor_with(ORDERED)
    }

    fn successor_with(rules: Rules) -> Leader {
        let mut first = Leader::new(Ledger::new(Offset(0), true), rules, at(0));
        let acquired = first.acquire(holder(1));
        first.commit(first.acquisitions.resolve_locks(holder(1), &acquired).unwrap());
        Leader::new(first.ledger, rules, at(1000))
    }

    fn acquire(&mut self, holder: Holder) -> Vec<Acquired> {
        let mut index = self.acquisitions.indexed(&self.bounds, &self.rules).unwrap();
        let mut acquired = Vec::new();
        index.resume(Some(holder));
        index.acquire(holder, run(0, 3), 1, false, &mut acquired);
        acquired
    }

    fn commit(&mut self, states: Vec<(Range<Offset>, RecordState)>) {
        let acquired_to = self.acquisitions.acquired_to();
        let command =
            Command::Acknowledge(Acknowledge { name: "q".into(), acquired_to, log_start: Offset(0), states });
        let Some(Command::Acknowledge(decoded)) = Command::decode(&command.encode()).unwrap() else {
            panic!()
        };
        self.ledger.acknowledge(&decoded);
    }
}

fn first_delivery(offset: u64) -> [Acquired; 1] {
    [Acquired { first: Offset(offset), end: Offset(offset + 1), deliveries: 1 }]
}

#[test]
fn only_a_new_session_of_its_member_gets_an_inherited_job_again() {
    let mut leader = Leader::successor();
    assert_eq!(leader.acquire(holder(2)), first_delivery(1));
    assert_eq!((leader.acquire(holder(2)), leader.acquire(holder(1))), (vec![], vec![]));
    assert_eq!(leader.acquire(NEW_SESSION), first_delivery(0));
    assert_eq!(leader.acquire(NEW_SESSION), []);
}

#[test]
fn an_inherited_lock_outlasts_its_connection_and_its_expiry_is_no_delivery() {
    let mut acquisitions = Leader::successor().acquisitions;
    acquisitions.extend_inherited_locks(|_| alive_for(0, true), at(1049));
    assert_eq!(acquisitions.expired(Some(1), &ORDERED, at(1049)), []);
    assert_eq!(acquisitions.expired(None, &ORDERED, at(1050)), [], "its holder may be alive");
    acquisitions.extend_inherited_locks(|_| alive_for(0, true), at(1050));
    let returned = RecordState::Released { deliveries: 0, due: UnixMillis(0) };
    assert_eq!(acquisitions.expired(None, &ORDERED, at(1050)), [(run(0, 1), returned)]);
}

#[test]
fn a_job_that_was_not_sent_is_ready_again_unless_an_earlier_leader_has_sent_it() {
    let mut leader = Leader::successor();
    let unsent = [leader.acquire(NEW_SESSION), leader.acquire(NEW_SESSION)].concat();
    leader.acquisitions.withdraw(NEW_SESSION, &unsent, &leader.ledger);
    assert_eq!(leader.acquire(holder(2)), first_delivery(1));
    assert_eq!(leader.acquire(NEW_SESSION), first_delivery(0));
}

fn alive_for(seconds: u64, will_return: bool) -> crate::shares::Liveness {
    use crate::shares::Contact;
    crate::shares::Liveness {
        alive_for: Duration::from_secs(seconds),
        silent_for: Duration::ZERO,
        will_return,
        contact: if seconds == 0 { Contact::Unreachable } else { Contact::InGroup },
    }
}

#[test]
fn a_fetch_becomes_long_although_each_leader_sees_only_a_part_of_it() {
    // The leaders change after half a lock time, and each sees the worker in its group.
    let outlasts_contact = |changes: u64| {
        let tenure = LONG_LOCK.lock.as_millis() as u64 / 2;
        let mut leader = Leader::successor_with(LONG_LOCK);
        for change in 1..=changes {
            let now = at(1000 + change * tenure);
            leader.acquisitions.extend_inherited_locks(|_| alive_for(5, true), now);
            leader.commit(leader.acquisitions.resolve_unreplicated_locks().unwrap_or_default());
            leader = Leader::new(leader.ledger, LONG_LOCK, now);
        }
        let much_later = at(1000 + (changes + 10) * tenure);
        leader.acquisitions.extend_inherited_locks(|_| alive_for(0, true), much_later);
        leader.acquisitions.expired(None, &LONG_LOCK, much_later).is_empty()
    };
    assert!(!outlasts_contact(2));
    assert!(outlasts_contact(5));
}

#[test]
fn an_inherited_lock_lasts_while_its_member_is_alive_but_at_most_five_minutes_without_its_partition() {
    let is_held = |alive: Holder, now| {
        let mut acquisitions = Leader::successor().acquisitions;
        let liveness = |member| alive_for(if member == alive.member { 5 } else { 0 }, false);
        acquisitions.extend_inherited_locks(liveness, at(now));
        acquisitions.expired(None, &ORDERED, at(now)).is_empty()
    };
    assert!(!is_held(holder(2), 9000));
    assert!(is_held(holder(1), 9000));
    assert!(is_held(holder(1), 300_000));
    assert!(!is_held(holder(1), 301_000));
}
