//! Seeds for the transaction state of the coordinator and of a partition.

use super::{Seed, seed};
use bytes::Bytes;
use flumen_engine::offsets::{Bounds, Command, Commit, Entry, Offsets, SubscriptionName};
use flumen_engine::open_transactions::{OpenTransaction, OpenTransactions, TransactionCommand};
use flumen_engine::partition_snapshot;
use flumen_engine::transactions::{Action, TransactionBounds, TransactionChange};
use flumen_model::node::transactions::{Decision, ProducerEpoch, TransactionNumber};
use flumen_model::{Offset, PartitionNumber, ProducerId, RaftGroupId, TopicId, UnixMillis};

const PRODUCER: ProducerEpoch = ProducerEpoch { id: ProducerId(7), epoch: 0 };

fn commands() -> [(&'static str, Bytes); 5] {
    let entry = Entry {
        topic: TopicId::from_random(7),
        partition: PartitionNumber(0),
        offset: Offset(4),
        leader_epoch: -1,
        metadata: "m".into(),
    };
    let commit = Commit {
        subscription: SubscriptionName::new("billing").expect("a legal name"),
        time: UnixMillis(5),
        bounds: Bounds { subscriptions_max: 10, state_bytes_max: 1 << 20 },
        entries: vec![entry],
    };
    let actions = [
        ("transaction-init", Action::Init { timeout_ms: 1000, current: None }),
        ("transaction-add", Action::Add { producer: PRODUCER, partitions: vec![RaftGroupId::FIRST_DATA] }),
        (
            "transaction-end",
            Action::End {
                producer: PRODUCER,
                decision: Decision::Commit,
                bumps_epoch: false,
                commit: Some(commit.clone()),
            },
        ),
        ("transaction-offsets", Action::StageOffsets { producer: PRODUCER, begins: true, commit }),
        ("transaction-expire", Action::Expire(UnixMillis(5))),
    ];
    actions.map(|(name, action)| {
        let bounds = TransactionBounds { ids_max: 10, state_bytes_max: 1 << 20 };
        let change = TransactionChange {
            id: "t".into(),
            term: 1,
            time: UnixMillis(5),
            bounds,
            spare: Some(PRODUCER.id),
            finished: vec![TransactionNumber(1)],
            action,
        };
        (name, Command::Transaction(Box::new(change)).encode())
    })
}

/// A state with a decided transaction, and an ongoing one that has offsets.
pub(crate) fn with_transactions() -> Offsets {
    let mut state = Offsets::new();
    for (index, (_, command)) in (1..).zip(commands()) {
        state.apply(index, &command).expect("the command is valid in this state");
    }
    state
}

pub(super) fn seeds() -> Vec<Seed> {
    let mut seeds = Vec::from(commands().map(|(name, command)| seed("positions_command", name, command)));
    seeds.push(seed("positions_snapshot", "transactions", with_transactions().snapshot()));
    let open = OpenTransaction { producer: PRODUCER, number: TransactionNumber(3), first_offset: Offset(9) };
    let mut state = OpenTransactions::default();
    for (name, command) in [
        ("transaction-open", TransactionCommand::Open(open)),
        ("transaction-ended", TransactionCommand::Ended(ProducerId(8), TransactionNumber(2))),
    ] {
        state.apply(command);
        seeds.push(seed("share_command", name, command.encode()));
    }
    seeds.push(seed(
        "partition_snapshot",
        "transactions",
        partition_snapshot::join(
            super::machines::producers(),
            &Default::default(),
            None,
            Some(&state),
            None,
            None,
        ),
    ));
    seeds
}
