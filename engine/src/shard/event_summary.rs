//! Log summaries of events that can hit all partitions at once, such as a failover.
//!
//! Each partition's event is logged at `debug`. At the event's own level, a shard writes about one line per
//! second, event and cause, with the count and a few example partitions. The summaries have no task or timer:
//! the Raft tick writes them, or the free space check on a shard without Raft timers.

use crate::PartitionName;
use flumen_model::{Error, ShardId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use tracing::Level;

/// Events are collected for this many Raft ticks: one second.
const INTERVAL_TICKS: u64 = 100;
/// The number of partitions that a summary names.
const EXAMPLES_MAX: usize = 3;

/// The level of a summary.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    Info,
    Warn,
    Error,
}

impl Severity {
    pub(crate) const fn level(self) -> Level {
        match self {
            Severity::Info => Level::INFO,
            Severity::Warn => Level::WARN,
            Severity::Error => Level::ERROR,
        }
    }
}

/// A kind of event. Events that are equal share a summary.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Event {
    pub(crate) message: &'static str,
    pub(crate) cause: Option<&'static str>,
    pub(crate) severity: Severity,
}

/// The events of one kind since the last flush.
pub(crate) struct Summary {
    pub(crate) shard: ShardId,
    pub(crate) event: Event,
    pub(crate) count: u64,
    pub(crate) examples: Vec<PartitionName>,
    /// The error of the first example.
    pub(crate) error: Option<Error>,
    log: Box<dyn Fn(&Summary)>,
}

/// Logs a summary. A summary of one partition has the usual fields `topic`, `partition` and `group` instead
/// of `examples`, and the extra fields that are given. This is a macro so that the line has the log target of
/// the module that calls it.
macro_rules! log_summary {
    ($severity:ident, $summary:expr $(, $key:ident)*) => {{
        use $crate::shard::event_summary::{Severity, Summary};
        let Summary { shard, event, count, examples, error, .. } = $summary;
        let only = examples.first().filter(|_| examples.len() == 1);
        let names: Vec<String> = examples.iter().map(ToString::to_string).collect();
        tracing::event!(
            Severity::$severity.level(),
            shard = shard.0,
            count,
            cause = event.cause,
            topic = only.map(|name| display(name.topic())),
            partition = only.map($crate::PartitionName::partition),
            group = only.map(|name| name.raft_group().0),
            examples = only.is_none().then(|| display(names.join(","))),
            error = error.as_ref().map(display),
            $($key = only.map(|_| $key),)*
            "{}",
            event.message
        )
    }};
}
pub(crate) use log_summary;

/// The events of one shard that have not been summarized yet.
pub(crate) struct EventSummaries {
    shard: ShardId,
    pending: RefCell<BTreeMap<Event, Summary>>,
    /// The first tick that found pending events.
    pending_since: Cell<Option<u64>>,
}

impl EventSummaries {
    pub(crate) fn new(shard: ShardId) -> EventSummaries {
        EventSummaries { shard, pending: RefCell::default(), pending_since: Cell::new(None) }
    }

    /// Counts one partition's event, for a summary with this module's log target.
    pub(crate) fn record(&self, event: Event, partition: &PartitionName, error: Option<&Error>) {
        self.record_with(event, partition, error, |summary| match summary.event.severity {
            Severity::Info => log_summary!(Info, summary),
            Severity::Warn => log_summary!(Warn, summary),
            Severity::Error => log_summary!(Error, summary),
        });
    }

    /// Counts one partition's event, for a summary that the latest event's `log` writes.
    pub(crate) fn record_with(
        &self,
        event: Event,
        partition: &PartitionName,
        error: Option<&Error>,
        log: impl Fn(&Summary) + Copy + 'static,
    ) {
        let mut pending = self.pending.borrow_mut();
        let summary = pending.entry(event).or_insert_with(|| Summary {
            shard: self.shard,
            event,
            count: 0,
            examples: Vec::new(),
            error: error.cloned(),
            log: Box::new(log),
        });

        // `log` holds the event's extra fields, and a summary shows those of the latest event.
        summary.log = Box::new(log);
        summary.count += 1;
        if summary.examples.len() < EXAMPLES_MAX && !summary.examples.contains(partition) {
            summary.examples.push(partition.clone());
        }
    }

    /// Writes the summaries once the oldest event has waited for the interval.
    pub(crate) fn tick(&self, now_ticks: u64) {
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
    pub(crate) fn flush(&self) {
        self.pending_since.set(None);
        for summary in self.pending.take().values() {
            (summary.log)(summary);
        }
    }
}

/// Logs one partition's event at `debug` and counts it for its summary. The message is followed by either
/// `error = …` or numeric fields, which a summary of one partition repeats. Both lines have the caller's log
/// target, so a `log_level` filter for that module applies to the summary too.
macro_rules! summarize {
    (
        @record $summaries:expr, $severity:ident, $name:expr, $message:literal, $error:expr,
        [$($key:ident)*], $($fields:tt)*
    ) => {{
        use $crate::shard::event_summary::{Event, Severity};
        let name: &$crate::PartitionName = &$name;
        $crate::partition_name::log_partition!(debug, name, $($fields)* $message);
        let event = Event { message: $message, cause: None, severity: Severity::$severity };
        $summaries.record_with(event, name, $error, move |summary| {
            $crate::shard::event_summary::log_summary!($severity, summary $(, $key)*)
        });
    }};
    ($summaries:expr, $severity:ident, $name:expr, $message:literal, error = $error:expr) => {
        summarize!(@record $summaries, $severity, $name, $message, Some(&$error), [], error = %$error,)
    };
    ($summaries:expr, $severity:ident, $name:expr, $message:literal $(, $key:ident = $value:expr)*) => {{
        $(let $key = $value;)*
        summarize!(@record $summaries, $severity, $name, $message, None, [$($key)*], $($key = $key,)*)
    }};
}
pub(crate) use summarize;
