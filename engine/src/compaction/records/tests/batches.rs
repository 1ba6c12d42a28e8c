//! Tests of the batch filter: what a rewritten batch keeps, and batches that must stay whole.

use super::*;
use flumen_model::batch::BATCH_HEADER_BYTES;
use flumen_model::error::Code;
use flumen_model::node::codec::set_crc;
use std::io::Write;

const NONE: Compression = Compression::None;
const ATTRIBUTES: usize = 22;
const RECORD_COUNT: usize = 60;

/// Recomputes the length and the checksum.
fn sealed(mut bytes: Vec<u8>) -> Vec<u8> {
    let length = bytes.len() as u32 - 12;
    let crc = crc32c::crc32c(&bytes[21..]);
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    set_crc(&mut bytes, crc);
    bytes
}

fn changed(bytes: &[u8], change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    change(&mut bytes);
    sealed(bytes)
}

/// An uncompressed batch with its records compressed by the caller.
fn compressed_with(plain: &[u8], codec: Compression, compress: impl FnOnce(&[u8]) -> Vec<u8>) -> Vec<u8> {
    let (header, records) = plain.split_at(BATCH_HEADER_BYTES);
    changed(&[header, &compress(records)].concat(), |bytes| bytes[ATTRIBUTES] |= codec as u8)
}

fn incompressible(bytes: usize) -> Vec<u8> {
    let hasher = siphasher::sip::SipHasher13::new();
    (0..bytes as u64 / 8).flat_map(|at| hasher.hash(&at.to_le_bytes()).to_le_bytes()).collect()
}

#[test]
fn a_rewritten_batch_keeps_its_range_producer_and_codec() {
    for codec in Compression::ALL {
        let old = stored(codec, 70, (0..5).map(put));
        let map = map_of(75, &[stored(NONE, 75, [0, 1, 4].map(put))]);
        let log = filter_log(std::slice::from_ref(&old), &map, 0);
        let header = |bytes| {
            let batch = view(bytes);
            let producer =
                (batch.producer_id(), batch.producer_epoch(), batch.base_sequence(), batch.last_sequence());
            (batch.base_offset(), batch.next_offset(), batch.leader_epoch(), batch.base_timestamp(), producer)
        };
        assert_eq!((header(&log[0]), view(&log[0]).compression()), (header(&old), codec));
        assert_eq!(entries(&log), entries(std::slice::from_ref(&old))[2..4]);
        assert_eq!(view(&log[0]).max_timestamp(), UnixMillis(9_400), "that of the remaining records");
    }
}

#[test]
fn a_rewritten_batch_keeps_its_append_time() {
    let mut bytes = stored(NONE, 0, [put(1), put(1)]);
    batch::stamp_append_time(&mut bytes, UnixMillis(55));
    let mut log = vec![bytes];
    pass(&mut log, 0, 2, 0, 1024);
    assert_eq!(
        entries(&log).iter().map(|entry| (entry.offset, entry.timestamp)).collect::<Vec<_>>(),
        [(1, 55)]
    );
}

#[test]
fn empty_keys_and_values_are_not_null() {
    let empty = Some(vec![]);
    let value = put(0).1;
    let pairs = [(empty.clone(), value.clone()), (None, value), (empty.clone(), empty), delete(1), put(2)];
    let mut log = vec![stored(NONE, 0, pairs)];
    pass(&mut log, 0, 5, 0, 1024);
    assert_eq!(offsets(&log), [1, 2, 3, 4]);
    pass(&mut log, 5, 5, 3, 1024);
    assert_eq!(offsets(&log), [2, 3, 4], "the horizon is exclusive");
    pass(&mut log, 5, 5, 5, 1024);
    assert_eq!(offsets(&log), [2, 4]);
}

#[test]
fn a_tombstone_in_the_dirty_range_stays_whatever_the_horizon() {
    let log = [stored(NONE, 0, [put(1), put(2), delete(1), put(3)])];
    assert_eq!(offsets(&filter_log(&log, &map_of(1, &log), 4)), [1, 2, 3]);
}

#[test]
fn another_copy_of_a_mapped_batch_keeps_its_newest_records() {
    let log = [stored(NONE, 0, [put(1), put(1)])];
    let map = map_of(0, &log);
    assert_eq!(offsets(&filter_log(&filter_log(&log, &map, 0), &map, 0)), [1]);
}

#[test]
fn batches_of_many_blocks_are_rewritten_in_every_codec_and_framing() {
    let value = |at: usize| {
        Some([incompressible(at % 64 * 8), vec![0; if at == 700 { 200_000 } else { 300 }]].concat())
    };
    // The first removed record lies behind several blocks.
    let pairs = || (0..1_000).map(|at| (put(if at > 500 && at % 2 == 1 { 501 } else { at }).0, value(at)));
    let plain = stored(NONE, 0, pairs());
    let expected = naive(&entries(std::slice::from_ref(&plain)), 1_000, 0);
    let raw_snappy = |records: &[u8]| snap::raw::Encoder::new().compress_vec(records).unwrap();
    let all = Compression::ALL.map(|codec| stored(codec, 0, pairs()));
    for bytes in all.into_iter().chain([compressed_with(&plain, Compression::Snappy, raw_snappy)]) {
        let codec = view(&bytes).compression();
        let mut log = vec![bytes];
        pass(&mut log, 0, 1_000, 0, KEY_MAP_BYTES);
        assert!(entries(&log) == expected, "{codec:?}");
        assert_eq!(map_of(0, &log).keys(), expected.len(), "the streaming decoder reads {codec:?} too");
    }
}

#[test]
fn a_bad_batch_supersedes_nothing_and_stays_whole() {
    let good = stored(NONE, 1, [put(1), put(2), put(3)]);
    let mut corrupt = good.clone();
    corrupt[BATCH_HEADER_BYTES + 20] ^= 1;
    let truncate = |bytes: &mut Vec<u8>| bytes.truncate(bytes.len() - 3);
    let mut cases = vec![
        (corrupt, Code::BatchChecksum),
        (changed(&good, |bytes| bytes[RECORD_COUNT] = 2), Code::InvalidBatch),
        (changed(&good, |bytes| bytes[RECORD_COUNT] = 4), Code::InvalidBatch),
        (changed(&stored(NONE, 1, (1..40_000).map(put)), truncate), Code::InvalidBatch),
    ];
    cases.extend(
        Compression::ALL
            .map(|codec| (changed(&stored(codec, 1, (1..4).map(put)), truncate), Code::InvalidBatch)),
    );
    let old = stored(NONE, 0, [put(1)]);
    let later = stored(NONE, 50_000, [put(2), put(4), put(4)]);
    let mut filter = BatchFilter::new();
    for (index, (bad, code)) in cases.into_iter().enumerate() {
        let mut map = empty_map(1..u64::MAX, KEY_MAP_BYTES);
        assert_eq!(add(&mut map, &bad).map_err(|error| error.code), Err(code), "case {index}");
        assert_eq!((map.keys(), map.end()), (0, view(&bad).next_offset()));
        assert_eq!(add(&mut map, &later), Ok(Mapped::Added));
        assert_eq!(filter_with(&mut filter, &old, &map, 0), Ok(Filtered::Unchanged));
        assert_eq!(filter_with(&mut filter, &bad, &map, 0), Ok(Filtered::Unchanged));

        let map = map_of(50_000, std::slice::from_ref(&later));
        assert_eq!(
            filter_with(&mut filter, &bad, &map, 0).map_err(|error| error.code),
            Err(code),
            "case {index}"
        );
        let Ok(Filtered::Rewritten(next)) = filter_with(&mut filter, &later, &map, 0) else {
            panic!("case {index}")
        };
        assert_eq!(offsets(&[next.to_vec()]), [50_000, 50_002], "the filter is usable after an error");
    }
}

#[test]
fn a_marker_is_not_judged_by_its_key_and_goes_below_the_horizon() {
    let marker = changed(&stored(NONE, 1, [delete(1)]), |bytes| bytes[ATTRIBUTES] |= 0x30);
    let mut log = vec![stored(NONE, 0, [put(1)]), marker, stored(NONE, 2, [put(1)])];
    pass(&mut log, 0, 2, 0, 1024);
    assert_eq!(offsets(&log), [0, 1, 2]);
    pass(&mut log, 2, 3, 1, 1024);
    assert_eq!(offsets(&log), [1, 2]);
    pass(&mut log, 3, 3, 2, 1024);
    assert_eq!(offsets(&log), [2]);
}

#[test]
fn a_batch_that_would_outgrow_the_ordinary_limit_stays_whole() {
    // The repetitions are too far apart for the cleaner's window.
    let value = incompressible(2_500_000);
    let plain = stored(NONE, 0, [put(0), (put(0).0, Some(value.clone())), (put(1).0, Some(value))]);
    let bytes = compressed_with(&plain, Compression::Zstd, |records| {
        let mut encoder = zstd::stream::Encoder::new(Vec::new(), 1).unwrap();
        encoder
            .window_log(24)
            .and(encoder.long_distance_matching(true))
            .and(encoder.write_all(records))
            .unwrap();
        encoder.finish().unwrap()
    });
    assert!(bytes.len() < 3 << 20);
    let map = map_of(0, std::slice::from_ref(&bytes));
    let mut filter = BatchFilter::new();
    assert_eq!(
        filter_with(&mut filter, &bytes, &map, 0).map_err(|error| error.code),
        Err(Code::BatchTooLarge)
    );
    let next = stored(Compression::Zstd, 3, [put(5), put(5)]);
    let filtered = filter_with(&mut filter, &next, &map_of(3, std::slice::from_ref(&next)), 0);
    let Ok(Filtered::Rewritten(next)) = filtered else { panic!("{filtered:?}") };
    assert_eq!(offsets(&[next.to_vec()]), [4], "the unfinished frame is discarded");
    let mut large = vec![plain];
    pass(&mut large, 0, 3, 0, 1024);
    assert_eq!(offsets(&large), [1, 2], "a batch that was already larger may shrink");
}

#[test]
fn a_record_that_declares_a_gigabyte_is_refused_before_it_is_buffered() {
    let mut records = Vec::new();
    flumen_model::node::codec::put_varint(&mut records, 1 << 30);
    records.resize(100_000, 0);
    let compress = |_: &[u8]| zstd::bulk::compress(&records, 1).unwrap();
    let bytes = compressed_with(&stored(NONE, 0, [put(1)]), Compression::Zstd, compress);
    assert_eq!(add(&mut empty_map(0..1, 1024), &bytes).map_err(|error| error.code), Err(Code::BatchTooLarge));
}
