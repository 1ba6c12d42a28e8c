//! Tests of a node's reports of its shards.

use super::*;
use flumen_model::{NodeId, ShardId};

fn report(directory: Uuid, shards: u16) -> Command {
    Command::Shards(ShardsChange {
        node: NodeId::FIRST,
        directory,
        shards,
        low_on_space: vec![ShardId(0)],
        rebalances: true,
    })
}

#[test]
fn shards_only_grow_and_one_that_is_low_on_space_is_used_last_also_after_a_snapshot() {
    let bytes = [&[35, 0, 1, 0, 1, 0, 0, 0][..], DIRECTORY.as_bytes(), &[2, 0, 1, 0, 0, 0, 0, 0, 1]].concat();
    assert_eq!(report(DIRECTORY, 2).encode(), bytes);
    let mut fixture = Fixture::standalone(1);
    fixture.run(report(DIRECTORY, 2));
    assert!(fixture.apply(report(DIRECTORY, 1)).is_err() && fixture.apply(report(NODE, 3)).is_err());
    fixture.machine = Metadata::restore(&fixture.machine.snapshot()).unwrap();
    assert_eq!(fixture.run(report(DIRECTORY, 2)), Outcome::Unchanged);
    fixture.run(Command::CreateTopic(create("orders", 103)));
    assert_eq!(fixture.machine.view().partitions_of(NodeId::FIRST, ShardId(0)).count(), 3);
}
