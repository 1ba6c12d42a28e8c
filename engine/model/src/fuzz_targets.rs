//! Fuzz targets, one for each kind of untrusted input. Each accepts arbitrary bytes, and panics only if an
//! invariant of this crate is violated.

use crate::batch::{BatchView, Batches, validate_produced};
use crate::limits::BATCH_BYTES_HARD_MAX;
use crate::node::topic::TopicSettings;
use crate::records::{self, Records, TimeWalk, Timed};

/// Fuzzes the batch iterator and the validation of a produced batch.
pub fn batch(data: &[u8]) {
    let mut run = Batches::new(data);
    let bytes: usize = run.by_ref().map(|batch| batch.total_bytes()).sum();
    assert_eq!(bytes, run.position(), "the iterator consumes complete batches only");
    if let Ok(valid) = validate_produced(data, BATCH_BYTES_HARD_MAX) {
        assert_eq!(valid.bytes(), data, "a valid batch spans the whole input");
        assert_eq!(
            valid.next_offset().0,
            u64::from(valid.record_count()),
            "it has as many records as offsets"
        );
    }
}

/// Fuzzes record parsing without the checksum check, since consumers must survive any payload.
pub fn records(data: &[u8]) {
    const BYTES_MAX: usize = 1 << 20;
    let Ok(batch) = BatchView::parse(data) else { return };
    if let Ok(payload) = records::decompress(&batch, BYTES_MAX) {
        assert!(payload.len() <= BYTES_MAX.max(data.len()), "decompression is bounded");
        for record in Records::new(&batch, &payload).map_while(Result::ok) {
            assert!(record.offset <= batch.last_offset(), "no record lies outside its batch");
            record.headers.for_each(drop);
        }
    }
    #[cfg(feature = "compression")]
    {
        validation_agrees_with_decompression(&batch, BYTES_MAX);
        cleaner_keeps_the_newest_records(&batch, BYTES_MAX);
    }
    if let Ok(mut walk) = TimeWalk::new(batch, BYTES_MAX) {
        while let Ok(Timed::Record(..) | Timed::Piece) = walk.step() {}
    }
}

/// Checks that a consumer can read every compressed batch that passes validation.
#[cfg(feature = "compression")]
fn validation_agrees_with_decompression(batch: &BatchView<'_>, bytes_max: usize) {
    use crate::batch::{CompressedValidator, Compression};
    const STEPS_MAX: usize = 64;
    if batch.compression() == Compression::None || batch.record_count() != batch.last_offset_delta() + 1 {
        return;
    }
    let Ok(mut validator) = CompressedValidator::new(batch) else { return };
    if (0..STEPS_MAX).map(|_| validator.step()).find(|step| *step != Ok(false)) != Some(Ok(true)) {
        return;
    }
    match records::decompress(batch, bytes_max) {
        Ok(payload) => assert!(Records::new(batch, &payload).all(|record| record.is_ok())),
        Err(error) => assert_eq!(error.code, crate::Code::BatchTooLarge, "{error}"),
    }
}

/// Checks that the cleaner accepts only batches that a consumer can read, and leaves each key's newest record.
#[cfg(feature = "compression")]
fn cleaner_keeps_the_newest_records(batch: &BatchView<'_>, bytes_max: usize) {
    use crate::Offset;
    use crate::batch::{SlicedCrc, set_crc};
    use crate::node::cleaner::{BatchFilter, Filtered, Job, KeyMap, Mapped};
    let payload = records::decompress(batch, bytes_max);
    if batch.is_control() || payload.as_ref().is_err_and(|error| error.code == crate::Code::BatchTooLarge) {
        return;
    }
    let mut bytes = batch.bytes().to_vec();
    let mut crc = SlicedCrc::default();
    while crc.step(&bytes).is_some() {}
    set_crc(&mut bytes, crc.value());
    let batch = BatchView::parse(&bytes).expect("only the checksum has changed");
    let mut map = KeyMap::new([0; 16], Offset(0)..Offset(u64::MAX), 1 << 16);
    if map.add(batch).finish() != Ok(Mapped::Added) {
        return;
    }
    let payload = payload.expect("a mapped batch can be decompressed");
    let all = || Records::new(&batch, &payload).map(|record| record.expect("a mapped batch can be read"));
    let newest: std::collections::BTreeMap<_, _> = all().map(|record| (record.key, record.offset)).collect();
    let expected = all().filter(|record| record.key.is_none() || newest[&record.key] == record.offset);
    let filtered = BatchFilter::new().filter(batch, &map, Offset(0)).finish();
    let cleaned = match &filtered {
        Ok(Filtered::Unchanged) => batch,
        Ok(Filtered::Rewritten(bytes)) => BatchView::parse(bytes).expect("a rewritten batch is well formed"),
        other => panic!("the last record must stay, but the result is {other:?}"),
    };
    let mut scratch = Vec::new();
    let remaining = records::open(&cleaned, &mut scratch, bytes_max).expect("the result can be decompressed");
    let content =
        |record: records::Record<'_>| (record.offset, record.timestamp, record.value.map(Vec::from));
    assert!(remaining.map(|record| record.map(content)).eq(expected.map(|record| Ok(content(record)))));
}

/// Fuzzes the decoding of stored topic settings.
pub fn settings(data: &[u8]) {
    if let Ok((settings, bytes)) = TopicSettings::decode(data) {
        let mut again = bytes::BytesMut::new();
        settings.encode(&mut again);
        assert_eq!(again, &data[..bytes], "the encoding is canonical");
    }
}
