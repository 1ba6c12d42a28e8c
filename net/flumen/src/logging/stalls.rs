//! Notes that say why a subcommand is waiting. The client library logs the cause of a stall, and keeps
//! retrying.

use flumen_cli::print;
use std::fmt::Debug;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

/// Which stalls get a note.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StallNotes {
    All,
    /// For a subcommand that reports lost connections itself.
    ExceptUnreachable,
}

impl StallNotes {
    /// Prints these notes for the rest of the process, unless logging is already initialized.
    pub(crate) fn enable(self) {
        let stalls = Targets::new().with_target("flumen_client::stall", Level::WARN);
        let _ =
            tracing::subscriber::set_global_default(tracing_subscriber::registry().with(stalls).with(self));
    }
}

impl<S: Subscriber> Layer<S> for StallNotes {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut stall = StallFields::default();
        event.record(&mut stall);
        if *self == StallNotes::All || !stall.is_unreachable {
            print::note(&format!("note: still trying: {}", stall.cause));
        }
    }
}

#[derive(Default)]
struct StallFields {
    cause: String,
    is_unreachable: bool,
}

impl Visit for StallFields {
    fn record_bool(&mut self, field: &Field, value: bool) {
        self.is_unreachable |= field.name() == "is_unreachable" && value;
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if field.name() == "cause" {
            self.cause = format!("{value:?}");
        }
    }
}
