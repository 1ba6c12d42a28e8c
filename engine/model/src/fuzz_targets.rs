//! Fuzz targets, one for each kind of untrusted input. Each accepts arbitrary bytes, and panics only if an
//! invariant of this crate is violated.

use crate::UnixMillis;
use crate::batch::{BatchView, Batches, validate_produced};
use crate::limits::BATCH_BYTES_HARD_MAX;
use crate::node::due_time;
use crate::node::topic::TopicSettings;
use crate::records::{self, Records, TimeWalk, Timed};

/// The time of the records in the corpus.
const NOW: UnixMillis = UnixMillis(1_700_000_000_000);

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
        let _ = due_time::count_in(Records::new(&batch, &payload), NOW);
        assert!(payload.len() <= BYTES_MAX.max(data.len()), "decompression is bounded");
        for record in Records::new(&batch, &payload).map_while(Result::ok) {
            assert!(record.offset <= batch.last_offset(), "no record lies outside its batch");
            record.headers.for_each(drop);
        }
    }
    #[cfg(feature = "compression")]
    validation_agrees_with_decompression(&batch, BYTES_MAX);
    if let Ok(mut walk) = TimeWalk::new(batch, BYTES_MAX) {
        while let Ok(Timed::Record(..) | Timed::Piece) = walk.step() {}
    }
}

/// Checks that a consumer can read every compressed batch that passes validation, and finds the same
/// scheduled jobs.
#[cfg(feature = "compression")]
fn validation_agrees_with_decompression(batch: &BatchView<'_>, bytes_max: usize) {
    use crate::batch::{CompressedValidator, Compression};
    const STEPS_MAX: usize = 64;
    if batch.compression() == Compression::None || batch.record_count() != batch.last_offset_delta() + 1 {
        return;
    }
    let Ok(mut validator) = CompressedValidator::new(batch) else { return };
    validator.check_due_times(NOW);
    if (0..STEPS_MAX).map(|_| validator.step()).find(|step| *step != Ok(false)) != Some(Ok(true)) {
        return;
    }
    match records::decompress(batch, bytes_max) {
        Ok(payload) => {
            let scheduled =
                due_time::count_in(Records::new(batch, &payload), NOW).expect("the records are valid");
            assert_eq!(Some(scheduled), validator.scheduled_jobs());
        }
        Err(error) => assert_eq!(error.code, crate::Code::BatchTooLarge, "{error}"),
    }
}

/// Fuzzes the decoding of stored topic settings.
pub fn settings(data: &[u8]) {
    if let Ok((settings, bytes)) = TopicSettings::decode(data) {
        let mut again = bytes::BytesMut::new();
        settings.encode(&mut again);
        assert_eq!(again, &data[..bytes], "the encoding is canonical");
    }
}
