//! The JSON log format: `tracing_subscriber`'s, except that `target` is an event's target in 0.1.0 and
//! `module` its module in 0.1.1.

use flumen_config::log_targets::Target;
use std::fmt;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::{Format, Json, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// Formats an event as one JSON object on one line.
pub(super) struct JsonFormat(Format<Json>);

impl JsonFormat {
    pub(super) fn new() -> JsonFormat {
        JsonFormat(Format::default().json().flatten_event(true).with_current_span(false))
    }
}

impl<S, N> FormatEvent<S, N> for JsonFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut line = String::new();
        self.0.format_event(context, Writer::new(&mut line), event)?;
        // The library has no hook for the target. It writes that key last, and module paths need no escaping.
        match line.strip_suffix(&format!("\"target\":\"{}\"}}\n", event.metadata().target())) {
            Some(fields) => {
                let Target { released, previous: module, .. } = Target::of(event.metadata());
                writeln!(writer, "{fields}\"target\":\"{released}\",\"module\":\"{module}\"}}")
            }
            // A dependency's event that came through the `log` crate.
            None => writer.write_str(&line),
        }
    }
}
