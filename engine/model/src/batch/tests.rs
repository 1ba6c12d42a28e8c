//! Tests of the batch format: compatibility with Kafka's bytes, framing, and rejection of invalid input.

use super::*;
use crate::records::Records;
use bytes::Bytes;
use proptest::prelude::*;
use std::assert_matches;

const ANY_SIZE: usize = BATCH_BYTES_HARD_MAX;

/// Two records of producer 4711, epoch 3, sequence 42. An independent program encoded them, with its own
/// CRC-32C implementation.
const GOLDEN: &str = "0000000000000000 00000048 ffffffff 02 9fd99c58 0000 00000001 0000018bcfe56800 \
    0000018bcfe56805 0000000000001267 0003 0000002a 00000002 1e000000026b0a68656c6c6f020268010c000a02010100";

fn golden() -> Vec<u8> {
    let digits: Vec<u8> = GOLDEN.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.chunks(2).map(byte).collect()
}

fn sequence() -> Sequence {
    Sequence { producer_id: ProducerId(4711), producer_epoch: 3, base_sequence: 42 }
}

/// `count` small records of a plain producer.
fn batch_of(count: usize) -> Vec<u8> {
    let mut builder = BatchBuilder::new(ANY_SIZE, Compression::None).unwrap();
    for at in 0..count {
        builder.append(UnixMillis(7), None, Some(&[at as u8; 3]), &[]).unwrap();
    }
    builder.finish().to_vec()
}

/// The golden batch with a change and a recomputed checksum.
fn changed(change: impl FnOnce(&mut Header)) -> Vec<u8> {
    let mut batch = golden();
    change(header_mut(&mut batch));
    write_crc(&mut batch);
    batch
}

fn refused(batch: &[u8]) -> Error {
    validate_produced(batch, ANY_SIZE).expect_err("the batch must be refused")
}

#[test]
fn a_built_batch_has_kafkas_bytes() {
    let mut builder = BatchBuilder::new(ANY_SIZE, Compression::None).unwrap();
    builder.append(UnixMillis(1_700_000_000_000), Some(b"k"), Some(b"hello"), &[(b"h", None)]).unwrap();
    let size = builder.append(UnixMillis(1_700_000_000_005), None, None, &[]).unwrap();
    builder.set_sequence(sequence());
    let batch = builder.finish();
    assert_eq!(batch, golden());
    assert_eq!(batch.len(), size);
}

#[test]
fn a_view_reads_every_field() {
    let bytes = [golden(), vec![9; 3]].concat();
    let view = BatchView::parse(&bytes).unwrap();
    assert_eq!(
        (view.base_offset(), view.last_offset(), view.next_offset()),
        (Offset(0), Offset(1), Offset(2))
    );
    assert_eq!((view.total_bytes(), view.bytes(), view.payload().len()), (84, &bytes[..84], 84 - 61));
    assert_eq!((view.leader_epoch(), view.crc(), view.attributes()), (-1, 0x9fd9_9c58, 0));
    assert_eq!((view.last_offset_delta(), view.record_count()), (1, 2));
    assert_eq!(view.base_timestamp(), UnixMillis(1_700_000_000_000));
    assert_eq!(view.max_timestamp(), UnixMillis(1_700_000_000_005));
    assert_eq!((view.producer_id(), view.producer_epoch()), (Some(ProducerId(4711)), 3));
    assert_eq!((view.base_sequence(), view.last_sequence()), (42, 43));
    assert_eq!(view.compression(), Compression::None);
    assert!(!view.is_transactional() && !view.is_control() && !view.is_append_time());
}

#[test]
fn sequences_wrap_to_zero_as_kafkas_do() {
    let batch = changed(|header| header.base_sequence = I32::new(i32::MAX));
    let view = validate_produced(&batch, ANY_SIZE).unwrap();
    assert_eq!((view.base_sequence(), view.last_sequence()), (i32::MAX, 0));
    let plain = batch_of(2);
    assert_eq!(BatchView::parse(&plain).unwrap().last_sequence(), -1);
}

#[test]
fn assigning_an_offset_changes_no_checksummed_byte() {
    let mut batch = golden();
    assign(&mut batch, Offset(1 << 40), 9);
    let view = BatchView::parse(&batch).unwrap();
    assert_eq!((view.base_offset(), view.leader_epoch()), (Offset(1 << 40), 9));
    view.check_crc().unwrap();
    assert_eq!(batch[8..12], golden()[8..12]);
    assert_eq!(batch[16..], golden()[16..]);
}

#[test]
fn the_append_time_applies_to_every_record_and_the_checksum_is_updated() {
    let mut batch = golden();
    stamp_append_time(&mut batch, UnixMillis(99));
    let view = BatchView::parse(&batch).unwrap();
    view.check_crc().unwrap();
    assert!(view.is_append_time());
    let times: Vec<_> =
        Records::new(&view, view.payload()).map(|record| record.unwrap().timestamp.0).collect();
    assert_eq!(times, [99, 99]);
}

#[test]
fn a_delete_horizon_is_not_the_timestamp_of_a_record() {
    let batch = changed(|header| {
        header.attributes = U16::new(ATTRIBUTE_DELETE_HORIZON);
        header.max_timestamp = I64::new(99);
    });
    assert_eq!(BatchView::parse(&batch).unwrap().max_timestamp(), UnixMillis(99));
}

#[test]
fn a_missing_max_timestamp_defaults_to_the_base_timestamp() {
    let batch = changed(|header| header.max_timestamp = I64::new(-1));
    assert_eq!(BatchView::parse(&batch).unwrap().max_timestamp(), UnixMillis(1_700_000_000_000));
    let mut stamped = batch.clone();
    stamp_append_time(&mut stamped, UnixMillis(99));
    assert_eq!(
        BatchView::parse(&stamped).unwrap().max_timestamp(),
        UnixMillis(99),
        "the leader's timestamp wins"
    );
    let timeless = changed(|header| {
        header.max_timestamp = I64::new(-1);
        header.base_timestamp = I64::new(-1);
    });
    assert_eq!(BatchView::parse(&timeless).unwrap().max_timestamp(), UnixMillis(-1));
}

#[test]
fn validation_takes_the_timestamps_from_the_records_not_the_header() {
    let (first, last) = (UnixMillis(1_700_000_000_000), UnixMillis(1_700_000_000_005));
    for told in [-1, 0, last.0, i64::MAX] {
        let mut batch = changed(|header| header.max_timestamp = I64::new(told));
        let (_, times) = check_produced(&batch, ANY_SIZE).unwrap();
        assert_eq!(times, Times { oldest: first, newest: last }, "{told}");
        correct_max_timestamp(&mut batch, times.newest);
        assert_eq!(batch, golden(), "{told}");
    }
    let mut builder = BatchBuilder::new(ANY_SIZE, Compression::None).unwrap();
    for time in [50, -1, 90, 20] {
        builder.append(UnixMillis(time), None, None, &[]).unwrap();
    }
    let batch = builder.finish();
    let (_, times) = check_produced(&batch, ANY_SIZE).unwrap();
    assert_eq!(
        times,
        Times { oldest: UnixMillis(20), newest: UnixMillis(90) },
        "a missing timestamp is not the oldest"
    );
}

#[test]
fn a_valid_batch_is_accepted() {
    validate_produced(&golden(), 84).unwrap();
    validate_produced(&batch_of(1), ANY_SIZE).unwrap();
    // The leader overwrites the leader epoch, so a client may send any value.
    validate_produced(&changed(|header| header.leader_epoch = I32::new(77)), ANY_SIZE).unwrap();
    validate_produced(&changed(|header| header.attributes = U16::new(ATTRIBUTE_TRANSACTIONAL)), ANY_SIZE)
        .unwrap();
}

#[test]
fn a_batch_over_the_limit_is_refused_with_both_sizes() {
    let error = validate_produced(&golden(), 83).unwrap_err();
    assert_eq!(error.code, Code::BatchTooLarge);
    assert!(error.message.contains("84") && error.message.contains("83"), "{error}");
}

#[test]
fn exactly_one_batch_is_accepted() {
    assert_eq!(refused(&[golden(), golden()].concat()).code, Code::InvalidBatch);
    assert_eq!(refused(&[golden(), vec![0]].concat()).code, Code::InvalidBatch);
    assert_eq!(refused(&golden()[..83]).code, Code::InvalidBatch);
    assert_eq!(refused(&[]).code, Code::InvalidBatch);
}

#[test]
fn fields_that_only_a_leader_may_set_are_rejected() {
    assert!(refused(&changed(|h| h.attributes = U16::new(ATTRIBUTE_CONTROL))).message.contains("control"));
    assert!(
        refused(&changed(|h| h.attributes = U16::new(ATTRIBUTE_DELETE_HORIZON))).message.contains("horizon")
    );
    assert_eq!(
        refused(&changed(|h| h.attributes = U16::new(ATTRIBUTE_APPEND_TIME))).code,
        Code::InvalidTimestamp
    );
    assert!(refused(&changed(|h| h.base_offset = I64::new(1))).message.contains("offset 0"));
}

#[test]
fn wrong_counts_are_rejected() {
    for (delta, count) in
        [(0, 2), (1, 1), (1, 0), (2, 2), (i32::MAX, 2), (i32::MAX, i32::MIN), (-1, 0), (2, 3), (0, 1)]
    {
        let batch = changed(|header| {
            header.last_offset_delta = I32::new(delta);
            header.record_count = I32::new(count);
        });
        assert_eq!(refused(&batch).code, Code::InvalidBatch, "{delta} {count}");
    }
}

#[test]
fn wrong_lengths_magic_and_codecs_are_rejected() {
    for length in [i32::MIN, -1, 0, 48, 71, 73, i32::MAX] {
        assert_eq!(refused(&changed(|h| h.length = I32::new(length))).code, Code::InvalidBatch, "{length}");
    }
    for magic in [0, 1, 3] {
        assert!(refused(&changed(|h| h.magic = magic)).message.contains("format 2"));
    }
    for codec in 5..8 {
        assert!(refused(&changed(|h| h.attributes = U16::new(codec))).message.contains("codec"));
    }
}

#[test]
fn a_producer_id_needs_its_epoch_and_sequence() {
    assert_eq!(refused(&changed(|h| h.base_sequence = I32::new(-1))).code, Code::InvalidBatch);
    assert_eq!(refused(&changed(|h| h.producer_epoch = I16::new(-1))).code, Code::InvalidBatch);
    let transactional = changed(|header| {
        header.attributes = U16::new(ATTRIBUTE_TRANSACTIONAL);
        header.producer_id = I64::new(-1);
    });
    assert_eq!(refused(&transactional).code, Code::InvalidBatch);
}

#[test]
fn a_corrupt_batch_fails_its_checksum() {
    let mut batch = golden();
    batch[70] ^= 1;
    assert_eq!(refused(&batch).code, Code::BatchChecksum);
}

#[test]
fn records_that_contradict_the_header_are_rejected_despite_a_valid_checksum() {
    // In the golden batch the second record's offset delta is the byte 80, the first record's length byte 61.
    for (at, value) in [(80, 4), (80, 0), (80, 1), (61, 0x1c), (61, 0x20), (61, 1), (83, 2), (65, 4), (65, 3)]
    {
        let mut batch = golden();
        assert_ne!(batch[at], value);
        batch[at] = value;
        write_crc(&mut batch);
        assert_eq!(refused(&batch).code, Code::InvalidBatch, "byte {at} = {value}");
    }
    let mut trailing = [golden(), vec![0; 7]].concat();
    header_mut(&mut trailing).length = I32::new(72 + 7);
    write_crc(&mut trailing);
    assert!(refused(&trailing).message.contains("trailing bytes"));
}

#[test]
fn this_validation_does_not_decompress() {
    // The records are not gzip data, which only decompression reveals.
    validate_produced(&changed(|header| header.attributes = U16::new(Compression::Gzip as u16)), ANY_SIZE)
        .unwrap();
}

#[test]
fn iteration_stops_at_a_partial_batch_and_reports_its_position() {
    let (first, second) = (batch_of(1), batch_of(3));
    let bytes = [first.clone(), second.clone(), golden()].concat();
    let whole = first.len() + second.len();
    for cut in [1, 11, 60, 61, 83] {
        let mut run = Batches::new(&bytes[..whole + cut]);
        assert_eq!(run.by_ref().map(|batch| batch.record_count()).collect::<Vec<_>>(), [1, 3]);
        assert_eq!((run.position(), run.stop()), (whole, Some(&Stop::Partial)), "cut at {cut}");
    }
    let mut run = Batches::new(&bytes);
    assert_eq!((run.by_ref().count(), run.position(), run.stop()), (3, bytes.len(), Some(&Stop::End)));
}

#[test]
fn iteration_stops_at_malformed_bytes() {
    let bytes = [golden(), vec![0; 100]].concat();
    let mut run = Batches::new(&bytes);
    assert_eq!(run.by_ref().count(), 1);
    assert_eq!(run.position(), 84);
    assert_matches!(run.stop(), Some(Stop::Malformed(error)) if error.code == Code::InvalidBatch);
}

#[test]
fn a_record_that_does_not_fit_leaves_the_batch_as_it_was() {
    let mut builder = BatchBuilder::new(100, Compression::None).unwrap();
    let size = builder.append(UnixMillis(0), None, Some(&[0; 20]), &[]).unwrap();
    assert_eq!(
        builder.append(UnixMillis(0), None, Some(&[0; 20]), &[]).unwrap_err().code,
        Code::BatchTooLarge
    );
    assert_eq!((builder.bytes(), builder.count()), (size, 1));
    validate_produced(&builder.finish(), 100).unwrap();
    assert!(builder.is_empty());
    assert_eq!(
        builder.append(UnixMillis(0), None, Some(&[0; 90]), &[]).unwrap_err().code,
        Code::BatchTooLarge
    );
    assert!(builder.is_empty(), "a record that no batch can hold is not added to an empty one");
}

#[test]
fn timestamps_too_far_apart_for_a_batch_are_refused() {
    let mut builder = BatchBuilder::new(ANY_SIZE, Compression::None).unwrap();
    builder.append(UnixMillis(i64::MIN), None, None, &[]).unwrap();
    assert!(builder.append(UnixMillis(i64::MAX), None, None, &[]).is_err());
    assert_eq!(builder.count(), 1);
}

#[test]
fn a_builder_reuses_its_memory() {
    let mut builder = BatchBuilder::new(ANY_SIZE, Compression::None).unwrap();
    let mut place = None;
    for round in 0..20 {
        builder.append(UnixMillis(round), None, Some(&[1; 1000]), &[]).unwrap();
        let batch = builder.finish();
        let now = batch.as_ptr();
        drop(batch);
        // The buffer grows in the first rounds, and is then reused.
        if round > 5 {
            assert_eq!(*place.get_or_insert(now), now, "round {round}");
        }
    }
}

/// A record: time, key, value, headers.
type Input = (i64, Option<Vec<u8>>, Option<Vec<u8>>, Vec<(Vec<u8>, Option<Vec<u8>>)>);

pub(crate) fn inputs() -> impl Strategy<Value = Vec<Input>> {
    let bytes = || proptest::collection::vec(any::<u8>(), 0..80);
    let nullable = move || proptest::option::of(bytes());
    let headers = proptest::collection::vec((bytes(), nullable()), 0..4);
    proptest::collection::vec((-1_000_000..1_000_000i64, nullable(), nullable(), headers), 1..20)
}

pub(crate) fn build(inputs: &[Input], compression: Compression) -> Bytes {
    let mut builder = BatchBuilder::new(ANY_SIZE, compression).unwrap();
    for (time, key, value, headers) in inputs {
        let headers: Vec<_> = headers.iter().map(|(key, value)| (key.as_slice(), value.as_deref())).collect();
        builder.append(UnixMillis(*time), key.as_deref(), value.as_deref(), &headers).unwrap();
    }
    builder.finish()
}

proptest! {
    #[test]
    fn a_mutation_is_rejected_unless_it_is_in_the_leader_epoch(
        inputs in inputs(), at: prop::sample::Index, flip in 1..=255u8,
    ) {
        let mut batch = build(&inputs, Compression::None).to_vec();
        let at = at.index(batch.len());
        batch[at] ^= flip;
        let taken = validate_produced(&batch, ANY_SIZE).is_ok();
        prop_assert_eq!(taken, (12..16).contains(&at), "byte {}", at);
    }

    #[test]
    fn a_mutation_with_a_valid_checksum_never_panics_or_yields_wrong_offsets(
        inputs in inputs(), at: prop::sample::Index, flip in 1..=255u8,
    ) {
        let mut batch = build(&inputs, Compression::None).to_vec();
        let at = at.index(batch.len());
        batch[at] ^= flip;
        write_crc(&mut batch);
        if let Ok(view) = validate_produced(&batch, ANY_SIZE)
            && view.compression() == Compression::None
        {
            let offsets: Vec<_> =
                Records::new(&view, view.payload()).map(|record| record.unwrap().offset.0).collect();
            prop_assert_eq!(offsets, (0..u64::from(view.record_count())).collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_truncated_batch_is_never_accepted(inputs in inputs(), at: prop::sample::Index) {
        let batch = build(&inputs, Compression::None);
        prop_assert!(validate_produced(&batch[..at.index(batch.len())], ANY_SIZE).is_err());
    }

    #[test]
    fn random_bytes_never_panic(mut data in proptest::collection::vec(any::<u8>(), 0..300), sound: bool) {
        if sound && data.len() > 61 {
            // Make the framing valid, so that the later checks run too.
            let length = data.len() as i32 - 12;
            let header = header_mut(&mut data);
            (header.magic, header.length) = (2, I32::new(length));
            header.attributes = U16::new(header.attributes.get() % 5);
        }
        crate::fuzz_targets::batch(&data);
        crate::fuzz_targets::records(&data);
    }
}
