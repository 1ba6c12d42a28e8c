//! Partition reads: from memory if possible, otherwise from segments within the core's read budget. A read
//! never changes stored data. If it finds corruption, another replica takes over; a sole replica becomes
//! read-only and ends there.

use super::Shard;
use crate::partition::{Partition, ReadFrom, TailRead};
use crate::partition_name::log_partition;
use crate::stored_offsets::first_record;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_model::batch::{Batches, Compression};
use flumen_model::node::transactions::Isolation;
use flumen_model::records::Records;
use flumen_model::{Code, Error, Offset, Result, UnixMillis};
use std::ops::ControlFlow;
use std::rc::Rc;

/// The special timestamp for the end of the log (Kafka's ListOffsets).
const TIME_LATEST: i64 = -1;
/// The special timestamp for the start of the log.
const TIME_EARLIEST: i64 = -2;
/// The special timestamp for the record with the highest timestamp.
const TIME_MAX: i64 = -3;
/// The special timestamp for the first local record.
const TIME_EARLIEST_LOCAL: i64 = -4;
/// The special timestamp for the last uploaded record.
const TIME_LATEST_TIERED: i64 = -5;

/// The result of a lookup by timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetAndTimestamp {
    /// The first offset at or after the time, if there is one.
    pub offset: Option<Offset>,
    /// The record's timestamp, or −1.
    pub timestamp: UnixMillis,
}

impl<B: IoBackend> Shard<B> {
    /// Reads whole batches from the one that contains `from`: at most `bytes_max` but at least one batch, and
    /// none at the end of the log.
    ///
    /// # Errors
    /// As [`Partition::check_readable`]. [`Code::Corrupt`], with file and position, if stored bytes are
    /// corrupt; the partition is marked before this returns. [`Code::ReadFailed`] for a transient device
    /// error.
    pub async fn read(
        self: &Rc<Self>,
        partition: &Rc<Partition<B>>,
        from: Offset,
        bytes_max: usize,
        replica: ReadFrom,
    ) -> Result<Vec<Bytes>> {
        let mut out = Vec::new();
        match partition.read_tail(from, bytes_max, &mut out, replica)? {
            TailRead::Hit | TailRead::AtEnd => {}
            TailRead::OnDisk => {
                let mut collect = async |runs: &mut Vec<Bytes>| {
                    out.append(runs);
                    true
                };
                // Boxed because the future is large and most reads are served from memory.
                Box::pin(self.read_stored(partition, from, bytes_max, &mut collect, replica)).await?;
            }
        }
        Ok(out)
    }

    /// Reads from segments, and passes runs of whole batches to `sink` as they arrive; see
    /// [`Reader::read_each`](flumen_log::segment::Reader::read_each).
    ///
    /// # Errors
    /// As [`Shard::read`].
    pub async fn read_stored(
        self: &Rc<Self>,
        partition: &Rc<Partition<B>>,
        from: Offset,
        bytes_max: usize,
        sink: &mut impl AsyncFnMut(&mut Vec<Bytes>) -> bool,
        replica: ReadFrom,
    ) -> Result<()> {
        let segments = partition.log.segments().expect("records are stored in segments");
        let mut first = partition.effective_start(from);
        let read = loop {
            if partition.remote().serves(from) {
                let read = Box::pin(self.jobs.tiering.reader.read(partition, from, bytes_max)).await;
                partition.check_readable(from, replica)?;
                sink(&mut vec![read?]).await;
                return Ok(());
            }
            self.log.note_cache_miss();
            let end = partition.high_watermark();
            let read = segments
                .reader()
                .read_each(&self.backend, self.log.budget(), first, end, bytes_max, sink)
                .await;
            let is_gone = matches!(&read, Err(error) if error.code == Code::OffsetOutOfRange);
            // Retry at the new log start if a queue's records were consumed during the read.
            if !is_gone || (partition.effective_start(from) <= first && !partition.remote().serves(from)) {
                break read;
            }
            first = partition.effective_start(from);
        };
        // Retention may have deleted the records during the read: report that instead of the I/O error.
        partition.check_readable(from, replica)?;
        self.check_read(partition, read).await
    }

    /// After a read that reported corruption, checks the whole segment. If confirmed, another replica takes
    /// over, or a sole replica becomes read-only from the first unreadable offset, which a checkpoint
    /// records. Otherwise only the read failed.
    pub(super) async fn check_read<T>(
        self: &Rc<Self>,
        partition: &Rc<Partition<B>>,
        read: Result<T>,
    ) -> Result<T> {
        match read {
            Err(error) if error.code == Code::Corrupt => {
                self.locate_corruption(partition).await;
                if partition.log.corrupt_range().is_some() {
                    return Err(error);
                }

                // The corruption is confirmed, and this replica waits for its repair.
                if !partition.log.is_complete() {
                    let message = "records are corrupt on this node, and another replica has them; refresh \
                         metadata and retry";
                    return Err(partition.error(Code::NotLeader, message));
                }

                let message = format!("a read failed, but the stored data is intact; retry ({error})");
                Err(Error::new(Code::ReadFailed, message))
            }
            read => read,
        }
    }

    pub(super) async fn locate_corruption(self: &Rc<Self>, partition: &Rc<Partition<B>>) {
        let shard = self.clone();
        let partition = partition.clone();
        // Use a separate task, so that a cancelled read does not leave this half done.
        let marked = self.backend.spawn(async move {
            let Some(segments) = partition.log.segments() else { return };
            let found = segments
                .repairer()
                .find_corruption(&shard.backend, shard.log.budget(), partition.log.log_start())
                .await;
            let Some(found) = found.filter(|_| !partition.closed.get()) else { return };
            if !shard.has_only_copy(&partition) {
                return shard.fail_over_corrupt_replica(&partition, &found);
            }
            let corruption = &found.corruption;
            log_partition!(error, partition.name(), from = found.from.0, file = %corruption.file.display(),
                position = corruption.position, cause = corruption.what,
                "acknowledged records are corrupt; the partition is read-only and ends before them");
            if partition.mark_corrupt(found.from) {
                drop(shard.backend.spawn(shard.clone().checkpoint_corruption(partition)));
            }
        });
        marked.await;
    }

    async fn checkpoint_corruption(self: Rc<Self>, partition: Rc<Partition<B>>) {
        if let Err(error) = self.log.checkpoint(&partition.log, &*self).await {
            // The segment flusher uses the same disk and stops the process if necessary. The next read finds
            // the corruption again.
            log_partition!(error, partition.name(), %error, "failed to checkpoint the corruption mark; it \
                will not survive a restart");
        }
    }

    /// Finds the first record with a timestamp of at least `time`, or resolves a special timestamp.
    ///
    /// # Errors
    /// [`Code::InvalidRequest`] for an unknown special timestamp, or the error of an index read.
    pub async fn offset_for_time(
        self: &Rc<Self>,
        partition: &Rc<Partition<B>>,
        time: i64,
    ) -> Result<OffsetAndTimestamp> {
        let none = UnixMillis(-1);
        let end = partition.readable_end()?;

        // Until the leader has adopted the store's objects, older records may be missing from any result.
        partition.remote().check_adopted(if time == TIME_LATEST { end } else { Offset(0) })?;

        match time {
            TIME_LATEST => Ok(OffsetAndTimestamp { offset: Some(end), timestamp: none }),
            TIME_EARLIEST => Ok(OffsetAndTimestamp { offset: Some(partition.log_start()), timestamp: none }),
            TIME_EARLIEST_LOCAL => {
                Ok(OffsetAndTimestamp { offset: Some(partition.remote().local_start()), timestamp: none })
            }
            TIME_LATEST_TIERED => {
                let end = partition.remote().end();
                Ok(OffsetAndTimestamp {
                    offset: (end > partition.log_start()).then(|| Offset(end.0 - 1)),
                    timestamp: none,
                })
            }
            _ if time < TIME_MAX => Err(Error::new(
                Code::InvalidRequest,
                format!(
                    "unknown special timestamp {time}; use -1 (latest), -2 (earliest) or -3 (highest \
                     timestamp)"
                ),
            )),
            _ => self.search_time(partition, time).await,
        }
    }

    /// As [`Shard::offset_for_time`], within what a reader with this isolation level sees.
    ///
    /// # Errors
    /// As [`Shard::offset_for_time`].
    pub async fn visible_offset_for_time(
        self: &Rc<Self>,
        partition: &Rc<Partition<B>>,
        time: i64,
        isolation: Isolation,
    ) -> Result<OffsetAndTimestamp> {
        let found = self.offset_for_time(partition, time).await?;
        let none = UnixMillis(-1);
        let end = partition.visible_end(isolation, partition.high_watermark());
        Ok(match time {
            TIME_LATEST => OffsetAndTimestamp { offset: Some(end), timestamp: none },
            _ if matches!(time, TIME_EARLIEST | TIME_EARLIEST_LOCAL) || found.offset < Some(end) => found,
            _ => OffsetAndTimestamp { offset: None, timestamp: none },
        })
    }

    async fn search_time(
        self: &Rc<Self>,
        partition: &Rc<Partition<B>>,
        time: i64,
    ) -> Result<OffsetAndTimestamp> {
        let nothing = OffsetAndTimestamp { offset: None, timestamp: UnixMillis(-1) };
        let Some(segments) = partition.log.segments() else { return Ok(nothing) };
        let remote = partition.remote();
        let remote_max =
            remote.manifest().filter(|_| remote.has_records()).map(|manifest| manifest.max_timestamp);
        let time = match time {
            TIME_MAX => match segments.max_timestamp().max(remote_max) {
                Some(highest) => highest,
                None => return Ok(nothing),
            },
            time => UnixMillis(time),
        };
        let mut from = partition.log_start();
        loop {
            let mut found = Box::pin(self.jobs.tiering.reader.find_time(partition, from, time)).await?;
            if found.is_none() {
                let start = from.max(remote.local_start());
                let local =
                    segments.reader().offset_for_time(&self.backend, self.log.budget(), start, time).await;
                if remote.has_records() && remote.local_start() > start {
                    continue;
                }
                found = self.check_read(partition, local).await?.map(|(offset, _)| offset.max(start));
            }
            // The log start may have moved meanwhile.
            let found = found.map(|offset| offset.max(partition.log_start()));
            let Some(offset) = found.filter(|offset| *offset < partition.high_watermark()) else {
                return Ok(nothing);
            };
            match self.record_of_time(partition, offset, time).await {
                // The log start offset moved past it during the read; a remaining record may match too.
                Err(error) if error.code == Code::OffsetOutOfRange && partition.log_start() > offset => {
                    from = partition.log_start();
                }
                Err(error) => return Err(error),
                Ok(ControlFlow::Break(found)) => return Ok(found),
                // `offset` is not below `from`, so the range shrinks in each iteration.
                Ok(ControlFlow::Continue(after_batch)) => from = after_batch.max(offset.plus(1)),
            }
        }
    }

    /// Finds the first record at or after `offset` in its batch with at least this timestamp. Otherwise
    /// returns the batch's end, since the matching records may be below the log start. A `LogAppendTime`
    /// batch matches as a whole.
    async fn record_of_time(
        self: &Rc<Self>,
        partition: &Rc<Partition<B>>,
        offset: Offset,
        time: UnixMillis,
    ) -> Result<ControlFlow<OffsetAndTimestamp, Offset>> {
        let run = self.read(partition, offset, 1, ReadFrom::Leader).await?;
        let Some(view) = run.first().and_then(|run| Batches::new(run).next()) else {
            return Ok(ControlFlow::Continue(offset.plus(1)));
        };

        let after_batch = Ok(ControlFlow::Continue(view.next_offset()));
        let found = |offset, timestamp| {
            Ok(ControlFlow::Break(OffsetAndTimestamp { offset: Some(offset), timestamp }))
        };

        if view.max_timestamp() < time {
            return after_batch;
        }

        // The records still have their producers' timestamps, but consumers see the batch's.
        if view.is_append_time() {
            let first = first_record(self.backend(), view, offset).await;
            return first.map_or(after_batch, |offset| found(offset, view.max_timestamp()));
        }

        if view.compression() != Compression::None {
            let first = self.find_time_in_compressed(view, offset, time).await;
            return first.map_or(after_batch, |(offset, timestamp)| found(offset, timestamp));
        }
        let mut records = Records::new(&view, view.payload()).filter_map(Result::ok);
        let first = records.find(|record| record.offset >= offset && record.timestamp >= time);
        first.map_or(after_batch, |record| found(record.offset, record.timestamp))
    }
}
