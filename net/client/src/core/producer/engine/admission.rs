//! The admission of records to the send queues. Those that lack metadata, a producer id or buffer space wait
//! in call order.

use super::conditional::check_not_halted;
use super::{Obstacle, ProducerEngine};
use crate::core::calls::expired;
use crate::core::link::Endpoint;
use crate::core::moment::Moment;
use crate::core::producer::values::{Append, Done, RecordRef, borrow_all};
use crate::record::NewRecord;
use flumen_model::{Error, Offset, PartitionNumber, ShardId, UnixMillis};

/// An owned [`Append`].
#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) records: Vec<NewRecord>,
    expected: Option<Offset>,
    tag: u64,
    pub(super) since: Moment,
    /// It follows a conditional append that has failed.
    pub(super) failure: Option<Error>,
}

impl ProducerEngine {
    /// Whether records of this size stay within the buffer's limit. Uncollected results count towards it.
    pub(crate) fn has_room_for(&self, bytes: usize) -> bool {
        let used = self.buffered_bytes
            + self.waiting_bytes
            + self.waiting.len() * size_of::<Waiting>()
            + self.done.len() * size_of::<Done>();
        used == 0 || used + bytes <= self.settings.buffer_bytes_max
    }

    pub(super) fn accept(&mut self, append: &Append<'_>, now: Moment) {
        self.accepted += 1;
        let RecordRef { topic, partition, .. } = append.records[0];
        let enqueued = match self.check_open().and_then(|()| check_not_halted(&self.halts, topic, partition))
        {
            Err(error) => Err(Obstacle::Never(error)),
            Ok(()) if self.waiting.is_empty() => self.enqueue(append, now),
            Ok(()) => Err(Obstacle::NotYet),
        };
        match enqueued {
            Ok(()) => self.enqueued += 1,
            Err(Obstacle::Never(error)) => self.refuse(append, None, error),
            Err(Obstacle::NeverIn(chosen, error)) => self.refuse(append, Some(chosen), error),
            Err(Obstacle::NotYet) => {
                let Append { records, bytes, expected, tag } = *append;
                let records = records.iter().map(RecordRef::keep).collect();
                self.waiting_bytes += bytes;
                self.waiting.push_back(Waiting { records, expected, tag, since: now, failure: None });
            }
        }
    }

    fn refuse(&mut self, append: &Append<'_>, chosen: Option<PartitionNumber>, error: Error) {
        if let (Some(_), Some(partition)) = (append.expected, append.records[0].partition) {
            self.halt_later_records(append.records[0].topic, partition, &error);
        }
        self.fail_transaction(&error);
        self.enqueued += 1;
        let done = Done::Record { tag: append.tag, result: Err(self.session.explain(error)) };
        self.done.push_back((done, chosen.or(append.records[0].partition)));
    }

    fn enqueue(&mut self, append: &Append<'_>, now: Moment) -> Result<(), Obstacle> {
        if self.settings.idempotence && self.identity.is_none() {
            self.session.routes().topic(append.records[0].topic);
            self.request_identity(now);
            return Err(Obstacle::NotYet);
        }
        if self.buffered_bytes > 0 && self.buffered_bytes + append.bytes > self.settings.buffer_bytes_max {
            return Err(Obstacle::NotYet);
        }
        let raft_group = self.choose(&append.records[0])?;
        let queue = self.queues.get_mut(&raft_group).expect("the chosen partition has a send queue");
        let partition = queue.partition;
        let never = |error| Obstacle::NeverIn(partition, error);
        check_not_halted(&self.halts, &queue.topic, Some(partition)).map_err(never)?;
        let batches_before = self.pool.next_id;
        let appended = queue.send_queue.append(append, now, &mut self.pool);
        self.flushes.batches_closed(batches_before..self.pool.next_id);
        self.buffered_bytes += appended.map_err(never)?;
        self.schedule.schedule(raft_group, now);
        Ok(())
    }

    pub(super) fn refuse_waiting(&mut self, error: &Error) {
        self.drain_waiting(|_, _, _| Err(Obstacle::Never(error.clone())));
    }

    pub(super) fn enqueue_waiting(&mut self, now: Moment) {
        self.drain_waiting(|engine, append, since| {
            if now < since.plus(engine.delivery_timeout()) {
                return engine.enqueue(append, now);
            }
            let why = engine.session.timeout_cause(Endpoint::bootstrap(ShardId(0)));
            let what = "the record timed out waiting for buffer space or metadata, and was not appended";
            Err(Obstacle::Never(expired(what, why)))
        });
    }

    /// Passes the waiting records to `enqueue` until one must wait longer.
    fn drain_waiting(
        &mut self,
        enqueue: impl Fn(&mut ProducerEngine, &Append<'_>, Moment) -> Result<(), Obstacle>,
    ) {
        while let Some(mut first) = self.waiting.pop_front() {
            let freed = borrow_all(&first.records, UnixMillis(0), |records| {
                let append = Append::new(records, first.expected, first.tag);
                match first.failure.take() {
                    // Its partition is not halted again: the application may have resumed it.
                    Some(error) => self.refuse(&Append { expected: None, ..append }, None, error),
                    None => match enqueue(self, &append, first.since) {
                        Ok(()) => self.enqueued += 1,
                        Err(Obstacle::Never(error)) => self.refuse(&append, None, error),
                        Err(Obstacle::NeverIn(chosen, error)) => self.refuse(&append, Some(chosen), error),
                        Err(Obstacle::NotYet) => return None,
                    },
                }
                Some(append.bytes)
            });
            let Some(bytes) = freed else { return self.waiting.push_front(first) };
            self.waiting_bytes -= bytes;
        }
    }
}
