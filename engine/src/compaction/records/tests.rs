//! Tests of the cleaner: the fixtures, and the comparison with a naive model.

mod batches;
mod rounds;

use super::*;
use flumen_model::batch::{self, BatchBuilder, BatchView, Compression, Sequence};
use flumen_model::error::Result;
use flumen_model::ids::{Offset, ProducerId, UnixMillis};
use flumen_model::records;
use proptest::prelude::*;

/// The default size of a key map. It holds 2.36 million keys, within 67 million offsets.
const KEY_MAP_BYTES: usize = 64 << 20;

const SECRET: [u8; 16] = *b"sixteen byte key";

/// A record with owned fields, as the general-purpose reader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    offset: u64,
    timestamp: i64,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

type Pair = (Option<Vec<u8>>, Option<Vec<u8>>);

/// A record whose value compresses well.
fn put(key: impl ToString) -> Pair {
    (Some(key.to_string().into_bytes()), Some(vec![b'v'; 40]))
}

fn delete(key: impl ToString) -> Pair {
    (put(key).0, None)
}

/// A stored batch. Its timestamps go up and down.
fn stored(codec: Compression, base: u64, pairs: impl IntoIterator<Item = Pair>) -> Vec<u8> {
    let mut builder = BatchBuilder::new(0, codec).unwrap().with_uncompressed_limit(usize::MAX);
    for (offset, (key, value)) in (base..).zip(pairs) {
        let headers = [(&b"h"[..], Some(&b"x"[..])), (&b""[..], None)];
        let time = UnixMillis(10_000 - (offset % 7 * 300) as i64);
        builder.append(time, key.as_deref(), value.as_deref(), &headers[..offset as usize % 3]).unwrap();
    }
    builder.set_sequence(Sequence { producer_id: ProducerId(9), producer_epoch: 2, base_sequence: 77 });
    let mut bytes = builder.finish().to_vec();
    batch::assign(&mut bytes, Offset(base), 5);
    bytes
}

fn view(bytes: &[u8]) -> BatchView<'_> {
    BatchView::parse(bytes).unwrap()
}

fn entries(log: &[Vec<u8>]) -> Vec<Entry> {
    let mut entries = Vec::new();
    for bytes in log {
        view(bytes).check_crc().unwrap();
        assert_eq!(view(bytes).total_bytes(), bytes.len());
        for record in records::open(&view(bytes), &mut Vec::new(), usize::MAX / 2).unwrap() {
            let record = record.unwrap();
            entries.push(Entry {
                offset: record.offset.0,
                timestamp: record.timestamp.0,
                key: record.key.map(Vec::from),
                value: record.value.map(Vec::from),
                headers: record
                    .headers
                    .map(|header| (header.key.into(), header.value.map(Vec::from)))
                    .collect(),
            });
        }
    }
    entries
}

fn offsets(log: &[Vec<u8>]) -> Vec<u64> {
    entries(log).iter().map(|entry| entry.offset).collect()
}

fn empty_map(dirty: std::ops::Range<u64>, bytes_max: usize) -> KeyMap {
    KeyMap::new(SECRET, Offset(dirty.start)..Offset(dirty.end), bytes_max)
}

fn add(map: &mut KeyMap, bytes: &[u8]) -> Result<Mapped> {
    map.add(view(bytes)).finish()
}

/// The map of everything from `from` on.
fn map_of(from: u64, log: &[Vec<u8>]) -> KeyMap {
    let mut map = empty_map(from..u64::MAX, KEY_MAP_BYTES);
    log.iter().for_each(|bytes| assert_eq!(add(&mut map, bytes), Ok(Mapped::Added)));
    map
}

fn filter_with(filter: &mut BatchFilter, bytes: &[u8], map: &KeyMap, horizon: u64) -> Result<Filtered> {
    filter.filter(view(bytes), map, Offset(horizon)).finish()
}

fn filter_log(log: &[Vec<u8>], map: &KeyMap, horizon: u64) -> Vec<Vec<u8>> {
    let mut filter = BatchFilter::new();
    let remains = |bytes: &Vec<u8>| {
        let filtered = filter_with(&mut filter, bytes, map, horizon).unwrap();
        let loses = loses_records(view(bytes), map, Offset(horizon)).finish();
        assert_eq!(loses, Ok(filtered != Filtered::Unchanged));
        match filtered {
            Filtered::Unchanged => Some(bytes.clone()),
            Filtered::Removed => None,
            Filtered::Rewritten(rewritten) => {
                assert!((1..view(bytes).record_count()).contains(&view(&rewritten).record_count()));
                Some(rewritten.to_vec())
            }
        }
    };
    log.iter().filter_map(remains).collect()
}

/// Cleans from `cleaned` to `up_to` in as many rounds as the map needs, and returns their number.
fn pass(log: &mut Vec<Vec<u8>>, mut cleaned: u64, up_to: u64, horizon: u64, map_bytes: usize) -> usize {
    let mut rounds = 0;
    while rounds == 0 || cleaned < up_to {
        let mut map = empty_map(cleaned..up_to, map_bytes);
        let is_full = log.iter().any(|bytes| add(&mut map, bytes).unwrap() == Mapped::Full);
        assert!(!is_full || map.end().0 > cleaned, "every round makes progress");
        let dirty_records =
            |log: &[Vec<u8>]| offsets(log).iter().filter(|offset| **offset >= cleaned).count() as u64;
        let before = dirty_records(log);
        *log = filter_log(log, &map, horizon);
        assert_eq!(map.superseded(Offset(cleaned)..Offset(u64::MAX)), Some(before - dirty_records(log)));
        cleaned = if is_full { map.end().0 } else { up_to };
        rounds += 1;
    }
    rounds
}

/// What a compaction order leaves.
fn naive(all: &[Entry], up_to: u64, horizon: u64) -> Vec<Entry> {
    let stays = |entry: &&Entry| {
        let replaces =
            |later: &Entry| later.key == entry.key && (entry.offset + 1..up_to).contains(&later.offset);
        let is_expired = entry.offset < horizon && (entry.key.is_none() || entry.value.is_none());
        !is_expired && (entry.key.is_none() || !all.iter().any(replaces))
    };
    all.iter().filter(stays).cloned().collect()
}

fn any_pair() -> impl Strategy<Value = Pair> {
    let key = (0..12_usize).prop_map(|key| vec![b'k'; key]);
    let value = prop_oneof![10 => 0..2_usize, 20 => 50..200_usize, 1 => 20_000..40_000_usize];
    let value = value.prop_map(|bytes| (0..bytes).map(|at| (at % 11) as u8).collect());
    (prop::option::weighted(0.9, key), prop::option::weighted(0.8, value))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn passes_with_any_map_size_leave_what_the_naive_model_leaves(
        batches in prop::collection::vec(
            (prop::sample::select(&Compression::ALL[..]), 0..3_u64, prop::collection::vec(any_pair(), 1..9)),
            1..10,
        ),
        orders in prop::collection::vec((0..40_u64, 0..40_u64, prop::sample::select(&[0, 128, 300, 1 << 20][..])), 1..5),
    ) {
        let (mut log, mut end) = (Vec::new(), 0);
        for (codec, gap, pairs) in batches {
            log.push(stored(codec, end + gap * gap, pairs));
            end = view(&log[log.len() - 1]).next_offset().0;
        }
        let all = entries(&log);
        let (mut cleaned, mut horizon) = (0, 0);
        for (more, later, map_bytes) in orders {
            horizon = cleaned.min(horizon + later);
            pass(&mut log, cleaned, cleaned + more, horizon, map_bytes);
            cleaned += more;
            prop_assert_eq!(entries(&log), naive(&all, cleaned, horizon));
        }
    }

    #[test]
    fn a_batch_with_changed_bytes_is_refused_or_filtered_correctly(
        codec in prop::sample::select(&Compression::ALL[..]),
        (at, byte) in any::<(prop::sample::Index, u8)>(),
    ) {
        let mut bytes = stored(codec, 0, [put(1), put(2), put(1), delete(3), put(2)]);
        *at.get_mut(&mut bytes) = byte;
        crate::compaction::fuzz_records(&bytes);
    }
}
