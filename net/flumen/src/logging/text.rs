//! The text log format: `tracing_subscriber`'s, except that a moved module keeps its path of 0.1.1.

use flumen_config::log_targets::Target;
use std::fmt;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::{Format, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

pub(super) struct TextFormat;

impl<S, N> FormatEvent<S, N> for TextFormat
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
        let Target { previous, module, .. } = Target::of_module(event.metadata().target());
        let mut line = String::new();
        Format::default().with_ansi(writer.has_ansi_escapes()).format_event(
            context,
            Writer::new(&mut line),
            event,
        )?;
        // The target precedes the message and the fields.
        writer.write_str(&line.replacen(module, previous, 1))
    }
}
