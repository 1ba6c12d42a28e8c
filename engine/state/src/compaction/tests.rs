//! Tests of compaction orders and of the checkpoint that holds them.

use super::*;
use crate::partition_snapshot::{PartitionSnapshot, join, split};
use crate::shares::{self, Shares};

fn order(up_to: u64, horizon: u64, time: i64) -> CompactionOrder {
    CompactionOrder { up_to: Offset(up_to), horizon: Offset(horizon), time: UnixMillis(time) }
}

fn applied(all: impl IntoIterator<Item = CompactionOrder>) -> CompactionOrders {
    let mut orders = CompactionOrders::default();
    all.into_iter().for_each(|order| orders.apply(order));
    orders
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn an_order_has_fixed_bytes_and_invalid_ones_are_rejected() {
    let bytes = order(9, 3, 258).encode();
    assert_eq!(hex(&bytes), "06000100090000000000000003000000000000000201000000000000");
    assert_eq!(CompactionOrder::decode(&bytes), Ok(Some(order(9, 3, 258))));
    assert_eq!(CompactionOrder::decode(&[1, 0, 1, 0, 7]), Ok(None));
    let code = |bytes: &[u8]| CompactionOrder::decode(bytes).unwrap_err().code;
    assert_eq!(code(&[6, 0, 2, 0]), Code::Unsupported);
    assert_eq!(code(&bytes[..27]), Code::InvalidRequest);
    assert_eq!(code(&order(3, 9, 0).encode()), Code::InvalidRequest);
}

#[test]
fn a_pass_is_dated_by_the_first_order_after_it() {
    assert_eq!(applied([order(10, 0, 100)]).finished_by(UnixMillis(i64::MAX)), Offset(0));
    let orders = applied([order(10, 0, 100), order(10, 0, 200), order(20, 0, 300), order(30, 0, 400)]);
    let finished = [199, 200, 399, 400].map(|time| orders.finished_by(UnixMillis(time)).0);
    assert_eq!(finished, [0, 10, 10, 20]);
}

#[test]
fn the_offsets_of_orders_only_grow() {
    assert_eq!(applied([order(10, 5, 1), order(8, 2, 2)]).latest(), order(10, 5, 2));
}

#[test]
fn many_passes_take_bounded_memory_and_are_never_dated_early_or_much_too_late() {
    let orders = applied((1..=10_000).map(|number| order(number, 0, number as i64)));
    assert_eq!(orders.passes.len(), PASSES_MAX);
    for time in (500..10_000).step_by(97) {
        let finished = orders.finished_by(UnixMillis(time)).0 as i64;
        assert!((time - 400..time).contains(&finished), "{finished} at {time}");
    }
}

#[test]
fn a_checkpoint_changes_its_format_only_with_the_first_order() {
    let producers = Bytes::from_static(&[1, 0, 0, 0, 0, 0]);
    let mut shares = Shares::default();
    let orders = applied([order(10, 0, 1), order(20, 4, 2)]);
    let bytes = join(producers.clone(), &shares, Some(&orders), None, None, None);
    let expected = "0300 02000000 0100 06000000 010000000000 0300 2c000000 \
        1400000000000000 0400000000000000 0200000000000000 01000000 0a00000000000000 0200000000000000";
    assert_eq!(hex(&bytes), expected.replace(' ', ""));
    shares.apply(&shares::Command::Open { name: "g".into(), start: Offset(3), deletes_acknowledged: false });
    assert_eq!(
        join(producers.clone(), &shares, None, None, None, None),
        shares::join(producers.clone(), &shares)
    );
    let bytes = join(producers.clone(), &shares, Some(&orders), None, None, None);
    assert_eq!(
        split(&bytes),
        Ok(PartitionSnapshot {
            producers,
            shares,
            orders: Some(orders),
            transactions: None,
            mirrored: None,
            tiered: None
        })
    );
    assert!((2..bytes.len()).all(|len| split(&bytes.slice(..len)).is_err()));
}

#[test]
fn a_checkpoint_with_an_unknown_part_is_unsupported() {
    let bytes = Bytes::from_static(&[3, 0, 1, 0, 0, 0, 99, 0, 1, 0, 0, 0, 7]);
    assert_eq!(split(&bytes).unwrap_err().code, Code::Unsupported);
}
