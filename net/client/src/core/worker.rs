//! A worker's way to a queue: it asks each leader of the queue's partitions for records, one request at a time, while it has
//! none. What it says of them goes another way, so that it never waits behind a request for more.

use crate::core::calls::{CallId, OnLoss, Route};
use crate::core::link::Place;
use crate::core::moment::Moment;
use crate::core::routes::Lookup;
use crate::core::session::{Engine, Notice, Session};
use crate::core::subscriber::open;
use crate::record::Record;
use crate::settings::Settings;
use flumen_model::{Code, Error, GroupId, Offset, PartitionNumber, Result};
use flumen_wire::{TakeReply, TakeRequest, decode_reply};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// How a worker takes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerSettings {
    /// The most records that it takes at once. It has them for itself until it has settled them: more are faster, and fewer are
    /// fairer to other workers.
    pub records_max: u32,
    /// The most bytes that it takes at once; one batch comes even when it is larger.
    pub bytes_max: u32,
}

impl Default for WorkerSettings {
    fn default() -> WorkerSettings {
        WorkerSettings { records_max: 32, bytes_max: 256 * 1024 }
    }
}

/// A record that a worker has for itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Taken {
    pub(crate) group: GroupId,
    pub(crate) record: Record,
    pub(crate) deliveries: u8,
}

/// See the head of this file.
#[derive(Debug)]
pub struct WorkerEngine {
    session: Session,
    queue: Arc<str>,
    worker: u64,
    settings: WorkerSettings,
    /// Requests without an answer, by whom they ask.
    asked: BTreeMap<CallId, Place>,
    taken: VecDeque<Result<Taken>>,
    is_wanted: bool,
    /// The partition that is looked at first; another one each time.
    turn: usize,
}

impl WorkerEngine {
    /// A worker at a queue, under a number that no other one has.
    pub fn new(settings: Settings, queue: &str, worker: u64, own: WorkerSettings) -> Result<WorkerEngine> {
        Ok(WorkerEngine {
            session: Session::new(settings)?,
            queue: queue.into(),
            worker,
            settings: own,
            asked: BTreeMap::new(),
            taken: VecDeque::new(),
            is_wanted: false,
            turn: 0,
        })
    }

    /// The next record, if one is here. Else more are asked for.
    pub(crate) fn next(&mut self) -> Option<Result<Taken>> {
        let next = self.taken.pop_front();
        self.is_wanted = next.is_none();
        next
    }

    /// The records that are here, up to the next error. No more are asked for by that.
    pub(crate) fn others(&mut self) -> Vec<Taken> {
        std::iter::from_fn(|| self.taken.pop_front_if(|next| next.is_ok())?.ok()).collect()
    }

    /// Whether there is something for [`WorkerEngine::next`].
    pub(crate) fn has_taken(&self) -> bool {
        !self.taken.is_empty()
    }

    /// The records that are here and that nobody has asked for yet.
    pub(crate) fn waiting(&self) -> Vec<(GroupId, Offset)> {
        let taken = self.taken.iter().flatten();
        taken.map(|taken| (taken.group, taken.record.offset)).collect()
    }

    /// Lets go of them, and asks for no more.
    pub(crate) fn take_all(&mut self) -> Vec<(GroupId, Offset)> {
        let all = self.waiting();
        self.taken.clear();
        self.is_wanted = false;
        all
    }

    fn ask(&mut self, now: Moment) {
        let queue = self.queue.clone();
        let groups = match self.session.routes().topic(&queue) {
            Lookup::Known(topic) => topic.partitions.clone(),
            Lookup::Asked => return,
            Lookup::Absent => {
                let message = format!("there is no queue {queue}: create it with `queue=true`");
                self.taken.push_back(Err(Error::new(Code::UnknownTopic, message)));
                return;
            }
        };
        self.turn = (self.turn + 1) % groups.len().max(1);
        let mut by_place: BTreeMap<Place, Vec<GroupId>> = BTreeMap::new();
        for group in groups[self.turn..].iter().chain(&groups[..self.turn]) {
            match self.session.routes().place(*group) {
                Some(place) => by_place.entry(place).or_default().push(*group),
                None => self.session.routes().distrust(),
            }
        }
        // Less than what a connection without an answer is given.
        let wait = self.session.settings().request_timeout / 2;
        for (place, groups) in by_place {
            if self.asked.values().any(|asked| *asked == place) {
                continue;
            }
            let route = Route::Owner { topic: queue.to_string(), group: groups[0] };
            let request = TakeRequest {
                groups,
                worker: self.worker,
                records_max: self.settings.records_max,
                bytes_max: self.settings.bytes_max,
                wait_ms: u32::try_from(wait.as_millis()).unwrap_or(u32::MAX),
            };
            let call = self.session.call(request, route, OnLoss::Again, now);
            self.asked.insert(call, place);
        }
    }

    /// Opens what came: of its batches those records that are the worker's.
    fn unpack(&mut self, reply: TakeReply) -> Result<()> {
        let topic = self.session.routes().known(&self.queue);
        let number = topic.and_then(|topic| topic.partitions.iter().position(|group| *group == reply.group));
        let number = PartitionNumber(number.unwrap_or(0) as u32);
        let (Some(first), mut run) = (reply.lent.first().map(|lent| lent.first), reply.batches) else {
            return Ok(());
        };
        open::check(&run)?;
        let mut records = VecDeque::new();
        while !run.is_empty() {
            open::open_first(&mut run, first, (&self.queue, number), &mut records)?;
        }
        let mut lent = reply.lent.iter().peekable();
        for record in records {
            while lent.next_if(|lent| lent.end <= record.offset).is_some() {}
            if let Some(own) = lent.peek().filter(|lent| lent.first <= record.offset) {
                let deliveries = own.deliveries;
                self.taken.push_back(Ok(Taken { group: reply.group, record, deliveries }));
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
            if let Notice::Answered { call, result } = notice
                && self.asked.remove(&call).is_some()
            {
                let reply = result.and_then(|body| decode_reply::<TakeRequest>(&body));
                if let Err(error) = reply.and_then(|reply| self.unpack(reply)) {
                    self.taken.push_back(Err(error));
                }
            }
        }
        self.session.routes().forget_absent();
        if self.is_wanted && self.taken.is_empty() {
            self.ask(now);
        }
    }

    fn deadline(&self, now: Moment) -> Option<Moment> {
        self.session.deadline(now)
    }
}
