//! Tests of compressed batch validation: the framings that clients write pass, and broken payloads and false
//! counts fail.

use super::*;
use crate::batch::{BATCH_HEADER_BYTES, BatchBuilder, Compression, header_mut, validate_produced, write_crc};
use crate::error::Code;
use crate::ids::UnixMillis;
use crate::node::due_time::DUE_HEADER;
use crate::node::limits::BATCH_BYTES_HARD_MAX;
use crate::{compression, records, varint};
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use proptest::prelude::*;
use std::io::Write;

const CODECS: [Compression; 4] =
    [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

/// Uncompressed records with keys, headers and partly repetitive values.
fn plain_records(count: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BATCH_BYTES_HARD_MAX, Compression::None).unwrap();
    for index in 0..count {
        let value = format!("{:x} ", index.wrapping_mul(0x9e37_79b9)).repeat(index % 20);
        let key = (index % 2 == 0).then_some(&b"key"[..]);
        let headers = [(&b"a"[..], Some(&b"b"[..])), (&b""[..], None)];
        let time = UnixMillis(1_000 * index as i64);
        builder.append(time, key, Some(value.as_bytes()), &headers[..index % 3]).unwrap();
    }
    builder.finish()[BATCH_HEADER_BYTES..].to_vec()
}

/// What precedes the value of a first record without key and headers. One zero byte follows the value.
fn record_prefix(value_bytes: usize) -> Vec<u8> {
    let mut fields = vec![0, 0, 0, 1];
    varint::put(&mut fields, value_bytes as i64);
    let mut prefix = Vec::new();
    varint::put(&mut prefix, (fields.len() + value_bytes + 1) as i64);
    [prefix, fields].concat()
}

fn batch(codec: Compression, count: usize, payload: &[u8]) -> Vec<u8> {
    let mut batch = [&[0; BATCH_HEADER_BYTES], payload].concat();
    let length = batch.len() as i32 - 12;
    let header = header_mut(&mut batch);
    header.length.set(length);
    header.magic = 2;
    header.attributes.set(codec as u16);
    header.record_count.set(count as i32);
    header.last_offset_delta.set(count as i32 - 1);
    header.producer_id.set(-1);
    write_crc(&mut batch);
    batch
}

/// The number of steps that a valid payload takes.
fn validate(codec: Compression, count: usize, payload: &[u8]) -> Result<usize> {
    let batch = batch(codec, count, payload);
    let mut validator = CompressedValidator::new(&BatchView::parse(&batch)?)?;
    let mut steps = 1;
    while !validator.step()? {
        steps += 1;
    }
    Ok(steps)
}

#[track_caller]
fn assert_refused(codec: Compression, count: usize, payload: &[u8]) {
    let result = validate(codec, count, payload).map_err(|error| error.code);
    assert_eq!(result, Err(Code::InvalidBatch), "{codec:?}, {count} records in {} bytes", payload.len());
}

fn compress(codec: Compression, plain: &[u8]) -> Vec<u8> {
    let mut out = bytes::BytesMut::new();
    compression::compress(codec, plain, &mut out);
    out.to_vec()
}

fn lz4(info: FrameInfo, plain: &[u8]) -> Vec<u8> {
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

fn lz4_with_checksums(plain: &[u8]) -> Vec<u8> {
    let info = FrameInfo::new().block_checksums(true).content_checksum(true);
    lz4(info.content_size(Some(plain.len() as u64)), plain)
}

fn raw_snappy(plain: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(plain).unwrap()
}

/// A zstd frame of one record whose value is so many blocks of 128 KiB of zeros. Each block takes four bytes.
fn zstd_of_zeros(window_log: u8, blocks: usize) -> Vec<u8> {
    let header = |bytes: usize, kind: u32| ((bytes as u32) << 3 | kind).to_le_bytes()[..3].to_vec();
    let prefix = record_prefix(blocks << 17);
    let start = [vec![0x28, 0xb5, 0x2f, 0xfd, 0, (window_log - 10) << 3], header(prefix.len(), 0), prefix];
    [start.concat(), [header(1 << 17, 2), vec![0]].concat().repeat(blocks), header(1, 1), vec![0]].concat()
}

/// The ways in which clients and their libraries frame the same records.
fn framings(plain: &[u8]) -> Vec<(&'static str, Compression, Vec<u8>)> {
    use Compression::{Gzip, Lz4, Snappy, Zstd};
    let (first, second) = plain.split_at(plain.len() / 3);
    let concatenated = |codec| [compress(codec, first), compress(codec, second)].concat();
    let named = flate2::GzBuilder::new().filename(vec![b'n'; 5_000]).extra(vec![1; 3_000]).comment("c");
    let mut named = named.write(Vec::new(), flate2::Compression::none());
    named.write_all(plain).unwrap();
    let skippable = [0x50, 0x2a, 0x4d, 0x18, 2, 0, 0, 0, 7, 7];
    let mut wide = zstd::stream::Encoder::new(Vec::new(), 1).unwrap();
    wide.window_log(27).and(wide.include_checksum(true)).and(wide.write_all(plain)).unwrap();
    let linked = FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Linked);
    let mut all = vec![
        ("several members", Gzip, concatenated(Gzip)),
        ("optional header fields, stored blocks", Gzip, named.finish().unwrap()),
        ("raw block", Snappy, raw_snappy(plain)),
        ("concatenated streams", Snappy, concatenated(Snappy)),
        ("4 MiB blocks", Lz4, lz4(FrameInfo::new().block_size(BlockSize::Max4MB), plain)),
        ("linked blocks", Lz4, lz4(linked, plain)),
        ("checksums and content size", Lz4, lz4_with_checksums(plain)),
        ("content size", Zstd, zstd::bulk::compress(plain, 1).unwrap()),
        ("several frames", Zstd, concatenated(Zstd)),
        ("skippable frames", Zstd, [&skippable[..], &compress(Zstd, plain), &skippable].concat()),
        ("the window of level 22", Zstd, wide.finish().unwrap()),
    ];
    all.extend(CODECS.map(|codec| ("the Java client's", codec, compress(codec, plain))));
    all
}

#[test]
fn every_framing_is_accepted_and_readable_but_not_with_a_false_count() {
    for count in [1, 2_500] {
        let plain = plain_records(count);
        for (name, codec, payload) in framings(&plain) {
            validate(codec, count, &payload).unwrap_or_else(|error| panic!("{codec:?}, {name}: {error}"));
            let stored = batch(codec, count, &payload);
            let read = records::decompress(&BatchView::parse(&stored).unwrap(), plain.len());
            assert!(read.is_ok_and(|read| read == plain), "{codec:?}, {name}");
            for false_count in [count + 1, count - 1, 2_000_000_000].into_iter().filter(|count| *count > 0) {
                assert_refused(codec, false_count, &payload);
            }
        }
    }
}

#[test]
fn a_truncated_padded_or_mislabelled_payload_is_refused() {
    let plain = plain_records(5);
    for codec in CODECS {
        let payload = compress(codec, &plain);
        (0..payload.len()).for_each(|bytes| assert_refused(codec, 5, &payload[..bytes]));
        assert_refused(codec, 5, &[&payload[..], &[0; 12]].concat());
        assert_refused(codec, 5, &compress(codec, &[&plain[..], &[0]].concat()));
        assert_refused(codec, 5, &compress(codec, &plain[..plain.len() - 1]));
        assert_refused(codec, 5, &plain);
        CODECS.iter().filter(|other| **other != codec).for_each(|other| assert_refused(*other, 5, &payload));
    }
}

#[test]
fn a_wrong_checksum_of_the_codec_is_refused() {
    let plain = plain_records(5);
    let mut gzip = compress(Compression::Gzip, &plain);
    let crc_at = gzip.len() - 8;
    gzip[crc_at] ^= 1;
    assert_refused(Compression::Gzip, 5, &gzip);
    let frame = lz4_with_checksums(&plain);
    for at in 0..frame.len() {
        let mut changed = frame.clone();
        changed[at] ^= 1;
        assert_refused(Compression::Lz4, 5, &changed);
    }
}

#[test]
fn framings_that_stop_java_consumers_are_refused() {
    let plain = plain_records(5);
    let frames = [compress(Compression::Lz4, &plain[..20]), compress(Compression::Lz4, &plain[20..])];
    assert_refused(Compression::Lz4, 5, &frames.concat());
    let frame = compress(Compression::Lz4, &plain);
    let with_empty_block = |at: usize| [&frame[..at], &[0, 0, 0, 0x80], &frame[at..]].concat();
    validate(Compression::Lz4, 5, &with_empty_block(frame.len() - 4)).unwrap();
    assert_refused(Compression::Lz4, 5, &with_empty_block(7));
    validate(Compression::Zstd, 1, &zstd_of_zeros(27, 1)).unwrap();
    assert_refused(Compression::Zstd, 1, &zstd_of_zeros(28, 1));
}

#[test]
fn a_very_high_ratio_is_accepted_in_small_steps() {
    let blocks = 2_400;
    let steps = validate(Compression::Zstd, 1, &zstd_of_zeros(17, blocks)).unwrap();
    assert!(steps >= (blocks << 17) / SCAN_BYTES_MAX, "{steps} steps for 300 MiB");
    assert_refused(Compression::Zstd, 2, &zstd_of_zeros(17, blocks));
    let zeros = [record_prefix(1 << 20), vec![0; (1 << 20) + 1]].concat();
    for (name, codec, payload) in framings(&zeros) {
        assert!(validate(codec, 1, &payload).unwrap() >= 32, "{codec:?}, {name}");
    }
}

#[test]
fn an_empty_payload_is_no_compressed_stream() {
    for codec in CODECS {
        let step = stream::decoder(codec, &[]).and_then(|mut decoder| decoder.advance());
        assert_eq!(step.map_err(|error| error.code), Err(Code::InvalidBatch), "{codec:?}");
    }
}

#[test]
fn input_without_output_takes_steps_too() {
    let plain = plain_records(1);
    for codec in [Compression::Gzip, Compression::Zstd] {
        let padding = compress(codec, &[]).repeat(2_000);
        let steps = validate(codec, 1, &[&padding[..], &compress(codec, &plain)].concat()).unwrap();
        assert!(steps > padding.len() / 4_096, "{codec:?}: {steps} steps for {} bytes", padding.len());
    }
}

#[test]
fn a_large_raw_snappy_block_is_decoded_with_little_history() {
    let plain = plain_records(2_000).repeat(24);
    assert!(plain.len() > 4 << 20);
    let block = raw_snappy(&plain);
    let decode = |block: &[u8]| -> Result<(Vec<u8>, usize)> {
        let mut decoder = stream::decoder(Compression::Snappy, block)?;
        let mut all = Vec::new();
        let mut step_max = 0;
        while decoder.advance()? {
            all.extend_from_slice(decoder.output());
            step_max = step_max.max(decoder.output().len());
        }
        Ok((all, step_max))
    };
    let (all, step_max) = decode(&block).unwrap();
    assert!(all == plain && step_max < 128 * 1024, "{step_max} bytes in one step");
    assert!(decode(&block[..block.len() - 1]).is_err());
    assert!(decode(&[&block[..], &[0, 7]].concat()).is_err(), "one more literal than the length says");

    // Some Go encoders copy from anywhere in the block.
    let with_copy = |distance: usize| {
        let length = &raw_snappy(&vec![0; plain.len() + 64])[..4];
        [length, &block[4..], &[0xff], &(distance as u32).to_le_bytes()].concat()
    };
    assert!(decode(&with_copy(plain.len())).unwrap().0 == [&plain[..], &plain[..64]].concat());
    assert!(decode(&with_copy(plain.len() + 1)).is_err());
    assert!(decode(&with_copy(0)).is_err());
}

proptest! {
    #[test]
    fn the_scanner_agrees_with_the_validation_of_uncompressed_records(
        count in 1..6_usize,
        changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..3),
        piece_bytes in 1..40_usize,
    ) {
        let mut plain = plain_records(count);
        for (at, byte) in changes {
            *at.get_mut(&mut plain) = byte;
        }
        let uncompressed = batch(Compression::None, count, &plain);
        let mut scanner = RecordScanner::new(&BatchView::parse(&uncompressed).unwrap());
        let scanned = plain.chunks(piece_bytes).try_for_each(|piece| scanner.scan(piece));
        let expected = validate_produced(&uncompressed, BATCH_BYTES_HARD_MAX);
        prop_assert_eq!(scanned.and_then(|()| scanner.finish()).is_ok(), expected.is_ok());
    }

    #[test]
    fn whole_records_get_the_same_verdict_as_single_bytes(
        due in prop::collection::vec(prop::option::of(0..3_i64), 1..6),
        changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..3),
        piece_bytes in 2..200_usize,
        checks_due_times in any::<bool>(),
    ) {
        let now = UnixMillis(1_700_000_000_001);
        let mut builder = BatchBuilder::new(BATCH_BYTES_HARD_MAX, Compression::None).unwrap();
        for (index, due) in due.iter().enumerate() {
            let text = due.map(|delta| (now.0 - 1 + delta).to_string());
            let headers = Vec::from_iter(text.iter().map(|text| (DUE_HEADER.as_bytes(), Some(text.as_bytes()))));
            builder.append(now, [None, Some(&b""[..]), Some(b"key")][index % 3], Some(b"job"), &headers).unwrap();
        }
        let mut plain = builder.finish()[BATCH_HEADER_BYTES..].to_vec();
        for (at, byte) in changes {
            *at.get_mut(&mut plain) = byte;
        }
        let header = batch(Compression::None, due.len(), &plain);
        let verdict = |piece_bytes| {
            let mut scanner = RecordScanner::new(&BatchView::parse(&header).unwrap());
            scanner.keyless = Some(KeylessRecords::default());
            scanner.due_times = checks_due_times.then(|| DueTimeCheck::new(now));
            plain.chunks(piece_bytes).try_for_each(|piece| scanner.scan(piece)).and(scanner.finish()).ok()?;
            Some((scanner.keyless, scanner.due_times.map(|check| check.scheduled)))
        };
        prop_assert_eq!(verdict(piece_bytes), verdict(1));
    }

    #[test]
    fn a_changed_payload_that_is_accepted_can_be_read(
        codec in prop::sample::select(&CODECS[..]),
        (at, byte) in any::<(prop::sample::Index, u8)>(),
    ) {
        let mut payload = compress(codec, &plain_records(8));
        *at.get_mut(&mut payload) = byte;
        crate::fuzz_targets::records(&batch(codec, 8, &payload));
    }
}
