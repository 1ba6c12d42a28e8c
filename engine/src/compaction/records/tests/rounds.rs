//! Tests of the key map: where rounds end, its memory, and its pauses.

use super::*;

const NONE: Compression = Compression::None;

#[test]
fn a_full_map_ends_its_round_at_a_batch_border() {
    let mut map = empty_map(0..100, 128);
    assert_eq!(add(&mut map, &stored(NONE, 0, (0..3).map(put))), Ok(Mapped::Added));
    assert_eq!(add(&mut map, &stored(NONE, 3, (3..6).map(put))), Ok(Mapped::Full));
    assert_eq!(add(&mut map, &stored(NONE, 6, [put(0)])), Ok(Mapped::Full), "no batch is skipped");
    assert_eq!((map.end(), map.keys()), (Offset(3), 3));
}

#[test]
fn one_batch_with_more_keys_than_the_map_holds_is_cleaned_in_several_rounds() {
    let mut log = vec![stored(Compression::Lz4, 0, (0..40).map(|at| put(at % 20)))];
    assert_eq!(pass(&mut log, 0, 40, 0, 128), 10);
    assert_eq!(offsets(&log), Vec::from_iter(20..40));
}

#[test]
fn many_records_of_few_keys_take_one_round() {
    let mut log: Vec<_> = (0..200).map(|at| stored(NONE, at * 10, (0..10).map(put))).collect();
    assert_eq!(pass(&mut log, 0, 2_000, 0, 4096), 1);
    assert_eq!(offsets(&log), Vec::from_iter(1_990..2_000));
}

#[test]
fn gaps_wider_than_32_bits_neither_stall_a_pass_nor_confuse_offsets() {
    let bases = [1 << 33, (1 << 33) + (1 << 32), 1 << 50];
    let mut log: Vec<_> = bases.iter().map(|base| stored(NONE, *base, [put(base), put("shared")])).collect();
    assert_eq!(pass(&mut log, 0, u64::MAX, 0, KEY_MAP_BYTES), 3);
    assert_eq!(offsets(&log), [bases[0], bases[1], bases[2], bases[2] + 1]);
}

#[test]
fn the_superseded_records_of_any_range_are_counted() {
    // One batch with more records than are staged. Every third key is unique.
    let key = |at: u64| if at.is_multiple_of(3) { at + 1 } else { 0 };
    let map = map_of(50, &[stored(NONE, 100, (0..70_001).map(|at| put(key(at))))]);
    for (from, to) in
        [(50, 100), (101, 102), (164, 228), (130, 65_700), (32_868, 65_636), (9_000, 1 << 40), (500, 500)]
    {
        let expected =
            (from..to.min(70_100)).filter(|offset| *offset >= 100 && key(offset - 100) == 0).count();
        assert_eq!(map.superseded(Offset(from)..Offset(to)), Some(expected as u64), "{from}..{to}");
    }
    assert_eq!(map.superseded(Offset(49)..Offset(200)), None);
}

#[test]
fn memory_follows_the_keys_up_to_the_limit() {
    let few = map_of(0, &[stored(NONE, 0, (0..100).map(put))]);
    assert!(few.bytes() < 32 << 10, "{}", few.bytes());
    let mut map = empty_map(0..u64::MAX, 1 << 20);
    let mut next = 0;
    while add(&mut map, &stored(NONE, next, (next..next + 1_000).map(put))) == Ok(Mapped::Added) {
        next += 1_000;
        assert!(map.bytes() <= 1 << 20, "{} bytes for {next} keys", map.bytes());
    }
    assert_eq!(map.keys(), 36_000);
}

#[test]
fn the_last_tombstone_counts_records_without_a_key_but_not_empty_values() {
    let last = |pairs: Vec<Pair>| map_of(0, &[stored(NONE, 0, pairs)]).last_tombstone();
    assert_eq!(last(vec![put(1), (Some(vec![]), Some(vec![]))]), None);
    assert_eq!(last(vec![delete(1), delete(2), put(3)]), Some(Offset(1)));
    assert_eq!(last(vec![delete(1), (None, put(0).1), put(3)]), Some(Offset(1)));
}

fn count_pauses(budget: &mut WorkBudget, mut job: impl Job) -> usize {
    std::iter::repeat_with(|| budget.run(&mut job).unwrap()).take_while(Option::is_none).count()
}

#[test]
fn large_batches_large_records_and_many_small_batches_all_pause() {
    let budget = &mut WorkBudget::default();
    for codec in Compression::ALL {
        let large_record = (put("large").0, Some(vec![7; 1 << 20]));
        let bytes = stored(codec, 0, (0..10_000).map(|at| put(at % 9_000)).chain([large_record]));
        let mut map = empty_map(0..u64::MAX, KEY_MAP_BYTES);
        assert!(count_pauses(budget, map.add(view(&bytes))) >= 20, "{codec:?}");
        assert!(
            count_pauses(budget, BatchFilter::new().filter(view(&bytes), &map, Offset(0))) >= 15,
            "{codec:?}"
        );
    }
    let mut map = empty_map(0..u64::MAX, KEY_MAP_BYTES);
    let add_one = |offset| count_pauses(budget, map.add(view(&stored(NONE, offset, [put(offset)]))));
    assert!((0..5_000).map(add_one).sum::<usize>() >= 10);
}
