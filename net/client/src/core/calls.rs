//! Requests that get one answer, tried until they have it: routed, sent again after losses and refusals that say so,
//! and given up at their deadline. Batches and subscriptions have their own rules and never come here.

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

/// A call's name; never used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

/// Where a call must go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// To one shard of the node that is asked. Shard 0 answers what any or the first answers.
    Shard(ShardId),
    /// To the owner of a group of a topic; the topic's name is needed to ask who that is.
    Leader {
        /// The topic.
        topic: String,
        /// The group.
        raft_group: RaftGroupId,
    },
}

/// What becomes of a call whose connection is lost while its answer is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnLoss {
    /// It changes nothing when carried out twice: send it again.
    Retry,
    /// It may be done already: tell the caller.
    Fail,
}

type Send = Box<dyn Fn(&mut Connection) -> Result<u32> + std::marker::Send>;

/// A call under way.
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

/// What an answer means.
#[derive(Debug)]
pub(crate) enum CallOutcome {
    /// It is the caller's.
    Complete(CallId, Result<Bytes>),
    /// It is sent again later; `misrouted` when the routes are to blame.
    Retry {
        /// Whether the routes must be fetched anew.
        misrouted: bool,
    },
    /// No call has asked this.
    Unknown,
}

impl Calls {
    /// `send` puts it on a connection.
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

    /// An id that no call has or will have.
    pub(crate) fn reserve(&mut self) -> CallId {
        self.last += 1;
        CallId(self.last)
    }

    /// Calls that are to be sent now.
    pub(crate) fn due(&self, now: Moment) -> Vec<(CallId, Route)> {
        let due = self.calls.iter().filter(|(_, call)| !call.in_flight && now >= call.not_before);
        due.map(|(id, call)| (*id, call.route.clone())).collect()
    }

    /// Sends a call. An error is the caller's: the request is too large.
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

    /// An answer came.
    pub(crate) fn on_response(
        &mut self,
        endpoint: Endpoint,
        correlation: u32,
        body: &Bytes,
        now: Moment,
        rng: &mut Rng,
    ) -> CallOutcome {
        let Some(id) = self.in_flight.remove(&(endpoint, correlation)) else { return CallOutcome::Unknown };
        // Its caller may have given it up.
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

    /// A link went down. Tells the calls that end with it.
    pub(crate) fn lost(
        &mut self,
        endpoint: Endpoint,
        error: &Error,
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
                OnLoss::Retry => call.schedule_retry(error.clone(), now, rng),
                OnLoss::Fail => {
                    self.calls.remove(&id);
                    let message = format!(
                        "{error}; the request may be carried out already: look before you send it again"
                    );
                    ended.push((id, Error::new(error.code, message)));
                }
            }
        }
        ended
    }

    /// Keeps why nothing gets through, for those who will run out of time.
    pub(crate) fn note(&mut self, error: &Error) {
        self.calls
            .values_mut()
            .filter(|call| !call.in_flight)
            .for_each(|call| call.last_error = Some(error.clone()));
    }

    /// The oldest call to the node that is asked that is being retried: when it began, and its last error.
    pub(crate) fn oldest_retried(&self) -> Option<(Moment, &Error)> {
        let mut calls = self.calls.values().filter(|call| matches!(call.route, Route::Shard(_)));
        calls.find_map(|call| Some((call.began, call.last_error.as_ref()?)))
    }

    /// Whether a call would fail if its connection were closed now.
    pub(crate) fn has_unrepeatable_in_flight(&self) -> bool {
        self.calls.values().any(|call| call.in_flight && call.on_loss == OnLoss::Fail)
    }

    /// Gives up calls that are out of time.
    pub(crate) fn expire(&mut self, now: Moment) -> Vec<(CallId, Error)> {
        let late: Vec<CallId> =
            self.calls.iter().filter(|(_, call)| now >= call.deadline).map(|(id, _)| *id).collect();
        let expire = |id| {
            let call = self.calls.remove(&id).expect("it was just there");
            (id, expired("the request was not answered in time", call.last_error.as_ref()))
        };
        late.into_iter().map(expire).collect()
    }

    /// Ends all calls.
    pub(crate) fn end_all(&mut self) -> Vec<CallId> {
        self.in_flight.clear();
        std::mem::take(&mut self.calls).into_keys().collect()
    }

    /// Ends the calls to groups that fresh routes do not have.
    pub(crate) fn fail_deleted(&mut self, is_gone: impl Fn(RaftGroupId) -> bool) -> Vec<(CallId, Error)> {
        let is_gone =
            |call: &Call| matches!(call.route, Route::Leader { raft_group, .. } if is_gone(raft_group));
        let gone: Vec<CallId> = self
            .calls
            .iter()
            .filter(|(_, call)| !call.in_flight && is_gone(call))
            .map(|(id, _)| *id)
            .collect();
        let end = |id| {
            self.calls.remove(&id);
            (
                id,
                Error::new(
                    Code::UnknownTopic,
                    "the topic of this partition is gone; look at the list of topics",
                ),
            )
        };
        gone.into_iter().map(end).collect()
    }

    /// When something here must be looked at again. What waits for a link is woken by it.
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

/// Whether the same request may succeed later or elsewhere.
pub(crate) fn is_retriable(error: &Error) -> bool {
    matches!(error.kind(), Kind::Retry | Kind::NotLeader | Kind::Closed)
}

/// The error of an out-of-time wait, with the reason that kept it.
pub(crate) fn expired(what: &str, last: Option<&Error>) -> Error {
    let why = last.map_or(String::new(), |last| format!("; the last error: {last}"));
    Error::new(Code::Timeout, format!("{what}{why}"))
}

/// The error in a reply's body, whatever was asked.
fn refusal(body: &Bytes) -> Option<Error> {
    match body.starts_with(&[0, 0]) {
        true => None,
        // An error has the same form for all kinds.
        false => decode_reply::<PingRequest>(body).err(),
    }
}
