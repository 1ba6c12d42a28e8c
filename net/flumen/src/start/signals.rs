//! What signals mean. SIGTERM and SIGINT ask for an end. What people and tools send by habit (log rotation, a closed
//! terminal, timers) is no reason for a node to end. The rest is left to the kernel: SIGQUIT and SIGABRT leave a core dump.

use flumen_model::{Code, Error, Result};
use signal_hook::consts::{
    SIGALRM, SIGHUP, SIGINT, SIGIO, SIGPROF, SIGTERM, SIGUSR1, SIGUSR2, SIGVTALRM, SIGXFSZ,
};
use signal_hook::flag;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Signals that would end the process and mean nothing to a node. A file that may not grow (SIGXFSZ) shows as a write
/// that fails; SIGPIPE is ignored from the start.
const IGNORED_SIGNALS: [i32; 8] = [SIGHUP, SIGUSR1, SIGUSR2, SIGALRM, SIGVTALRM, SIGPROF, SIGIO, SIGXFSZ];

/// The last of them that came; 0 is none.
static LAST_IGNORED: AtomicUsize = AtomicUsize::new(0);

/// SIGTERM and SIGINT ask for an end; a second one ends at once.
pub(crate) fn stop_on_signals() -> Result<Arc<AtomicBool>> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGTERM, SIGINT] {
        let armed = flag::register_conditional_shutdown(signal, 1, stop.clone());
        armed.and_then(|_| flag::register(signal, stop.clone())).map_err(unhandled)?;
    }
    Ok(stop)
}

/// From now on signals that mean nothing to a node do not end it.
pub(super) fn ignore_routine_signals() -> Result<()> {
    for signal in IGNORED_SIGNALS {
        flag::register_usize(signal, &LAST_IGNORED, signal as usize).map_err(unhandled)?;
    }
    Ok(())
}

/// Says so once when one of them came: somebody may have expected something.
pub(super) fn log_ignored_signal() {
    static EXPLAINED: AtomicBool = AtomicBool::new(false);
    let last = LAST_IGNORED.load(Ordering::Relaxed);
    if last != 0 && !EXPLAINED.swap(true, Ordering::Relaxed) {
        let signal = signal_hook::low_level::signal_name(last as i32).unwrap_or("a signal");
        tracing::info!("{signal} changes nothing: the node goes on, and a new configuration needs a restart");
    }
}

fn unhandled(error: io::Error) -> Error {
    Error::new(Code::Unsupported, format!("signals cannot be handled: {error}"))
}
