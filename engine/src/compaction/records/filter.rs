//! The filter of one batch. A batch keeps its offset range, base timestamp, producer, codec and the bytes of
//! its remaining records, or is removed as a whole. So batch borders are the same on all replicas, and no
//! batch is ever empty.

use super::filter_rule::{KeyRule, Rule, Search};
use super::{Job, JobStep, KeyMap};
use crate::record_reader::Step;
use bytes::{Bytes, BytesMut};
use flumen_model::batch::{BATCH_HEADER_BYTES, BatchView};
use flumen_model::error::{Code, Error, Result};
use flumen_model::ids::{Offset, UnixMillis};
use flumen_model::node::codec::{Encoder, SlicedCrc, describe_remaining, set_crc};
use flumen_model::node::limits::ORDINARY_BATCH_BYTES_MAX;

/// The result of [`BatchFilter::filter`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Filtered {
    /// All records stay.
    Unchanged,
    /// No record stays.
    Removed,
    /// The batch with the records that stay.
    Rewritten(Bytes),
}

/// The buffers and codec state that a pass reuses for all batches.
#[derive(Default)]
pub(crate) struct BatchFilter {
    encoder: Encoder,
    output: BytesMut,
}

impl BatchFilter {
    /// Creates a filter. It allocates nothing before the first rewrite.
    pub(crate) fn new() -> BatchFilter {
        BatchFilter::default()
    }

    /// Removes the records that `map` supersedes, and the tombstones, markers and records without a key below
    /// `horizon`.
    ///
    /// # Errors
    /// The batch is corrupt or unreadable, or would outgrow both its old size and the largest ordinary batch
    /// when compressed again. The caller must keep it whole, and must not count it as cleaned.
    pub(crate) fn filter<'a>(
        &'a mut self,
        batch: BatchView<'a>,
        map: &'a KeyMap,
        horizon: Offset,
    ) -> impl Job<Output = Filtered> + 'a {
        self.filter_by(batch, KeyRule::new(map, horizon))
    }

    /// Removes records like [`BatchFilter::filter`], but by any rule.
    pub(crate) fn filter_by<'a>(
        &'a mut self,
        batch: BatchView<'a>,
        rule: impl Rule + 'a,
    ) -> impl Job<Output = Filtered> + 'a {
        Filtering {
            filter: self,
            search: Search::new(batch, rule),
            phase: Phase::Searching,
            unwritten_bytes: 0,
            count: 0,
            newest: i64::MIN,
        }
    }
}

enum Phase {
    Searching,
    Rewriting,
    Checksumming(SlicedCrc),
}

/// The job of [`BatchFilter::filter`]. It writes nothing before it has found a record to remove.
struct Filtering<'a, R> {
    filter: &'a mut BatchFilter,
    search: Search<'a, R>,
    phase: Phase,
    /// The rest of the latest record that stays.
    unwritten_bytes: usize,
    /// The number and the highest timestamp of the records that stay.
    count: u32,
    newest: i64,
}

impl<R: Rule> Job for Filtering<'_, R> {
    type Output = Filtered;

    #[inline]
    fn step(&mut self) -> Result<JobStep<Filtered>> {
        match &mut self.phase {
            Phase::Searching => match self.search.step()? {
                JobStep::Worked(nanos) => Ok(JobStep::Worked(nanos)),
                JobStep::Done(false) => Ok(JobStep::Done(Filtered::Unchanged)),
                JobStep::Done(true) => self.begin_rewrite(),
            },
            Phase::Rewriting => self.rewrite(),
            Phase::Checksumming(crc) => {
                let output = &mut self.filter.output;
                if let Some(nanos) = crc.step(output) {
                    return Ok(JobStep::Worked(nanos));
                }
                set_crc(output, crc.value());
                Ok(JobStep::Done(Filtered::Rewritten(output.split().freeze())))
            }
        }
    }
}

impl<R: Rule> Filtering<'_, R> {
    fn begin_rewrite(&mut self) -> Result<JobStep<Filtered>> {
        let Search { batch, reader: Some(reader), .. } = &mut self.search else {
            return Ok(JobStep::Done(Filtered::Removed));
        };
        reader.rewind()?;
        let BatchFilter { encoder, output } = self.filter;
        output.clear();
        output.reserve(batch.total_bytes());
        output.extend_from_slice(&batch.bytes()[..BATCH_HEADER_BYTES]);
        encoder.begin(batch.compression());
        self.phase = Phase::Rewriting;
        Ok(JobStep::Worked(0))
    }

    #[inline]
    fn rewrite(&mut self) -> Result<JobStep<Filtered>> {
        let Search { rule, reader, first_removed, .. } = &mut self.search;
        let reader = reader.as_mut().expect("a rewrite begins with a reader");
        if self.unwritten_bytes > 0 {
            let mut rest = reader.record_tail(self.unwritten_bytes);
            let nanos = self.filter.encoder.write(&mut rest, &mut self.filter.output)?;
            self.unwritten_bytes = rest.len();
            return self.check_size().map(|()| JobStep::Worked(nanos));
        }
        match reader.step()? {
            Step::Record(record) => {
                if record.offset < *first_removed || !rule.removes(&record) {
                    (self.count, self.newest) = (self.count + 1, self.newest.max(record.timestamp));
                    self.unwritten_bytes = record.bytes.len();
                }
                Ok(JobStep::Worked(record.nanos()))
            }
            Step::Progress { nanos } => Ok(JobStep::Worked(nanos)),
            Step::End if self.count == 0 => Ok(JobStep::Done(Filtered::Removed)),
            Step::End => {
                let nanos = self.filter.encoder.finish(&mut self.filter.output)?;
                self.check_size()?;
                describe_remaining(&mut self.filter.output, self.count, UnixMillis(self.newest));
                self.phase = Phase::Checksumming(SlicedCrc::default());
                Ok(JobStep::Worked(nanos))
            }
        }
    }

    #[inline]
    fn check_size(&self) -> Result<()> {
        // Native clients and older directory formats support no larger batch.
        let bytes_max = self.search.batch.total_bytes().max(ORDINARY_BATCH_BYTES_MAX);
        if self.filter.output.len() <= bytes_max {
            return Ok(());
        }
        let message =
            format!("the batch's remaining records would exceed {bytes_max} bytes when compressed again");
        Err(Error::new(Code::BatchTooLarge, message))
    }
}
