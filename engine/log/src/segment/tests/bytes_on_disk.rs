//! Golden-byte tests of the segment formats. A change here requires a new format version.

use super::support::{DIR, SEED, batch, batches, empty, roll, run, spec};
use crate::segment::format::active::ActiveSegment;
use crate::segment::format::sealed::SealedSegment;
use crate::segment::format::seed::generation_seed;
use crate::segment::{BatchRef, Segments, SegmentsState};
use bytes::Bytes;
use flumen_io::mem::{MemBackend, MemWorld};
use flumen_model::Code;
use flumen_model::node::limits::{BLOCK_BYTES, CHUNK_BYTES};

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A segment with two fixed batches: one block on disk, the rest in the tail.
fn known() -> ActiveSegment {
    let one = |index, base_offset, last_offset, max_timestamp, fill, bytes| BatchRef {
        index,
        term: 3,
        base_offset,
        last_offset,
        max_timestamp,
        padding: 0,
        bytes: Bytes::from(vec![fill; bytes]),
    };
    let first = one(11, 1000, 1004, 1_700_000_000_000, 0xaa, 3000);
    let second = one(13, 1007, 1007, 1_700_000_000_001, 0xbb, 1200);
    let mut active = ActiveSegment::begin(SEED, &first);
    active.place(&first);
    active.place(&second);
    let all = [&first.bytes[..], &second.bytes].concat();
    active.take(SEED, [&first, &second].into_iter());
    active.take_tail(Bytes::copy_from_slice(&all[BLOCK_BYTES..]));
    active
}

#[test]
fn the_index_file_has_these_bytes() {
    let seal = known().seal(SEED);
    let index = seal.index.blocks;
    assert_eq!((seal.index.position, index.len()), (0, 3 * BLOCK_BYTES));
    assert_eq!(hex(&index[..32]), "464c554d454e49580100400000000100e8030000000000002698a822cbe117e6");
    assert_eq!(
        hex(&index[BLOCK_BYTES..BLOCK_BYTES + 64]),
        "000000000700000000000000020000000168e5cf8b0100000b000000000000000d000000000000000300000000000000681000007ac77ffa0000000084de1520"
    );
    assert_eq!(
        hex(&index[2 * BLOCK_BYTES..2 * BLOCK_BYTES + 88]),
        "464c554d454e45580100000001000000e803000000000000f003000000000000681000000000000002000000000000000168e5cf8b0100000b000000000000000d00000000000000030000001f6815f5000000005399032d"
    );
    let padding = [32..BLOCK_BYTES, BLOCK_BYTES + 64..2 * BLOCK_BYTES, 2 * BLOCK_BYTES + 88..3 * BLOCK_BYTES];
    assert!(padding.into_iter().flatten().all(|at| index[at] == 0));
    let block = seal.block.expect("a tail");
    assert_eq!(seal.position, BLOCK_BYTES as u64);
    assert!(block[..104].iter().all(|&byte| byte == 0xbb) && block[104..].iter().all(|&byte| byte == 0));
}

#[test]
fn the_state_has_these_bytes() {
    let segments: Segments<MemBackend> = empty();
    assert_eq!(hex(&segments.state().encode()), format!("01{}", "00".repeat(43)));
    let mut state = segments.state();
    state.trimmed_below = 500;
    state.end_offset = 1008;
    state.covered = (13, 3);
    state.terms.note(9, 2);
    state.terms.note(11, 3);
    state.terms.note(13, 3);
    let mut older = known();
    older.base_offset = 900;
    state.sealed.push(older.seal(SEED).segment);
    state.active = Some(std::rc::Rc::new(known()));
    let bytes = state.encode();
    assert_eq!(hex(&bytes), include_str!("state.hex").lines().collect::<String>());
    assert_eq!(SegmentsState::decode(bytes), Ok(state));
}

#[test]
fn a_state_with_lost_ranges_has_these_bytes() {
    let segments: Segments<MemBackend> = empty();
    let mut state = segments.state();
    state.end_offset = 1008;
    state.covered = (13, 3);
    state.lost.add(900, 907);
    state.lost.add(1000, 1005);
    let bytes = state.encode();
    let expected = concat!(
        "0100",
        "0200",             // version, flags: has lost ranges
        "0000000000000000", // trimmed below
        "f003000000000000", // end
        "0d00000000000000",
        "03000000", // covered
        "00000000", // terms
        "00000000", // sealed
        "02000000",
        "8403000000000000",
        "8b03000000000000",
        "e803000000000000",
        "ed03000000000000", // lost ranges
        "00000000",         // pending
    );
    assert_eq!(hex(&bytes), expected);
    assert_eq!(SegmentsState::decode(bytes.clone()), Ok(state));
    let with = |at: usize, byte: u8| {
        let mut bytes = bytes.to_vec();
        bytes[at] = byte;
        SegmentsState::decode(bytes.into()).map(|_| ()).map_err(|error| error.code)
    };
    let first = 2 + 2 + 8 + 8 + 12 + 4 + 4 + 4;
    assert_eq!(with(first, 0x8b), Err(Code::Corrupt), "an empty range");
    assert_eq!(with(first + 16, 0x00), Err(Code::Corrupt), "unsorted ranges");
    assert_eq!(with(first - 4, 0x00), Err(Code::Corrupt), "no ranges although the flag is set");
    assert_eq!(with(first - 1, 0xff), Err(Code::Corrupt), "a count that exceeds the bytes");
}

#[test]
fn the_state_of_a_compacted_partition_has_these_bytes() {
    let segments: Segments<MemBackend> = empty();
    let mut state = segments.state();
    state.end_offset = 1008;
    state.covered = (13, 3);
    state.horizon = Some(950);
    state.sealed.push(SealedSegment {
        abort_span: Default::default(),
        base_offset: 900,
        end_offset: 908,
        bytes: 70,
        max_timestamp: 5,
        first_index: 0,
        generation: 7,
        cleaned: 1000,
        purged: 908,
    });
    let bytes = state.encode();
    let expected = concat!(
        "02000000",         // version, flags
        "0000000000000000", // trimmed below
        "f003000000000000", // end
        "0d00000000000000",
        "03000000",         // covered
        "b603000000000000", // tombstone horizon
        "00000000",         // terms
        "01000000",         // sealed
        "8403000000000000",
        "8c03000000000000",
        "4600000000000000",
        "0500000000000000",
        "0000000000000000",
        "0700000000000000", // generation
        "e803000000000000", // cleaned
        "8c03000000000000", // purged
        "00000000",         // pending
    );
    assert_eq!(hex(&bytes), expected);
    assert_eq!(SegmentsState::decode(bytes.clone()), Ok(state));
    let newer = [&[3], &bytes[1..]].concat();
    assert_eq!(SegmentsState::decode(newer.into()).map_err(|error| error.code), Err(Code::Unsupported));
    assert_eq!(generation_seed(SEED, 0), SEED);
    assert_eq!(generation_seed(SEED, 7), crc32c::crc32c_append(SEED, &[7, 0, 0, 0, 0, 0, 0, 0]));
}

#[test]
fn a_file_holds_the_batches_verbatim_without_padding_between_them() {
    let world = MemWorld::new();
    let all = batches(5, 300, 2000, true);
    let pushed = all.clone();
    run(&world, 1, move |backend| async move {
        let segments = empty();
        for batch in pushed {
            segments.push(batch);
            segments.writer().flush(&backend, true, roll(250_000)).await.expect("space");
        }
        // Roll once more, so that all segments but the last are sealed.
        segments.push(batch(9_999, 1 << 40, 1, 0, 0));
        segments.writer().flush(&backend, true, roll(1)).await.expect("space");
    });
    let mut stored = Vec::new();
    let mut base_offsets = Vec::new();
    for (path, size) in world.files() {
        if path.extension().is_some_and(|extension| extension == "log") {
            let name = path.file_stem().expect("a name").to_string_lossy().into_owned();
            assert_eq!((name.len(), path.parent()), (20, Some(std::path::Path::new(DIR))));
            base_offsets.push(name.parse::<u64>().expect("a number"));
            let bytes = world.read_file(&path).expect("there");
            assert_eq!(bytes.len() as u64, size, "no space is allocated after the end");
            stored.push(bytes);
        }
    }
    assert!(stored.len() > 2);
    for (i, bytes) in stored.iter().enumerate() {
        let end = base_offsets.get(i + 1).copied().unwrap_or(u64::MAX);
        let own = all.iter().filter(|batch| (base_offsets[i]..end).contains(&batch.base_offset));
        let mut expected: Vec<u8> = own.flat_map(|batch| batch.bytes.iter().copied()).collect();
        expected.resize(expected.len().next_multiple_of(BLOCK_BYTES), 0);
        assert_eq!(bytes.len(), expected.len());
        assert!(*bytes == expected, "segment {i}");
    }
}

#[test]
fn index_blocks_are_written_as_they_fill_and_never_rewritten() {
    let world = MemWorld::new();
    let all: Vec<BatchRef> = (0..150).map(|i| batch(i + 1, i, 1, 60_000, i as i64)).collect();
    let (old, new) = (all[..100].to_vec(), all[100..].to_vec());
    let state = run(&world, 1, move |backend| async move {
        let segments = empty();
        old.into_iter().for_each(|batch| segments.push(batch));
        segments.writer().flush(&backend, true, roll(1 << 30)).await.expect("space");
        let state = segments.state();
        segments.writer().sync(&backend).await.expect("the disk is healthy");
        let active = state.active.as_ref().expect("flushed");
        assert_eq!((active.index_blocks, active.entries.len()), (1, 91 - 64));
        state.encode()
    });
    let path = format!("{DIR}/{:020}.idx", 0);
    let before = world.read_file(&path).expect("there");
    assert_eq!(before.len(), 2 * BLOCK_BYTES, "header and one block");
    world.crash(1);
    let restored = state.clone();
    run(&world, 2, move |backend| async move {
        let segments = Segments::restore(spec(), &SegmentsState::decode(restored).expect("intact"));
        new.iter().for_each(|batch| segments.push(batch.clone()));
        segments.writer().flush(&backend, true, roll(1 << 30)).await.expect("space");
        segments.push(batch(9_999, 150, 1, 0, 0));
        segments.writer().flush(&backend, true, roll(1)).await.expect("space");
    });
    let after = world.read_file(&path).expect("there");
    let chunks = (150 * all[0].bytes.len()).div_ceil(CHUNK_BYTES);
    assert_eq!(after.len(), (1 + chunks.div_ceil(64) + 1) * BLOCK_BYTES, "header, blocks, footer");
    assert_eq!(after[..before.len()], before);
}
