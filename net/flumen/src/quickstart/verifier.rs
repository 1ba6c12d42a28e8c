//! Verification of a consumer's records against the file, as they arrive. The verifier stores only the last
//! line number of each partition, and still detects every missing, duplicate, changed or reordered line. No
//! I/O.

use super::source::Source;
use flumen_model::PartitionNumber;
use flumen_model::partitioner::of_key;
use std::num::NonZeroU32;

/// The partition of a numbered line, chosen by its key as every client does.
pub(crate) fn partition_of(key: &[u8], partitions: NonZeroU32) -> PartitionNumber {
    of_key(key, partitions)
}

/// The lines that one consumer has received so far.
pub(crate) struct Verifier<'a> {
    source: &'a Source,
    /// The number of the last line of each partition; lines are numbered from 1.
    last: Vec<u64>,
    partitions: NonZeroU32,
    lines: u64,
    bytes: u64,
    highest: u64,
}

impl<'a> Verifier<'a> {
    /// A verifier that has seen no records.
    pub(crate) fn new(source: &'a Source, partitions: NonZeroU32) -> Verifier<'a> {
        let last = vec![0; partitions.get() as usize];
        Verifier { source, last, partitions, lines: 0, bytes: 0, highest: 0 }
    }

    /// Verifies a record. The error says how it differs from what was produced.
    pub(crate) fn verify(
        &mut self,
        partition: PartitionNumber,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
    ) -> Result<(), String> {
        let key = key.ok_or("received a record without a key")?;
        let text = String::from_utf8_lossy(key);
        let number: u64 =
            text.parse().map_err(|_| format!("received a record with the invalid line number {text:?}"))?;
        if number == 0 {
            return Err("received a record with the invalid line number 0".to_owned());
        }
        if partition_of(key, self.partitions) != partition {
            return Err(format!(
                "received line {number} from partition {partition}, where it does not belong"
            ));
        }
        let last = &mut self.last[partition.0 as usize];
        if number <= *last {
            return Err(format!(
                "received line {number} of partition {partition} after line {last}: it came twice or \
                 out of order"
            ));
        }
        if value != Some(self.source.line(number - 1)) {
            return Err(format!("line {number} is not what was published"));
        }
        *last = number;
        self.lines += 1;
        self.bytes += value.map_or(0, <[u8]>::len) as u64;
        self.highest = self.highest.max(number);
        Ok(())
    }

    /// The number of lines received.
    pub(crate) fn lines(&self) -> u64 {
        self.lines
    }

    /// The bytes of the lines received.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether exactly the lines 1 to `total` were received, each once. Line numbers increase within a
    /// partition and each belongs to one partition, so `total` lines with no number above `total` must be all
    /// of them.
    pub(crate) fn is_complete(&self, total: u64) -> Result<bool, String> {
        match self.highest > total {
            true => Err(format!("received line {}, but only {total} were published", self.highest)),
            false => Ok(self.lines == total),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARTITIONS: NonZeroU32 = NonZeroU32::new(3).unwrap();

    fn source() -> Source {
        Source::for_test(b"a\nb\n\nc")
    }

    fn take(verifier: &mut Verifier<'_>, number: u64, value: &[u8]) -> Result<(), String> {
        let key = number.to_string();
        verifier.verify(partition_of(key.as_bytes(), PARTITIONS), Some(key.as_bytes()), Some(value))
    }

    /// A verifier that has seen the first ten lines.
    fn of_ten(source: &Source) -> Verifier<'_> {
        let mut verifier = Verifier::new(source, PARTITIONS);
        for number in 1..=10 {
            assert_eq!(verifier.is_complete(10), Ok(false));
            take(&mut verifier, number, source.line(number - 1)).unwrap();
        }
        verifier
    }

    #[test]
    fn all_lines_in_partition_order_are_complete() {
        let source = source();
        let verifier = of_ten(&source);
        assert_eq!(verifier.is_complete(10), Ok(true));
        assert_eq!(verifier.is_complete(11), Ok(false));
        assert!(verifier.is_complete(9).is_err());
        assert_eq!((verifier.lines(), verifier.bytes()), (10, 8));
    }

    #[test]
    fn a_duplicate_late_changed_or_misplaced_line_is_detected_immediately() {
        let source = source();
        let mut verifier = of_ten(&source);
        assert!(take(&mut verifier, 10, source.line(9)).unwrap_err().contains("twice"));
        assert!(take(&mut verifier, 11, b"x").unwrap_err().contains("not what was published"));
        assert!(take(&mut verifier, 0, b"a").is_err());
        let right = partition_of(b"11", PARTITIONS).0;
        let wrong = PartitionNumber((right + 1) % PARTITIONS);
        assert!(verifier.verify(wrong, Some(b"11"), Some(source.line(10))).unwrap_err().contains("belong"));
        assert!(verifier.verify(wrong, None, Some(b"a")).is_err());
        assert!(verifier.verify(wrong, Some(b"eleven"), Some(b"a")).is_err());
        assert!(take(&mut verifier, 11, source.line(10)).is_ok());
    }

    #[test]
    fn a_missing_line_is_never_complete() {
        let source = source();
        let mut verifier = Verifier::new(&source, PARTITIONS);
        for number in (1..=11).filter(|number| *number != 5) {
            take(&mut verifier, number, source.line(number - 1)).unwrap();
        }
        assert_eq!(verifier.is_complete(11), Ok(false));
        assert!(verifier.is_complete(10).is_err(), "ten lines, but not the first ten");
    }
}
