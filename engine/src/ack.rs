//! Callbacks through which the engine reports append results and partition progress. They are called on the
//! same core, and the engine never waits for them.

use crate::stalls::AckTimer;
use flumen_model::{Offset, Result, UnixMillis};
use std::rc::Rc;

/// The producer's `acks` setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// No response is sent.
    None,
    /// The batch is committed, whatever `min.insync.replicas` is.
    Leader,
    /// The topic's durability is met: the batch is on a quorum's disks, or in its memory if the topic allows
    /// that.
    Quorum,
    /// The batch is on a quorum's disks. It is appended only if the partition ends at this offset.
    Conditional(Offset),
}

/// The result of a successful append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The offset of its first record.
    pub base_offset: Offset,
    /// The append timestamp, if the topic uses `LogAppendTime`.
    pub append_time: Option<UnixMillis>,
    /// The partition's log start offset.
    pub log_start: Offset,
}

/// Receives append results. There is one per connection; the slot identifies the request.
pub trait AckSink {
    /// The append in this slot has met its `acks` setting, or has failed.
    fn appended(&self, slot: u64, result: Result<Appended>);
}

/// A pending append response.
#[derive(Clone)]
pub struct Ack {
    /// The receiver of the result.
    pub sink: Rc<dyn AckSink>,
    /// The request's slot in the sink.
    pub slot: u64,
    pub(crate) timer: Option<AckTimer>,
}

impl Ack {
    /// An ack that the stall recorder does not time.
    pub fn new(sink: Rc<dyn AckSink>, slot: u64) -> Ack {
        Ack { sink, slot, timer: None }
    }

    /// Delivers the result.
    pub fn complete(self, result: Result<Appended>) {
        if let Some(timer) = self.timer {
            timer.finish();
        }
        self.sink.appended(self.slot, result);
    }
}

/// Receives notifications when a partition's high watermark moves.
pub trait Watcher {
    /// There may be more to read, or the partition was closed. The key is the one that the watcher registered
    /// with.
    fn on_progress(&self, key: u64);

    /// As [`Watcher::on_progress`], if the only change is that batches of this total size were committed.
    fn on_appended(&self, key: u64, _bytes: usize) {
        self.on_progress(key);
    }
}
