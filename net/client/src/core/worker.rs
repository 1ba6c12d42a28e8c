//! The engine of a queue worker. While it has no records, it sends one acquire request at a time to each
//! leader of the queue's partitions. Acknowledgements use a separate connection, so they never wait behind a
//! long poll. Records that the application does not fetch soon are returned to the queue for other workers.

use crate::core::calls::{CallId, OnLoss, Route};
use crate::core::link::Endpoint;
use crate::core::moment::{Moment, earlier};
use crate::core::routes::Lookup;
use crate::core::session::{Engine, Notice, Session};
use crate::core::subscriber::open;
use crate::record::Record;
use crate::security::is_security_refusal;
use crate::settings::Settings;
use flumen_model::{Code, Error, Offset, PartitionNumber, RaftGroupId, Result};
use flumen_wire::{SettleRequest, Settlement, TakeReply, TakeRequest, Verdict, decode_reply};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// Acquired records wait this long for the application before they are returned.
const BUFFER_TIMEOUT: Duration = Duration::from_millis(500);
/// The interval of metadata refreshes, and the longest wait of a request. Both delay the use of an added partition.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// How long a deleted queue has to be recreated before the worker reports an error.
const RECREATE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after the queue or one of its partitions was not found.
const MISSING_BACKOFF: Duration = Duration::from_millis(200);

/// The settings of a queue worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerSettings {
    /// The maximum number of records to acquire at once: more gives higher throughput, and fewer is fairer to
    /// other workers. Records that the application has not fetched after half a second go back to the queue,
    /// which does not count as a delivery.
    pub records_max: u32,
    /// The maximum number of bytes to acquire at once; one batch is returned even if it is larger.
    pub bytes_max: u32,
}

impl Default for WorkerSettings {
    fn default() -> WorkerSettings {
        WorkerSettings { records_max: 32, bytes_max: 256 * 1024 }
    }
}

/// A record that the worker has acquired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AcquiredRecord {
    pub(crate) raft_group: RaftGroupId,
    pub(crate) record: Record,
    pub(crate) deliveries: u8,
}

/// The queue's state in the latest metadata.
#[derive(Clone, Copy, Debug)]
enum Presence {
    NeverSeen,
    Present,
    MissingSince(Moment),
}

/// The sans-I/O engine of a queue worker.
#[derive(Debug)]
pub struct WorkerEngine {
    session: Session,
    queue: Arc<str>,
    worker: u64,
    settings: WorkerSettings,
    /// Acquire requests without a response, with their endpoints.
    in_flight: BTreeMap<CallId, Endpoint>,
    /// Unanswered requests that return records. Their leaders get no other request, so that the records keep their order.
    returning: BTreeMap<CallId, RaftGroupId>,
    acquired: VecDeque<Result<AcquiredRecord>>,
    /// When the records in `acquired` are returned.
    return_at: Option<Moment>,
    refresh_at: Moment,
    /// No request is sent before this time.
    retry_at: Moment,
    presence: Presence,
    is_wanted: bool,
    /// The partition that is scanned first; it rotates with each request.
    turn: usize,
}

impl WorkerEngine {
    /// A worker for a queue. `worker` must be a unique id.
    pub fn new(settings: Settings, queue: &str, worker: u64, own: WorkerSettings) -> Result<WorkerEngine> {
        Ok(WorkerEngine {
            session: Session::new(settings)?,
            queue: queue.into(),
            worker,
            settings: own,
            in_flight: BTreeMap::new(),
            returning: BTreeMap::new(),
            acquired: VecDeque::new(),
            return_at: None,
            refresh_at: Moment::default().plus(REFRESH_INTERVAL),
            retry_at: Moment::default(),
            presence: Presence::NeverSeen,
            is_wanted: false,
            turn: 0,
        })
    }

    /// The next buffered record. If there is none, more are requested.
    pub(crate) fn next(&mut self) -> Option<Result<AcquiredRecord>> {
        let next = self.acquired.pop_front();
        self.is_wanted = next.is_none();
        next
    }

    /// The buffered records up to the next error. Does not request more.
    pub(crate) fn drain_ready(&mut self) -> Vec<AcquiredRecord> {
        std::iter::from_fn(|| self.acquired.pop_front_if(|next| next.is_ok())?.ok()).collect()
    }

    /// Whether [`WorkerEngine::next`] has a result.
    pub(crate) fn has_acquired(&self) -> bool {
        !self.acquired.is_empty()
    }

    /// The buffered records that the application has not fetched.
    pub(crate) fn buffered(&self) -> Vec<(RaftGroupId, Offset)> {
        let acquired = self.acquired.iter().flatten();
        acquired.map(|acquired| (acquired.raft_group, acquired.record.offset)).collect()
    }

    /// Drops the buffered records, returns their offsets, and requests no more.
    pub(crate) fn drain_all(&mut self) -> Vec<(RaftGroupId, Offset)> {
        let all = self.buffered();
        self.acquired.clear();
        self.is_wanted = false;
        all
    }

    fn request_records(&mut self, now: Moment) {
        if now >= self.refresh_at {
            self.refresh_at = now.plus(REFRESH_INTERVAL);
            self.session.routes().invalidate();
        }
        let queue = self.queue.clone();
        let raft_groups = match self.session.routes().topic(&queue) {
            Lookup::Known(topic) => topic.partitions.clone(),
            Lookup::Pending => return,
            Lookup::Absent => return self.note_missing(now),
        };
        self.presence = Presence::Present;
        self.turn = (self.turn + 1) % raft_groups.len().max(1);
        let mut by_place: BTreeMap<Endpoint, Vec<RaftGroupId>> = BTreeMap::new();
        for raft_group in raft_groups[self.turn..].iter().chain(&raft_groups[..self.turn]) {
            match self.session.routes().endpoint(*raft_group) {
                Some(place) => by_place.entry(place).or_default().push(*raft_group),
                None => self.session.routes().invalidate(),
            }
        }
        // Shorter than the request timeout of the connection.
        let wait = (self.session.settings().request_timeout / 2).min(REFRESH_INTERVAL);
        for (place, raft_groups) in by_place {
            let is_returning = self.returning.values().any(|raft_group| raft_groups.contains(raft_group));
            if is_returning || self.in_flight.values().any(|in_flight| *in_flight == place) {
                continue;
            }
            let route = Route::Leader { topic: queue.to_string(), raft_group: raft_groups[0] };
            let request = TakeRequest {
                groups: raft_groups,
                worker: self.worker,
                records_max: self.settings.records_max,
                bytes_max: self.settings.bytes_max,
                wait_ms: u32::try_from(wait.as_millis()).unwrap_or(u32::MAX),
            };
            let call = self.session.call(request, route, OnLoss::Retry, now);
            self.in_flight.insert(call, place);
        }
    }

    /// Waits for a deleted queue to be recreated, then reports it.
    fn note_missing(&mut self, now: Moment) {
        if let Presence::Present = self.presence {
            self.presence = Presence::MissingSince(now);
        }
        let queue = &self.queue;
        let message = match self.presence {
            Presence::NeverSeen => format!("queue {queue} does not exist; create it with `queue=true`"),
            Presence::MissingSince(since) if since.until(now) >= RECREATE_TIMEOUT => {
                format!("the queue {queue} was deleted: create it again with `queue=true`")
            }
            _ => {
                self.retry_at = now.plus(MISSING_BACKOFF);
                return;
            }
        };
        self.acquired.push_back(Err(self.session.explain(Error::new(Code::UnknownTopic, message))));
    }

    /// Returns buffered records once the application has been busy for too long. Requests to several leaders can all be answered,
    /// so this is needed even with `records_max` 1.
    fn return_unfetched(&mut self, now: Moment) {
        if !self.acquired.iter().any(Result::is_ok) {
            self.return_at = None;
            return;
        }
        if now < *self.return_at.get_or_insert(now.plus(BUFFER_TIMEOUT)) {
            return;
        }
        for (raft_group, settlements) in coalesce_ranges(self.buffered(), Verdict::Return) {
            let route = Route::Leader { topic: self.queue.to_string(), raft_group };
            let request = SettleRequest { group: raft_group, worker: self.worker, settlements };
            // The leader releases the records of a lost connection by itself.
            self.returning.insert(self.session.call(request, route, OnLoss::Fail, now), raft_group);
        }
        self.acquired.retain(Result::is_err);
        (self.return_at, self.is_wanted) = (None, false);
    }

    fn note_response(&mut self, result: Result<TakeReply>, now: Moment) {
        match result.and_then(|reply| self.unpack(reply)) {
            Ok(()) => {}
            // The queue was deleted, and perhaps recreated; or the leader does not know of an added partition yet.
            Err(error) if error.code == Code::UnknownTopic => {
                self.session.routes().invalidate();
                self.retry_at = now.plus(MISSING_BACKOFF);
            }
            Err(error) => self.acquired.push_back(Err(error)),
        }
    }

    /// Decodes a response and buffers the acquired records among those in its batches.
    fn unpack(&mut self, reply: TakeReply) -> Result<()> {
        let topic = self.session.routes().known(&self.queue);
        let number =
            topic.and_then(|topic| topic.partitions.iter().position(|raft_group| *raft_group == reply.group));
        let number = PartitionNumber(number.unwrap_or(0) as u32);
        let (Some(first), mut run) = (reply.lent.first().map(|range| range.first), reply.batches) else {
            return Ok(());
        };
        // Release 0.1.0 also hands out offsets that have no record.
        if !run.is_empty() {
            open::check(&run)?;
        }
        let mut records = VecDeque::new();
        while !run.is_empty() {
            open::open_first(&mut run, first, (&self.queue, number), &mut records)?;
        }
        let mut ranges = reply.lent.iter().peekable();
        for record in records {
            while ranges.next_if(|range| range.end <= record.offset).is_some() {}
            if let Some(own) = ranges.peek().filter(|range| range.first <= record.offset) {
                let deliveries = own.deliveries;
                self.acquired.push_back(Ok(AcquiredRecord { raft_group: reply.group, record, deliveries }));
            }
        }
        Ok(())
    }
}

impl Engine for WorkerEngine {
    fn session(&mut self) -> &mut Session {
        &mut self.session
    }

    fn work(&mut self, now: Moment) {
        while let Some(notice) = self.session.next_notice(now) {
            let (call, result) = match notice {
                Notice::CallCompleted { call, result } => (call, result),
                Notice::Refused(error) if is_security_refusal(&error) && self.acquired.is_empty() => {
                    self.acquired.push_back(Err(error));
                    continue;
                }
                _ => continue,
            };
            self.returning.remove(&call);
            if self.in_flight.remove(&call).is_some() {
                self.note_response(result.and_then(|body| decode_reply::<TakeRequest>(&body)), now);
            }
        }
        self.return_unfetched(now);
        if self.is_wanted && self.acquired.is_empty() {
            self.session.resume();
            if now < self.retry_at {
                return;
            }
            self.request_records(now);
        }
        self.session.routes().forget_absent();
    }

    fn deadline(&self, now: Moment) -> Option<Moment> {
        let retry = Some(self.retry_at).filter(|at| *at > now);
        earlier(self.session.deadline(now), earlier(self.return_at, retry))
    }
}

/// Merges records into contiguous offset ranges with the same verdict, by partition.
pub(crate) fn coalesce_ranges(
    mut records: Vec<(RaftGroupId, Offset)>,
    verdict: Verdict,
) -> BTreeMap<RaftGroupId, Vec<Settlement>> {
    records.sort_unstable();
    records.dedup();
    let mut by_raft_group: BTreeMap<RaftGroupId, Vec<Settlement>> = BTreeMap::new();
    for (raft_group, first) in records {
        let ranges = by_raft_group.entry(raft_group).or_default();
        match ranges.last_mut().filter(|last| last.end == first) {
            Some(last) => last.end = first.plus(1),
            None => ranges.push(Settlement { first, end: first.plus(1), verdict }),
        }
    }
    by_raft_group
}
