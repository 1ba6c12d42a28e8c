//! The engine that acknowledges a queue worker's records, and renews their locks until then.

use crate::core::calls::{CallId, OnLoss, Route, is_retriable, refusal};
use crate::core::link::Endpoint;
use crate::core::moment::{Moment, earlier};
use crate::core::session::{Engine, Notice, Session};
use crate::settings::Settings;
use bytes::Bytes;
use flumen_model::{Code, Error, Offset, PartitionNumber, RaftGroupId, Result, ShardId};
use flumen_wire::{MetadataRequest, SettleRequest, Settlement, Verdict, decode_reply};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The default of `queue.lock.ms`.
pub(crate) const LOCK_MS_DEFAULT: u64 = 30_000;
/// The number of renewals per lock duration.
pub(crate) const RENEWALS: u32 = 3;
/// How often `queue.lock.ms` is read: the queue can be altered or recreated.
pub(crate) const LOCK_REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// The `queue.lock.ms` among a topic's settings.
pub(crate) fn lock_ms_of(settings: &[(String, String)]) -> Option<u64> {
    let lock = settings.iter().find(|(key, _)| key == "queue.lock.ms");
    lock.map_or(Some(LOCK_MS_DEFAULT), |(_, value)| value.parse().ok())
}

/// A record that the worker has acquired.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lock {
    pub(crate) raft_group: RaftGroupId,
    pub(crate) partition: PartitionNumber,
    pub(crate) offset: Offset,
}

#[derive(Debug)]
pub(crate) struct Acknowledger {
    session: Session,
    queue: String,
    /// Reused for each record.
    request: SettleRequest,
    held: VecDeque<Lock>,
    /// First attempts, by endpoint and correlation id. One that fails becomes a call.
    sent: VecDeque<((Endpoint, u32), Lock, Verdict)>,
    calls: BTreeMap<CallId, (Lock, Verdict)>,
    /// The acknowledgements without a result, not counting renewals.
    pending: usize,
    first_error: Option<Error>,
    lock_ms: u64,
    renewed_at: Moment,
    refresh_at: Moment,
}

impl Acknowledger {
    pub(crate) fn new(settings: Settings, queue: &str, worker: u64) -> Result<Acknowledger> {
        let mut session = Session::new(settings)?;
        session.probe_when_idle();
        Ok(Acknowledger {
            session,
            queue: queue.to_owned(),
            request: SettleRequest { group: RaftGroupId(0), worker, settlements: Vec::new() },
            held: VecDeque::new(),
            sent: VecDeque::new(),
            calls: BTreeMap::new(),
            pending: 0,
            first_error: None,
            lock_ms: LOCK_MS_DEFAULT,
            renewed_at: Moment::default(),
            refresh_at: Moment::default(),
        })
    }

    /// Renews a lock until its record is acknowledged.
    pub(crate) fn hold(&mut self, lock: Lock, now: Moment) {
        if self.held.is_empty() {
            self.renewed_at = now;
        }
        self.held.push_back(lock);
    }

    /// Starts to acknowledge a held record.
    pub(crate) fn acknowledge(
        &mut self,
        partition: PartitionNumber,
        offset: Offset,
        verdict: Verdict,
        now: Moment,
    ) -> Result<()> {
        let index = self.held.iter().position(|lock| (lock.partition, lock.offset) == (partition, offset));
        let lock = index.and_then(|index| self.held.remove(index)).ok_or_else(|| {
            let message = format!(
                "the worker does not hold offset {offset} of {}/{partition}; acknowledge each record once",
                self.queue
            );
            Error::new(Code::NotAcquired, message)
        })?;
        self.pending += 1;
        self.session.resume();
        self.send(lock, verdict, now);
        Ok(())
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.pending == 0
    }

    /// The first failure since the last result, once no acknowledgement is pending.
    pub(crate) fn take_result(&mut self) -> Option<Result<()>> {
        self.is_idle().then(|| self.first_error.take().map_or(Ok(()), Err))
    }

    fn prepare(&mut self, lock: Lock, verdict: Verdict) {
        self.request.group = lock.raft_group;
        self.request.settlements.clear();
        self.request.settlements.push(Settlement { first: lock.offset, end: lock.offset.plus(1), verdict });
    }

    fn send(&mut self, lock: Lock, verdict: Verdict, now: Moment) {
        self.prepare(lock, verdict);
        let leader = self.session.routes().endpoint(lock.raft_group);
        match leader.and_then(|place| Some((place, self.session.send_once(&self.request, place, now)?))) {
            Some(id) => self.sent.push_back((id, lock, verdict)),
            None => self.call(lock, verdict, now),
        }
    }

    fn call(&mut self, lock: Lock, verdict: Verdict, now: Moment) {
        self.prepare(lock, verdict);
        let route = Route::Leader { topic: self.queue.clone(), raft_group: lock.raft_group };
        let call = self.session.call(self.request.clone(), route, OnLoss::Retry, now);
        self.calls.insert(call, (lock, verdict));
    }

    /// A lost lock shows in its record's acknowledgement, so renewals have no result.
    fn complete(&mut self, Lock { partition, offset, .. }: Lock, verdict: Verdict, error: Option<Error>) {
        if verdict == Verdict::Renew {
            return;
        }
        self.pending -= 1;
        if let (None, Some(error)) = (&self.first_error, error) {
            let message =
                format!("failed to acknowledge offset {offset} of {}/{partition}: {error}", self.queue);
            self.first_error = Some(Error::new(error.code, message));
        }
    }

    fn handle_notice(&mut self, notice: Notice, now: Moment) {
        match notice {
            Notice::Reply { place, correlation, body } => {
                let index = self.sent.iter().position(|(id, ..)| *id == (place, correlation));
                let Some((_, lock, verdict)) = index.and_then(|index| self.sent.remove(index)) else {
                    return;
                };
                match refusal(&body) {
                    Some(error) if is_retriable(&error) => self.call(lock, verdict, now),
                    error => self.complete(lock, verdict, error),
                }
            }
            Notice::Down(lost) => {
                for sent @ ((place, _), lock, verdict) in std::mem::take(&mut self.sent) {
                    if place == lost { self.call(lock, verdict, now) } else { self.sent.push_back(sent) }
                }
            }
            Notice::CallCompleted { call, result } => match self.calls.remove(&call) {
                Some((lock, verdict)) => self.complete(lock, verdict, result.err()),
                None => self.lock_ms = lock_ms_in(result).unwrap_or(self.lock_ms),
            },
            _ => {}
        }
    }

    fn renew_at(&self) -> Option<Moment> {
        let interval = (Duration::from_millis(self.lock_ms) / RENEWALS).min(LOCK_REFRESH_INTERVAL);
        (!self.held.is_empty()).then(|| self.renewed_at.plus(interval))
    }

    fn refresh_at(&self) -> Option<Moment> {
        (!self.held.is_empty()).then_some(self.refresh_at)
    }

    fn renew_all(&mut self, now: Moment) {
        self.renewed_at = now;
        for index in 0..self.held.len() {
            let lock = self.held[index];
            // Renewals must not pile up while a leader is unreachable.
            if !self
                .calls
                .values()
                .any(|(retried, _)| (retried.raft_group, retried.offset) == (lock.raft_group, lock.offset))
            {
                self.send(lock, Verdict::Renew, now);
            }
        }
    }
}

fn lock_ms_in(metadata: Result<Bytes>) -> Option<u64> {
    lock_ms_of(&decode_reply::<MetadataRequest>(&metadata.ok()?).ok()?.topics.first()?.settings)
}

impl Engine for Acknowledger {
    fn session(&mut self) -> &mut Session {
        &mut self.session
    }

    fn work(&mut self, now: Moment) {
        while let Some(notice) = self.session.next_notice(now) {
            self.handle_notice(notice, now);
        }
        if self.refresh_at().is_some_and(|at| at <= now) {
            self.refresh_at = now.plus(LOCK_REFRESH_INTERVAL);
            let request = MetadataRequest { topics: vec![self.queue.clone()] };
            self.session.call(request, Route::Shard(ShardId(0)), OnLoss::Retry, now);
        }
        if self.renew_at().is_some_and(|at| at <= now) {
            self.renew_all(now);
        }
        self.session.routes().forget_absent();
    }

    fn deadline(&self, now: Moment) -> Option<Moment> {
        earlier(earlier(self.renew_at(), self.refresh_at()), self.session.deadline(now))
    }
}
