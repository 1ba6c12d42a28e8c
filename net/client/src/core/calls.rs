//! Calls: requests with a single response. They are routed, retried after lost connections and retriable
//! errors, and failed at their deadline. Produce batches and subscriptions have their own retry rules and do
//! not use this.

use crate::core::backoff::{Backoff, Rng};
use crate::core::connection::Connection;
use crate::core::link::Endpoint;
use crate::core::moment::{Moment, earlier};
use crate::settings::Settings;
use bytes::Bytes;
use flumen_model::{Code, Error, Kind, RaftGroupId, Result, ShardId};
use flumen_wire::{PingRequest, decode_reply};
use std::collections::BTreeMap;
use std::fmt;

/// The id of a call; never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

/// The destination of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// A shard of the bootstrap node. Shard 0 handles the requests that need no particular shard, and those
    /// for the controller.
    Shard(ShardId),
    /// The leader of a partition. The topic's name is needed to look the leader up.
    Leader {
        /// The topic.
        topic: String,
        /// The partition's Raft group.
        raft_group: RaftGroupId,
    },
}

/// What happens to a call whose connection is lost before the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnLoss {
    /// It is idempotent: send it again.
    Retry,
    /// It may have been executed: return the error to the caller.
    Fail,
}

type Send = Box<dyn Fn(&mut Connection) -> Result<u32> + std::marker::Send>;

/// A pending call.
pub(crate) struct Call {
    pub(crate) route: Route,
    send: Send,
    on_loss: OnLoss,
    began: Moment,
    deadline: Moment,
    not_before: Moment,
    backoff: Backoff,
    in_flight: bool,
    last_error: Option<Error>,
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call")
            .field("route", &self.route)
            .field("deadline", &self.deadline)
            .finish_non_exhaustive()
    }
}

/// All calls of a session.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    calls: BTreeMap<CallId, Call>,
    in_flight: BTreeMap<(Endpoint, u32), CallId>,
    last: u64,
}

/// The outcome of a response.
#[derive(Debug)]
pub(crate) enum CallOutcome {
    /// The call is complete.
    Complete(CallId, Result<Bytes>),
    /// The call is retried later.
    Retry {
        /// Whether the metadata must be refreshed.
        misrouted: bool,
    },
    /// The response belongs to no call.
    Unknown,
}

impl Calls {
    /// Adds a call. `send` writes its request to a connection.
    pub(crate) fn add(
        &mut self,
        send: impl Fn(&mut Connection) -> Result<u32> + std::marker::Send + 'static,
        route: Route,
        on_loss: OnLoss,
        now: Moment,
        settings: &Settings,
    ) -> CallId {
        let id = self.reserve();
        let call = Call {
            route,
            send: Box::new(send),
            on_loss,
            began: now,
            deadline: now.plus(settings.delivery_timeout),
            not_before: now,
            backoff: Backoff::new(settings),
            in_flight: false,
            last_error: None,
        };
        self.calls.insert(id, call);
        id
    }

    /// Allocates an id that no call uses.
    pub(crate) fn reserve(&mut self) -> CallId {
        self.last += 1;
        CallId(self.last)
    }

    /// The calls that should be sent now.
    pub(crate) fn due(&self, now: Moment) -> Vec<(CallId, Route)> {
        let due = self.calls.iter().filter(|(_, call)| !call.in_flight && now >= call.not_before);
        due.map(|(id, call)| (*id, call.route.clone())).collect()
    }

    /// Sends a call. An error, such as a request that is too large, completes the call.
    pub(crate) fn send(&mut self, id: CallId, endpoint: Endpoint, connection: &mut Connection) -> Result<()> {
        let call = self.calls.get_mut(&id).expect("a due call is there");
        match (call.send)(connection) {
            Ok(correlation) => {
                call.in_flight = true;
                self.in_flight.insert((endpoint, correlation), id);
                Ok(())
            }
            Err(error) => {
                self.calls.remove(&id);
                Err(error)
            }
        }
    }

    /// Handles a response.
    pub(crate) fn on_response(
        &mut self,
        endpoint: Endpoint,
        correlation: u32,
        body: &Bytes,
        now: Moment,
        rng: &mut Rng,
    ) -> CallOutcome {
        let Some(id) = self.in_flight.remove(&(endpoint, correlation)) else { return CallOutcome::Unknown };
        // The call may have expired.
        let Some(call) = self.calls.get_mut(&id) else { return CallOutcome::Retry { misrouted: false } };
        match refusal(body) {
            Some(error) if is_retriable(&error) => {
                let misrouted = error.kind() == Kind::NotLeader || error.code == Code::NotReady;
                call.schedule_retry(error, now, rng);
                CallOutcome::Retry { misrouted }
            }
            refused => {
                self.calls.remove(&id);
                CallOutcome::Complete(id, refused.map_or_else(|| Ok(body.clone()), Err))
            }
        }
    }

    /// Handles a lost connection, and returns the calls that fail with it. `is_refused` means that the node
    /// has executed nothing on it.
    pub(crate) fn lost(
        &mut self,
        endpoint: Endpoint,
        error: &Error,
        is_refused: bool,
        now: Moment,
        rng: &mut Rng,
    ) -> Vec<(CallId, Error)> {
        let in_flight: Vec<_> =
            self.in_flight.range((endpoint, 0)..=(endpoint, u32::MAX)).map(|(key, id)| (*key, *id)).collect();
        let mut ended = Vec::new();
        for (key, id) in in_flight {
            self.in_flight.remove(&key);
            let Some(call) = self.calls.get_mut(&id) else { continue };
            match call.on_loss {
                OnLoss::Fail if !is_refused => {
                    self.calls.remove(&id);
                    let message =
                        format!("{error}; the request may have been executed, so check before you retry");
                    ended.push((id, Error::new(error.code, message)));
                }
                OnLoss::Retry | OnLoss::Fail => call.schedule_retry(error.clone(), now, rng),
            }
        }
        ended
    }

    /// Records the error that blocks all calls, for their timeout messages.
    pub(crate) fn note(&mut self, error: &Error) {
        self.calls
            .values_mut()
            .filter(|call| !call.in_flight)
            .for_each(|call| call.last_error = Some(error.clone()));
    }

    /// The start time and last error of the oldest call to the bootstrap node that is being retried.
    pub(crate) fn oldest_retried(&self) -> Option<(Moment, &Error)> {
        let mut calls = self.calls.values().filter(|call| matches!(call.route, Route::Shard(_)));
        calls.find_map(|call| Some((call.began, call.last_error.as_ref()?)))
    }

    /// Whether a call would fail if its connection were closed now.
    pub(crate) fn has_unrepeatable_in_flight(&self) -> bool {
        self.calls.values().any(|call| call.in_flight && call.on_loss == OnLoss::Fail)
    }

    /// Fails the calls whose deadline has passed.
    pub(crate) fn expire(&mut self, now: Moment) -> Vec<(CallId, Error)> {
        let late: Vec<CallId> =
            self.calls.iter().filter(|(_, call)| now >= call.deadline).map(|(id, _)| *id).collect();
        let expire = |id| {
            let call = self.calls.remove(&id).expect("it was just there");
            (id, expired("the request timed out", call.last_error.as_ref()))
        };
        late.into_iter().map(expire).collect()
    }

    /// Removes all calls and returns their ids.
    pub(crate) fn end_all(&mut self) -> Vec<CallId> {
        self.in_flight.clear();
        std::mem::take(&mut self.calls).into_keys().collect()
    }

    /// Fails the calls to partitions that are missing from the response to `refresh`. Later calls stay: their
    /// topic may not have been requested, or may be newer than the response.
    pub(crate) fn fail_deleted(
        &mut self,
        refresh: CallId,
        is_gone: impl Fn(RaftGroupId) -> bool,
    ) -> Vec<(CallId, Error)> {
        let is_gone =
            |call: &Call| matches!(call.route, Route::Leader { raft_group, .. } if is_gone(raft_group));
        let gone: Vec<CallId> = self
            .calls
            .range(..refresh)
            .filter(|(_, call)| !call.in_flight && is_gone(call))
            .map(|(id, _)| *id)
            .collect();
        let end = |id| {
            self.calls.remove(&id);
            (id, Error::new(Code::UnknownTopic, "the topic of this partition was deleted"))
        };
        gone.into_iter().map(end).collect()
    }

    /// The next deadline or retry time. Calls that wait for a connection are sent when it comes up.
    pub(crate) fn deadline(&self, now: Moment) -> Option<Moment> {
        self.calls.values().fold(None, |first, call| {
            let waits = !call.in_flight && call.not_before > now;
            let next = if waits { call.not_before.min(call.deadline) } else { call.deadline };
            earlier(first, Some(next))
        })
    }
}

impl Call {
    fn schedule_retry(&mut self, error: Error, now: Moment, rng: &mut Rng) {
        self.in_flight = false;
        self.not_before = now.plus(self.backoff.wait(rng));
        self.last_error = Some(error);
    }
}

/// Whether the same request may succeed later or on another node.
pub(crate) fn is_retriable(error: &Error) -> bool {
    matches!(error.kind(), Kind::Retry | Kind::NotLeader | Kind::Closed)
}

/// A timeout error that includes the last underlying error.
pub(crate) fn expired(what: &str, last: Option<&Error>) -> Error {
    let why = last.map_or(String::new(), |last| format!("; last error: {last}"));
    Error::new(Code::Timeout, format!("{what}{why}"))
}

/// The error in the body of a response of any kind.
pub(crate) fn refusal(body: &Bytes) -> Option<Error> {
    match body.starts_with(&[0, 0]) {
        true => None,
        // Errors have the same encoding for all request kinds.
        false => decode_reply::<PingRequest>(body).err(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metadata_response_says_nothing_about_calls_that_began_after_its_request() {
        let mut calls = Calls::default();
        let leader = || Route::Leader { topic: "t".to_owned(), raft_group: RaftGroupId(17) };
        let [earlier, refresh, _later] = [leader(), Route::Shard(ShardId(0)), leader()]
            .map(|route| calls.add(|_| Ok(0), route, OnLoss::Retry, Moment::default(), &Settings::default()));
        assert_eq!(
            Vec::from_iter(calls.fail_deleted(refresh, |_| true).iter().map(|(id, _)| *id)),
            [earlier]
        );
    }
}
