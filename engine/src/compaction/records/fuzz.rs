//! The fuzz target of record parsing and compaction.

use super::{BatchFilter, Filtered, Job, KeyMap, Mapped};
use flumen_model::batch::BatchView;
use flumen_model::node::codec::{SlicedCrc, set_crc};
use flumen_model::{Code, Offset, records};

const BYTES_MAX: usize = 1 << 20;

/// Reads arbitrary bytes as a consumer and as the cleaner, and panics if they disagree.
pub fn fuzz_records(data: &[u8]) {
    flumen_model::fuzz_targets::records(data);
    BatchView::parse(data).iter().for_each(cleaner_keeps_the_newest_records);
}

/// Checks that the cleaner accepts only batches that a consumer can read, and leaves each key's newest
/// record.
fn cleaner_keeps_the_newest_records(batch: &BatchView<'_>) {
    let payload = records::decompress(batch, BYTES_MAX);
    if batch.is_control() || payload.as_ref().is_err_and(|error| error.code == Code::BatchTooLarge) {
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
    let all =
        || records::Records::new(&batch, &payload).map(|record| record.expect("a mapped batch can be read"));
    let newest: std::collections::BTreeMap<_, _> = all().map(|record| (record.key, record.offset)).collect();
    let expected = all().filter(|record| record.key.is_none() || newest[&record.key] == record.offset);
    let filtered = BatchFilter::new().filter(batch, &map, Offset(0)).finish();
    let cleaned = match &filtered {
        Ok(Filtered::Unchanged) => batch,
        Ok(Filtered::Rewritten(bytes)) => BatchView::parse(bytes).expect("a rewritten batch is well formed"),
        other => panic!("the last record must stay, but the result is {other:?}"),
    };
    let mut scratch = Vec::new();
    let remaining = records::open(&cleaned, &mut scratch, BYTES_MAX).expect("the result can be decompressed");
    let content =
        |record: records::Record<'_>| (record.offset, record.timestamp, record.value.map(Vec::from));
    assert!(remaining.map(|record| record.map(content)).eq(expected.map(|record| Ok(content(record)))));
}
