//! A log capture for tests. The subscriber is global, because a per-thread one can lose events when another
//! test's thread caches a callsite as disabled. It only records on threads that have called [`capture`], and
//! the simulated machine runs on the test's own thread.

use std::cell::RefCell;
use std::collections::BTreeMap;
use tracing::field::Field;
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, span};

/// One log event.
#[derive(Debug)]
pub struct Line {
    pub level: Level,
    pub target: &'static str,
    fields: BTreeMap<&'static str, String>,
}

impl Line {
    /// The value of a field such as `message`; empty if the event has none.
    pub fn get(&self, key: &str) -> &str {
        self.fields.get(key).map_or("", |value| value.trim_matches('"'))
    }
}

thread_local! {
    static LINES: RefCell<Option<Vec<Line>>> = const { RefCell::new(None) };
}

/// Starts capturing this thread's log.
pub fn capture() {
    // Only the first call in the process succeeds.
    let _ = tracing::subscriber::set_global_default(Capture);
    LINES.set(Some(Vec::new()));
}

/// The events since [`capture`] or the last call.
pub fn take() -> Vec<Line> {
    LINES.with_borrow_mut(|lines| std::mem::take(lines.as_mut().expect("the log is being captured")))
}

struct Capture;

impl tracing::Subscriber for Capture {
    fn register_callsite(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::sometimes()
    }

    fn enabled(&self, _: &Metadata<'_>) -> bool {
        LINES.try_with(|lines| lines.borrow().is_some()).unwrap_or(false)
    }

    fn event(&self, event: &Event<'_>) {
        let mut fields = BTreeMap::new();
        event.record(&mut |field: &Field, value: &dyn std::fmt::Debug| {
            fields.insert(field.name(), format!("{value:?}"));
        });
        let line = Line { level: *event.metadata().level(), target: event.metadata().target(), fields };
        LINES.with_borrow_mut(|lines| lines.as_mut().map(|lines| lines.push(line)));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
