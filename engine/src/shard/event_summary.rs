//! Log summaries of events that can hit all partitions at once, such as a failover.
//!
//! Each partition's event is logged at `debug`. At the event's own level, a shard writes about one line per
//! second, event and cause, with the count and a few example partitions. The summaries have no task or timer:
//! the Raft tick writes them, or the free space check on a shard without Raft timers.

use crate::PartitionName;
use flumen_model::{Error, ShardId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// Events are collected for this many Raft ticks: one second.
const INTERVAL_TICKS: u64 = 100;
/// The number of partitions that a summary names.
const EXAMPLES_MAX: usize = 3;

/// The level of a summary.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Severity {
    Info,
    Warn,
    Error,
}

/// A kind of event. Events that are equal share a summary.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Event {
    pub(super) message: &'static str,
    pub(super) cause: Option<&'static str>,
    pub(super) severity: Severity,
}

#[derive(Default)]
struct Summary {
    count: u64,
    examples: Vec<PartitionName>,
    /// The error of the first example.
    error: Option<Error>,
}

/// The events of one shard that have not been summarized yet.
pub(super) struct EventSummaries {
    shard: ShardId,
    pending: RefCell<BTreeMap<Event, Summary>>,
    /// The first tick that found pending events.
    pending_since: Cell<Option<u64>>,
}

impl EventSummaries {
    pub(super) fn new(shard: ShardId) -> EventSummaries {
        EventSummaries { shard, pending: RefCell::default(), pending_since: Cell::new(None) }
    }

    /// Counts one partition's event.
    pub(super) fn record(&self, event: Event, partition: &PartitionName, error: Option<&Error>) {
        let mut pending = self.pending.borrow_mut();
        let summary =
            pending.entry(event).or_insert_with(|| Summary { error: error.cloned(), ..Summary::default() });
        summary.count += 1;
        if summary.examples.len() < EXAMPLES_MAX && !summary.examples.contains(partition) {
            summary.examples.push(partition.clone());
        }
    }

    /// Writes the summaries once the oldest event has waited for the interval.
    pub(super) fn tick(&self, now_ticks: u64) {
        if self.pending.borrow().is_empty() {
            return;
        }
        match self.pending_since.get() {
            None => self.pending_since.set(Some(now_ticks)),
            Some(since) if now_ticks - since >= INTERVAL_TICKS => self.flush(),
            Some(_) => {}
        }
    }

    /// Writes the summaries now.
    pub(super) fn flush(&self) {
        self.pending_since.set(None);
        for (event, summary) in self.pending.take() {
            summary.log(self.shard, event);
        }
    }
}

impl Summary {
    /// A summary of one partition has the usual fields `topic`, `partition` and `group` instead of `examples`.
    fn log(&self, shard: ShardId, event: Event) {
        let only = self.examples.first().filter(|_| self.examples.len() == 1);
        let names: Vec<String> = self.examples.iter().map(ToString::to_string).collect();
        macro_rules! log_at {
            ($level:ident) => {
                tracing::$level!(
                    shard = shard.0,
                    count = self.count,
                    cause = event.cause,
                    topic = only.map(|name| display(name.topic())),
                    partition = only.map(PartitionName::partition),
                    group = only.map(|name| name.raft_group().0),
                    examples = only.is_none().then(|| display(names.join(","))),
                    error = self.error.as_ref().map(display),
                    "{}",
                    event.message
                )
            };
        }
        match event.severity {
            Severity::Info => log_at!(info),
            Severity::Warn => log_at!(warn),
            Severity::Error => log_at!(error),
        }
    }
}

/// Logs one partition's event at `debug` and counts it for its summary. The message is followed by either
/// `error = …` or fields for the `debug` line alone.
macro_rules! summarize {
    (@record $summaries:expr, $severity:ident, $name:expr, $message:literal, $error:expr, $($fields:tt)*) => {{
        use $crate::shard::event_summary::{Event, Severity};
        let name: &$crate::PartitionName = &$name;
        $crate::partition_name::log_partition!(debug, name, $($fields)* $message);
        $summaries.record(Event { message: $message, cause: None, severity: Severity::$severity }, name, $error);
    }};
    ($summaries:expr, $severity:ident, $name:expr, $message:literal, error = $error:expr) => {
        summarize!(@record $summaries, $severity, $name, $message, Some(&$error), error = %$error,)
    };
    ($summaries:expr, $severity:ident, $name:expr, $message:literal $(, $key:ident = $value:expr)*) => {
        summarize!(@record $summaries, $severity, $name, $message, None, $($key = $value,)*)
    };
}
pub(super) use summarize;
