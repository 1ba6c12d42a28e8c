//! Lookups of the offsets at which partitions end. The high watermark in a push is no substitute: it includes
//! open transactions, and is stale while the subscriber lags.

use crate::core::calls::{CallId, OnLoss, Route};
use crate::core::moment::Moment;
use crate::core::routes::Lookup;
use crate::core::session::Session;
use bytes::Bytes;
use flumen_model::{Code, Error, Offset, PartitionNumber, Result};
use flumen_wire::{ListOffsetsRequest, OffsetOf, decode_reply};

#[derive(Debug, PartialEq)]
enum Progress {
    Unrouted,
    Requested(CallId),
    Done(Result<Offset>),
}

/// At most one lookup per partition.
#[derive(Debug, Default)]
pub(super) struct EndOffsets(Vec<(String, PartitionNumber, Progress)>);

impl EndOffsets {
    /// The result of a partition's lookup. It starts one if there is none.
    pub(super) fn take(&mut self, topic: &str, number: PartitionNumber) -> Option<Result<Offset>> {
        let index =
            self.0.iter().position(|(name, partition, _)| (name.as_str(), *partition) == (topic, number));
        match index
            .map_or_else(|| (topic.to_owned(), number, Progress::Unrouted), |index| self.0.swap_remove(index))
        {
            (.., Progress::Done(result)) => return Some(result),
            pending => self.0.push(pending),
        }
        None
    }

    pub(super) fn run(&mut self, session: &mut Session, now: Moment) {
        for (topic, number, progress) in self.0.iter_mut().filter(|lookup| lookup.2 == Progress::Unrouted) {
            session.resume();
            let raft_group = match session.routes().topic(topic) {
                Lookup::Pending => continue,
                Lookup::Absent => None,
                Lookup::Known(known) => known.raft_group(*number),
            };
            let Some(raft_group) = raft_group else {
                session.routes().invalidate();
                let message = format!("partition {topic}/{number} does not exist; create it first");
                *progress = Progress::Done(Err(session.explain(Error::new(Code::UnknownTopic, message))));
                continue;
            };
            let request = ListOffsetsRequest { group: raft_group, of: OffsetOf::Latest };
            let route = Route::Leader { topic: topic.clone(), raft_group };
            *progress = Progress::Requested(session.call(request, route, OnLoss::Retry, now));
        }
    }

    /// Handles the result of a call if it is a lookup.
    pub(super) fn on_response(&mut self, call: CallId, result: &Result<Bytes>, session: &mut Session) {
        let Some(lookup) = self.0.iter_mut().find(|lookup| lookup.2 == Progress::Requested(call)) else {
            return;
        };
        let reply = result.clone().and_then(|body| decode_reply::<ListOffsetsRequest>(&body));
        if reply.is_err() {
            // The topic may have been recreated.
            session.routes().invalidate();
        }
        let missing = || Error::new(Code::NotReady, "the leader reported no end offset; retry");
        lookup.2 = Progress::Done(reply.and_then(|reply| reply.offset.ok_or_else(missing)));
    }

    pub(super) fn refuse(&mut self, error: &Error) {
        let unrouted = self.0.iter_mut().filter(|lookup| lookup.2 == Progress::Unrouted);
        unrouted.for_each(|lookup| lookup.2 = Progress::Done(Err(error.clone())));
    }
}
