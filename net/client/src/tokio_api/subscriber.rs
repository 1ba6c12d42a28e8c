//! The async subscriber. The node pushes records as they are committed, and reading them grants credit for
//! more.

use crate::core::calls::CallId;
use crate::core::session::Engine;
use crate::core::subscriber::{Read, Start, SubscriberEngine};
use crate::record::Record;
use crate::target::Target;
use crate::tokio_api::shared::{AsyncEngine, Owner, Shared, closed};
use flumen_model::{Error, Offset, PartitionNumber, Result};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::sync::oneshot;

/// The futures that wait for records and commits.
#[derive(Default)]
pub(crate) struct Waiters {
    reader: Option<Waker>,
    commits: BTreeMap<CallId, oneshot::Sender<Result<()>>>,
}

impl AsyncEngine for SubscriberEngine {
    type Waiters = Waiters;

    fn deliver(&mut self, waiters: &mut Waiters) {
        if self.has_read()
            && let Some(reader) = waiters.reader.take()
        {
            reader.wake();
        }
        while let Some((call, result)) = self.next_committed() {
            if let Some(caller) = waiters.commits.remove(&call) {
                // The caller may have stopped waiting.
                let _ = caller.send(result);
            }
        }
    }

    fn end(waiters: &mut Waiters, error: &Error) {
        for (_, caller) in std::mem::take(&mut waiters.commits) {
            let _ = caller.send(Err(error.clone()));
        }
        if let Some(reader) = waiters.reader.take() {
            reader.wake();
        }
    }
}

/// Reads records. Created by [`Client::subscriber`](crate::Client::subscriber).
pub struct Subscriber {
    pub(super) owner: Owner<SubscriberEngine>,
}

impl Subscriber {
    pub(crate) fn new(target: &Target, engine: SubscriberEngine) -> Result<Subscriber> {
        Ok(Subscriber { owner: Owner(Shared::start(target, engine)?) })
    }

    /// Subscribes to all partitions of a topic. Partitions that are added later are discovered within seconds
    /// and read from their start. If the topic does not exist, [`Subscriber::next`] returns an error.
    pub fn add_topic(&mut self, topic: &str) {
        self.owner.0.update(|engine, _, _| engine.add_topic(topic));
    }

    /// Subscribes to one partition.
    pub fn add_partition(&mut self, topic: &str, partition: u32) {
        self.owner.0.update(|engine, _, now| engine.add_partition(topic, PartitionNumber(partition), now));
    }

    /// The next record of any partition; each partition's records are in order. An error stops one partition,
    /// and the others continue with the next call. Cancel-safe: dropping the future loses no record.
    pub async fn next(&mut self) -> Result<Record> {
        poll_fn(|context| self.poll_record(context)).await
    }

    fn poll_record(&mut self, context: &mut Context<'_>) -> Poll<Result<Record>> {
        let shared = &self.owner.0;
        let mut state = shared.lock();
        if state.is_closed() {
            return Poll::Ready(Err(closed()));
        }
        let now = shared.now();
        let was_suspended = state.engine.session().is_suspended();
        let read = state.engine.next_read(now);
        match read {
            Some(read) => {
                // Reading may have queued a credit grant.
                shared.write_now(&mut state, now);
                Poll::Ready(match read {
                    Read::Record(record) => Ok(record),
                    Read::Error(error) => Err(error),
                })
            }
            None => {
                state.waiters.reader = Some(context.waker().clone());
                if was_suspended {
                    shared.drive(&mut state, now);
                }
                Poll::Pending
            }
        }
    }

    /// Commits the current positions under the subscription's name. Every record that [`Subscriber::next`]
    /// has returned counts as processed.
    pub async fn commit(&mut self) -> Result<()> {
        let (caller, response) = oneshot::channel();
        let is_started = self.owner.0.update(|engine, waiters, now| {
            let call = engine.commit(now)?;
            if let Some(call) = call {
                waiters.commits.insert(call, caller);
            }
            Ok(call.is_some())
        });
        match is_started? {
            true => response.await.unwrap_or_else(|_| Err(closed())),
            false => Ok(()),
        }
    }

    /// The offsets that were deleted before they were read, since the last call. [`Subscriber::next`] passes
    /// a gap without returning: a program that reads up to an offset must poll [`Subscriber::positions`]
    /// while no record comes.
    pub fn take_gaps(&mut self) -> Vec<(Arc<str>, PartitionNumber, Range<Offset>)> {
        self.owner.0.lock().engine.take_gaps()
    }

    /// The number of other readers with the same subscription name when this one started, once the node has
    /// reported it. Each of them receives every record.
    pub fn other_readers(&self) -> Option<u32> {
        self.owner.0.lock().engine.other_readers()
    }

    /// Changes the position in a partition.
    pub fn seek(&mut self, topic: &str, partition: u32, to: Start) -> Result<()> {
        self.owner.0.update(|engine, _, now| engine.seek(topic, PartitionNumber(partition), to, now))
    }

    /// The connection error that currently blocks a partition, if any. The subscriber retries forever, and
    /// this returns `None` once it has recovered.
    pub fn connection_error(&mut self) -> Option<Error> {
        self.owner.0.lock().engine.trouble()
    }

    /// The position, the next offset to read, of each partition for which it is known.
    pub fn positions(&self) -> Vec<(Arc<str>, PartitionNumber, Offset)> {
        self.owner.0.lock().engine.positions()
    }
}

/// An endless stream of the results of [`Subscriber::next`].
impl futures_core::Stream for Subscriber {
    type Item = Result<Record>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Record>>> {
        self.get_mut().poll_record(context).map(Some)
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.owner.0.update(|engine, _, now| engine.leave(now));
    }
}

impl std::fmt::Debug for Subscriber {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Subscriber").field("servers", &self.owner.0.servers).finish_non_exhaustive()
    }
}
