//! The signals that end `flumen dev`. None ends the process at once, because it has files to delete.

use flumen_model::{Code, Error, Result};
use rustix::process::Signal;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;

pub(super) struct Signals(SignalsInfo<WithRawSiginfo>);

pub(super) struct Interruption {
    pub(super) signal: Signal,
    /// The terminal sends Ctrl-C to the whole process group.
    pub(super) is_ctrl_c: bool,
}

impl Signals {
    pub(super) fn install() -> Result<Signals> {
        SignalsInfo::new([SIGHUP, SIGINT, SIGTERM]).map(Signals).map_err(|error| {
            Error::new(Code::LimitReached, format!("failed to install signal handlers: {error}"))
        })
    }

    /// The next signal that has arrived. It does not wait.
    pub(super) fn take(&mut self) -> Option<Interruption> {
        let info = self.0.pending().next()?;
        let signal = Signal::from_named_raw(info.si_signo)?;
        // A positive code means that the kernel sent it, and not a process.
        Some(Interruption { signal, is_ctrl_c: signal == Signal::INT && info.si_code > 0 })
    }
}
