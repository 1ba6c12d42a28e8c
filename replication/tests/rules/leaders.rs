//! One leader and one history: the promises behind a quiesced leader's lease, and the comparison of term ids.

use crate::common::{bootstrap, id};
use bytes::Bytes;
use flumen_replication::{Config, Driver, EntryKind, HistoryCheck, Liveness, Renewals};

/// Three drivers with instant disks, and the pairs between which messages are lost.
struct Trio {
    drivers: Vec<Driver>,
    cut: Vec<(usize, usize)>,
    /// The receivers that have reported another history.
    diverged: Vec<usize>,
    now: u64,
}

impl Trio {
    /// The first driver leads, and has committed so many batches.
    fn led(seed: u64, batches: usize) -> Trio {
        let mut drivers =
            Vec::from_iter((1..=3).map(|n| Driver::new(Config::new(id(n), seed), bootstrap(1..=3))));
        drivers.iter_mut().for_each(Driver::enable_term_ids);
        drivers[0].campaign(0);
        let mut trio = Trio { drivers, cut: Vec::new(), diverged: Vec::new(), now: 0 };
        trio.exchange();
        trio.commit(batches);
        trio
    }

    fn commit(&mut self, batches: usize) {
        for _ in 0..batches {
            self.drivers[0].propose(EntryKind::Batch, Bytes::from_static(b"batch")).expect("it leads");
            self.exchange();
        }
    }

    fn exchange(&mut self) {
        let mut is_busy = true;
        while std::mem::take(&mut is_busy) {
            for from in 0..3 {
                let driver = &mut self.drivers[from];
                let mut committed = Vec::new();
                driver.take_committed(&mut committed);
                committed.last().inspect(|last| driver.applied(last.index));
                let Some(ready) = driver.take_ready() else { continue };
                driver.persisted(ready.number);
                is_busy = true;
                for message in ready.send {
                    let to = message.to().0 as usize - 1;
                    if self.cut.contains(&(from.min(to), from.max(to))) {
                        continue;
                    }
                    match self.drivers[to].check_history(&message) {
                        HistoryCheck::Passed => self.drivers[to].step(message),
                        HistoryCheck::Diverged => self.diverged.push(to),
                        HistoryCheck::Drop => {}
                    }
                }
            }
        }
    }

    fn tick(&mut self, ticks: u64) {
        for _ in 0..ticks {
            self.now += 1;
            self.drivers.iter_mut().for_each(|driver| driver.tick(self.now));
            self.exchange();
        }
    }
}

#[test]
fn a_follower_helps_no_other_candidate_while_its_node_renews_the_lease() {
    for is_renewed in [true, false] {
        let mut trio = Trio::led(1, 1);
        trio.tick(20);
        assert!(trio.drivers[0].quiesce(Liveness::NodeHeartbeats));
        trio.exchange();
        assert!(trio.drivers[0].members().are_followers_bound());
        trio.cut = vec![(0, 1), (0, 2)];
        trio.drivers[1].wake();
        let mut wants_revocation = false;
        for now in 100..600 {
            let silence = if is_renewed { 5 } else { now };
            if trio.drivers[1].is_bound() {
                wants_revocation |=
                    trio.drivers[1].keep_promise(1, Renewals { by_node: silence, by_shard: now });
            }
            trio.drivers[1..].iter_mut().for_each(|driver| driver.tick(now));
            trio.exchange();
        }
        let has_new_leader = trio.drivers[1..].iter().any(Driver::is_leader);
        assert_eq!((has_new_leader, wants_revocation), (!is_renewed, is_renewed));
    }
}

#[test]
fn a_restarted_replica_does_not_vote_while_its_promise_is_unknown() {
    let mut trio = Trio::led(1, 1);
    trio.cut = vec![(0, 1), (0, 2)];
    trio.drivers[1].set_promise_unknown(true);
    trio.tick(500);
    assert!(!trio.drivers.iter().any(Driver::is_leader));
    trio.drivers[1].set_promise_unknown(false);
    trio.tick(300);
    assert!(trio.drivers[1..].iter().any(Driver::is_leader));
}

#[test]
fn a_follower_with_the_same_terms_in_another_history_confirms_nothing() {
    for (own, other) in [(2, 5), (5, 2), (3, 3)] {
        let restored = Trio::led(2, other).drivers.remove(2);
        let last = restored.last_index();
        let mut trio = Trio::led(1, 0);
        trio.cut = vec![(0, 2)];
        trio.commit(own);
        trio.drivers[2] = restored;
        trio.cut.clear();
        trio.commit(1);
        trio.tick(30);
        assert_eq!(trio.diverged, [2]);
        assert_eq!(trio.drivers[2].last_index(), last);
        assert_eq!(trio.drivers[0].commit(), trio.drivers[0].last_index(), "the majority continues");
    }
}

#[test]
fn a_follower_that_a_majority_contradicts_no_longer_votes() {
    let restored = Trio::led(2, 1).drivers.remove(2);
    let mut trio = Trio::led(1, 0);
    trio.cut = vec![(0, 2)];
    trio.commit(3);
    trio.drivers[2] = restored;
    trio.cut.clear();
    trio.commit(1);
    trio.tick(400);
    trio.cut = vec![(0, 1), (0, 2)];
    trio.tick(600);
    assert!(!trio.drivers[1..].iter().any(Driver::is_leader));
}
