//! Tests of the coordinator's transitions. Every change passes through its encoding and a snapshot.

use super::*;
use crate::offsets::{Bounds, Command, Entry, Offsets, Outcome};
use Code::{ConcurrentTransactions, InvalidTransactionState, LimitReached, ProducerFenced};
use Decision::{Abort, Commit as Committed};
use flumen_model::node::limits::{TRANSACTION_PARTITIONS_MAX, UNFINISHED_TRANSACTIONS_MAX};
use flumen_model::node::transactions::ProducerEpoch;
use flumen_model::{Offset, PartitionNumber, RaftGroupId, TopicId, UnixMillis};

type Response = std::result::Result<ProducerEpoch, Code>;

const TOPIC: TopicId = TopicId(uuid::Uuid::from_u128(1));
const V1: bool = false;
const V2: bool = true;

struct Coordinator {
    machine: Offsets,
    index: u64,
    term: u32,
    id: &'static str,
    finished: Vec<TransactionNumber>,
}

fn offset(offset: u64) -> Commit {
    let entry = Entry {
        topic: TOPIC,
        partition: PartitionNumber(0),
        offset: Offset(offset),
        leader_epoch: 0,
        metadata: "".into(),
    };
    Commit {
        subscription: SubscriptionName::new("g").unwrap(),
        time: UnixMillis(1),
        bounds: Bounds { subscriptions_max: 3, state_bytes_max: 1000 },
        entries: vec![entry],
    }
}

impl Coordinator {
    fn new() -> (Coordinator, ProducerEpoch) {
        let mut this =
            Coordinator { machine: Offsets::new(), index: 0, term: 1, id: "a", finished: Vec::new() };
        let producer = this.init(None).unwrap();
        (this, producer)
    }

    fn apply(&mut self, command: Command) -> Result<Outcome> {
        self.index += 1;
        let outcome = self.machine.apply(self.index, &command.encode());
        let restored = Offsets::restore(&self.machine.snapshot()).unwrap();
        assert_eq!(
            (restored.state_bytes(), restored.transactions().bytes),
            (self.machine.state_bytes(), self.machine.transactions().bytes)
        );
        self.machine = restored;
        outcome
    }

    fn change(&mut self, action: Action) -> Response {
        let change = TransactionChange {
            id: self.id.into(),
            term: self.term,
            time: UnixMillis(self.index as i64),
            bounds: TransactionBounds { ids_max: 2, state_bytes_max: 1 << 20 },
            spare: Some(ProducerId(self.index as i64)),
            finished: std::mem::take(&mut self.finished),
            action,
        };
        match self.apply(Command::Transaction(Box::new(change))).map_err(|error| error.code)? {
            Outcome::Producer(producer) => Ok(producer),
            other => panic!("{other:?}"),
        }
    }

    fn init(&mut self, current: Option<ProducerEpoch>) -> Response {
        self.change(Action::Init { timeout_ms: 1000, current })
    }

    fn add(&mut self, producer: ProducerEpoch) -> Response {
        self.change(Action::Add { producer, partitions: vec![RaftGroupId::FIRST_DATA] })
    }

    fn stage(&mut self, producer: ProducerEpoch, to: u64) {
        self.change(Action::StageOffsets { producer, begins: true, commit: offset(to) }).unwrap();
    }

    fn end(&mut self, producer: ProducerEpoch, decision: Decision, bumps_epoch: bool) -> Response {
        self.change(Action::End { producer, decision, bumps_epoch, commit: None })
    }

    fn time_out(&mut self) {
        self.change(Action::Abort(self.state().ongoing.as_ref().unwrap().number)).unwrap();
    }

    fn state(&self) -> &TransactionalId {
        self.machine.transactions().get(self.id).unwrap()
    }

    fn markers(&self) -> Vec<(Decision, i16)> {
        self.state().decided.iter().map(|one| (one.decision, one.producer.epoch)).collect()
    }

    /// The committed offset, and whether it is stable.
    fn offset(&self) -> (Option<u64>, bool) {
        let committed = self
            .machine
            .subscription("g")
            .and_then(|group| group.committed_offset(TOPIC, PartitionNumber(0)));
        (committed.map(|committed| committed.offset.0), self.machine.unstable("g").is_empty())
    }

    fn exhaust(&mut self) -> ProducerEpoch {
        while !self.state().is_exhausted() {
            self.init(None).unwrap();
        }
        self.state().producer
    }
}

#[test]
fn an_end_may_be_repeated_but_not_reversed() {
    for (protocol, decision, reverse) in
        [(V1, Committed, Abort), (V1, Abort, Committed), (V2, Committed, Abort), (V2, Abort, Committed)]
    {
        let (mut coordinator, producer) = Coordinator::new();
        coordinator.add(producer).unwrap();
        let next = Ok(ProducerEpoch { epoch: protocol.into(), ..producer });
        assert_eq!([(); 2].map(|()| coordinator.end(producer, decision, protocol)), [next; 2]);
        assert!(coordinator.end(producer, reverse, protocol).is_err());
        assert_eq!(coordinator.markers(), [(decision, protocol.into())]);
    }
}

#[test]
fn only_an_abort_of_the_second_protocol_needs_no_transaction() {
    let (mut coordinator, producer) = Coordinator::new();
    for (decision, protocol) in [(Committed, V1), (Abort, V1), (Committed, V2)] {
        assert_eq!(coordinator.end(producer, decision, protocol), Err(InvalidTransactionState));
    }
    assert_eq!(coordinator.end(producer, Abort, V2).unwrap().epoch, 1);
    assert_eq!(coordinator.add(producer), Err(ProducerFenced), "a late request begins nothing");
}

#[test]
fn a_late_commit_of_the_second_protocol_does_not_end_the_next_transaction() {
    let (mut coordinator, first) = Coordinator::new();
    coordinator.add(first).unwrap();
    let second = coordinator.end(first, Committed, V2).unwrap();
    coordinator.add(second).unwrap();
    assert_eq!(coordinator.end(first, Committed, V2), Err(ProducerFenced));
    assert!(coordinator.state().ongoing.is_some());
}

#[test]
fn a_new_instance_aborts_the_transaction_and_the_old_one_cannot_return() {
    let (mut coordinator, old) = Coordinator::new();
    coordinator.add(old).unwrap();
    coordinator.stage(old, 5);
    coordinator.init(None).unwrap();
    assert_eq!((coordinator.markers(), coordinator.offset()), (vec![(Abort, 1)], (None, true)));
    assert_eq!(
        [
            coordinator.add(old),
            coordinator.end(old, Committed, V1),
            coordinator.end(old, Abort, V2),
            coordinator.init(Some(old))
        ],
        [Err(ProducerFenced); 4]
    );
}

#[test]
fn a_producer_recovers_from_a_timeout_and_a_repeated_init_takes_no_further_epoch() {
    let (mut coordinator, producer) = Coordinator::new();
    coordinator.stage(producer, 5);
    coordinator.time_out();
    assert_eq!(
        (coordinator.end(producer, Committed, V2), coordinator.offset()),
        (Err(ProducerFenced), (None, true))
    );
    let next = coordinator.init(Some(producer)).unwrap();
    assert_eq!([coordinator.init(Some(producer)), coordinator.add(next)], [Ok(next); 2]);
}

#[test]
fn the_last_epoch_ends_with_a_new_producer_id_and_its_markers_keep_the_old_one() {
    let (mut coordinator, _) = Coordinator::new();
    let last = coordinator.exhaust();
    coordinator.add(last).unwrap();
    let before = coordinator.machine.snapshot();
    let next = coordinator.end(last, Committed, V2).unwrap();
    assert!((last.epoch, next.epoch) == (32_766, 0) && next.id != last.id);
    assert_eq!(coordinator.end(last, Committed, V2), Ok(next));
    assert_eq!(coordinator.state().decided[0].producer, ProducerEpoch { epoch: i16::MAX, ..last });

    coordinator.machine = Offsets::restore(&before).unwrap();
    coordinator.time_out();
    assert_eq!(coordinator.markers(), [(Abort, i16::MAX)]);
    assert_eq!(coordinator.add(ProducerEpoch { epoch: i16::MAX, ..last }), Err(ProducerFenced));
    assert_eq!(coordinator.init(None).unwrap().epoch, 0);
}

#[test]
fn offsets_appear_with_the_commit_unless_a_later_commit_has_overtaken_them() {
    let (mut coordinator, producer) = Coordinator::new();
    coordinator.stage(producer, 5);
    assert_eq!(coordinator.offset(), (None, false));
    coordinator.end(producer, Committed, V1).unwrap();
    assert_eq!(coordinator.offset(), (Some(5), true));
    coordinator.stage(producer, 6);
    coordinator.apply(Command::Commit(offset(7))).unwrap();
    coordinator.end(producer, Committed, V1).unwrap();
    assert_eq!(coordinator.offset(), (Some(7), true));
}

#[test]
fn a_commit_does_not_bring_back_the_offsets_of_a_deleted_topic_or_group() {
    for delete in [
        Command::DeleteTopic { topic: TOPIC },
        Command::DeleteSubscription { subscription: offset(0).subscription },
    ] {
        let (mut coordinator, producer) = Coordinator::new();
        coordinator.stage(producer, 5);
        coordinator.apply(delete).unwrap();
        coordinator.end(producer, Committed, V1).unwrap();
        assert_eq!(coordinator.offset(), (None, true));
    }
}

#[test]
fn limits_refuse_a_request_as_a_whole() {
    let (mut coordinator, producer) = Coordinator::new();
    let partitions = (0..=TRANSACTION_PARTITIONS_MAX as u64).map(RaftGroupId).collect();
    assert_eq!(coordinator.change(Action::Add { producer, partitions }), Err(LimitReached));
    assert!(!coordinator.state().is_active());
    for _ in 0..UNFINISHED_TRANSACTIONS_MAX {
        coordinator.add(producer).and_then(|_| coordinator.end(producer, Committed, V1)).unwrap();
    }
    assert_eq!(coordinator.add(producer), Err(ConcurrentTransactions));
    coordinator.finished.push(coordinator.state().decided[0].transaction.number);
    coordinator.add(producer).unwrap();
    let errors = ["b", "c", "a"].map(|id| {
        coordinator.id = id;
        coordinator.init(None).err()
    });
    assert_eq!(errors, [None, Some(LimitReached), None]);
}

#[test]
fn an_id_expires_only_if_it_is_idle_and_unchanged() {
    let (mut coordinator, producer) = Coordinator::new();
    coordinator.stage(producer, 1);
    let stale = coordinator.state().updated;
    coordinator.change(Action::Expire(stale)).unwrap();
    coordinator.end(producer, Committed, V1).unwrap();
    coordinator.change(Action::Expire(stale)).unwrap();
    coordinator.change(Action::Expire(coordinator.state().updated)).unwrap();
    assert_eq!(coordinator.add(producer), Err(Code::UnknownTransactionalId));
}

#[test]
fn another_producer_id_is_a_wrong_mapping_and_cannot_take_the_id_over() {
    let (mut coordinator, producer) = Coordinator::new();
    let other = ProducerEpoch { id: flumen_model::ProducerId(producer.id.0 + 1000), ..producer };
    assert_eq!(coordinator.add(other), Err(Code::UnknownTransactionalId));
    assert_eq!(coordinator.end(other, Committed, V2), Err(Code::UnknownTransactionalId));
    assert_eq!(coordinator.init(Some(other)), Err(ProducerFenced));
}

#[test]
fn a_forced_recovery_aborts_transactions_and_retires_their_producer_ids() {
    let (mut coordinator, producer) = Coordinator::new();
    coordinator.add(producer).unwrap();
    coordinator.term += flumen_replication::Term::LOSS_STEP;
    assert_eq!(coordinator.end(producer, Committed, V2), Err(ProducerFenced));
    assert_eq!(coordinator.markers(), [(Abort, i16::MAX)]);
    assert_ne!(coordinator.init(None).unwrap().id, producer.id);
}
