//! The header that schedules a queue's job, and its validation in a produced batch.

use crate::batch::{self, BatchView, Compression};
use crate::node::limits::DUE_DAYS_MAX;
use crate::records::Records;
use crate::{Code, Error, Offset, Result, UnixMillis};

/// The header's key. If a record repeats it, the last value applies.
pub const DUE_HEADER: &str = "flumen-due-ms";

/// Fewer digits are seconds or a delay, and such a job would run early.
const DIGITS: std::ops::RangeInclusive<usize> = 12..=15;

/// Parses the header's value: milliseconds since 1970 as decimal text.
pub fn parse(value: &[u8]) -> Option<UnixMillis> {
    (DIGITS.contains(&value.len()) && value.iter().all(u8::is_ascii_digit))
        .then(|| UnixMillis(value.iter().fold(0, |time, digit| time * 10 + i64::from(digit - b'0'))))
}

/// Whether a queue refuses this due time because it is too far ahead.
pub fn exceeds_limit(due: UnixMillis, now: UnixMillis) -> bool {
    due.0 - now.0 > DUE_DAYS_MAX * 86_400_000
}

/// Passes the number of a compressed batch's scheduled jobs to the leader, which does not decompress it. The
/// number takes the place of the leader epoch, which is outside the checksum and which the leader overwrites.
pub fn stamp_scheduled(batch: &mut [u8], jobs: u32) {
    batch::assign(batch, Offset(0), jobs);
}

/// The number of jobs in a valid batch that are due after `now`. Fails with `InvalidBatch` for an invalid due
/// time.
pub fn count_scheduled(batch: &BatchView<'_>, now: UnixMillis) -> Result<u32> {
    if batch.compression() != Compression::None {
        return Ok(u32::try_from(batch.leader_epoch()).unwrap_or(0).min(batch.record_count()));
    }
    count_in(Records::new(batch, batch.payload()), now)
}

pub(crate) fn count_in(records: Records<'_>, now: UnixMillis) -> Result<u32> {
    let mut check = DueTimeCheck::new(now);
    for (index, record) in (0..).zip(records) {
        for header in record?.headers.filter(|header| header.key == DUE_HEADER.as_bytes()) {
            check.add(index, header.value.unwrap_or_default())?;
        }
    }
    Ok(check.scheduled)
}

/// The part of a header that arrives in pieces.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Other,
    Key,
    Value { record: u32 },
}

/// The validation of one batch's due times.
pub(crate) struct DueTimeCheck {
    now: UnixMillis,
    pub(crate) scheduled: u32,
    last_scheduled: Option<u32>,
    part: Part,
    /// The start of that part: enough to tell that it is too long.
    text: Vec<u8>,
}

impl DueTimeCheck {
    pub(crate) fn new(now: UnixMillis) -> DueTimeCheck {
        DueTimeCheck { now, scheduled: 0, last_scheduled: None, part: Part::Other, text: Vec::new() }
    }

    pub(crate) fn start_key(&mut self) {
        self.part = Part::Key;
        self.text.clear();
    }

    pub(crate) fn start_value(&mut self, record: u32) {
        self.part = if self.text == DUE_HEADER.as_bytes() { Part::Value { record } } else { Part::Other };
        self.text.clear();
    }

    /// Takes the next bytes of any key or value.
    pub(crate) fn feed(&mut self, piece: &[u8], is_last: bool) -> Result<()> {
        if self.part != Part::Other {
            self.text.extend(piece.iter().take(DIGITS.end() + 1 - self.text.len()));
        }
        if let (Part::Value { record }, true) = (self.part, is_last) {
            let text = std::mem::take(&mut self.text);
            self.add(record, &text)?;
            self.part = Part::Other;
            self.text = text;
        }
        Ok(())
    }

    fn add(&mut self, record: u32, value: &[u8]) -> Result<()> {
        let problem = match parse(value) {
            None => {
                format!("is malformed; write milliseconds since 1970 as decimal text, such as {}", self.now.0)
            }
            Some(due) if exceeds_limit(due, self.now) => {
                format!("is more than {DUE_DAYS_MAX} days ahead, which is the limit; produce the job later")
            }
            Some(due) => {
                self.scheduled +=
                    u32::from(due > self.now && self.last_scheduled.replace(record) != Some(record));
                return Ok(());
            }
        };
        let message = format!(
            "the batch was not stored, because the header {DUE_HEADER} of its record {record} {problem}"
        );
        Err(Error::new(Code::InvalidBatch, message))
    }
}
