//! Signal handling. SIGTERM and SIGINT request a shutdown, and SIGHUP reloads the configuration and the
//! certificates. Other signals that are sent routinely (log rotation, timers) are ignored. The
//! rest keep their default action: SIGQUIT and SIGABRT dump core.

use flumen_model::{Code, Error, Result};
use signal_hook::consts::{
    SIGALRM, SIGHUP, SIGINT, SIGIO, SIGPROF, SIGTERM, SIGUSR1, SIGUSR2, SIGVTALRM, SIGXFSZ,
};
use signal_hook::flag;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Signals that would terminate the process by default, and mean nothing to a node. Exceeding the file size
/// limit (SIGXFSZ) shows up as a failed write. Rust's runtime already ignores SIGPIPE.
const IGNORED_SIGNALS: [i32; 7] = [SIGUSR1, SIGUSR2, SIGALRM, SIGVTALRM, SIGPROF, SIGIO, SIGXFSZ];

/// The most recent ignored signal; 0 if none.
static LAST_IGNORED: AtomicUsize = AtomicUsize::new(0);

/// Returns a flag that SIGTERM and SIGINT set. A second signal terminates the process immediately.
pub(crate) fn stop_on_signals() -> Result<Arc<AtomicBool>> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGTERM, SIGINT] {
        let armed = flag::register_conditional_shutdown(signal, 1, stop.clone());
        armed.and_then(|_| flag::register(signal, stop.clone())).map_err(unhandled)?;
    }
    Ok(stop)
}

/// Installs handlers so that the ignored signals do not terminate the process.
pub(super) fn ignore_routine_signals() -> Result<()> {
    IGNORED_SIGNALS.into_iter().try_for_each(|signal| {
        flag::register_usize(signal, &LAST_IGNORED, signal as usize).map(drop).map_err(unhandled)
    })
}

/// Returns a new flag that SIGHUP sets.
pub(super) fn reload_flag() -> Result<Arc<AtomicBool>> {
    let reload = Arc::new(AtomicBool::new(false));
    flag::register(SIGHUP, reload.clone()).map_err(unhandled)?;
    Ok(reload)
}

/// Logs the first ignored signal, because its sender may have expected an effect.
pub(super) fn log_ignored_signal() {
    static EXPLAINED: AtomicBool = AtomicBool::new(false);
    let last = LAST_IGNORED.load(Ordering::Relaxed);
    if last != 0 && !EXPLAINED.swap(true, Ordering::Relaxed) {
        let signal = signal_hook::low_level::signal_name(last as i32).unwrap_or("a signal");
        tracing::info!("ignored {signal}; SIGHUP reloads the configuration");
    }
}

fn unhandled(error: io::Error) -> Error {
    Error::new(Code::Unsupported, format!("failed to install signal handlers: {error}"))
}
