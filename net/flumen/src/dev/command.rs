//! The user's command, which `flumen dev` runs against its nodes.

use super::POLL_INTERVAL;
use super::cluster::Endpoints;
use super::signals::Signals;
use crate::command_watchdog::Watchdog;
use flumen_cli::print;
use flumen_model::{Code, Error, Result};
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::{OsStr, OsString};
use std::io::ErrorKind;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitCode};
use std::time::{Duration, Instant};

/// How long the command may take to exit after a signal that was passed on.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// The exit codes of a shell.
const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;
const SIGNAL_BASE: u8 = 128;

/// Runs the command, and returns its exit code. It is killed if `check_nodes` fails. Processes that it leaves
/// behind are killed too.
pub(super) fn run(
    program: &OsStr,
    arguments: &[OsString],
    endpoints: &Endpoints,
    signals: &mut Signals,
    check_nodes: impl Fn() -> Result<()>,
) -> Result<ExitCode> {
    if let Some(interruption) = signals.take() {
        return Ok(code_of_signal(interruption.signal.as_raw()));
    }
    let mut command = Command::new(program);
    command
        .args(arguments)
        .env("KAFKA_BOOTSTRAP_SERVERS", &endpoints.kafka)
        .env("FLUMEN_SERVER", &endpoints.native)
        .env_remove("FLUMEN_CONTEXT")
        .env_remove("FLUMEN_CREDENTIALS");

    let watchdog = Watchdog::start()?;
    let started = watchdog.run(&mut command, |child| {
        let result = wait(child, signals, check_nodes);
        watchdog.kill_commands();
        Ok(result)
    });
    started.unwrap_or_else(|error| {
        print::report_error(&format!("failed to run {}: {error}", program.display()));
        Ok(ExitCode::from(if error.kind() == ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE }))
    })
}

fn wait(mut child: Child, signals: &mut Signals, check_nodes: impl Fn() -> Result<()>) -> Result<ExitCode> {
    let mut deadline = None;
    while deadline.is_none_or(|deadline| Instant::now() < deadline) {
        let status = child
            .try_wait()
            .map_err(|error| Error::new(Code::Closed, format!("failed to wait for the command: {error}")))?;
        if let Some(status) = status {
            let code = ExitCode::from(status.code().unwrap_or_default() as u8);
            return Ok(status.signal().map_or(code, code_of_signal));
        }
        // The command has received Ctrl-C too, and a debugger or an interpreter continues after it.
        if let Some(interruption) = signals.take().filter(|interruption| !interruption.is_ctrl_c) {
            // A command that this fails to reach is killed at the deadline.
            let _ = kill_process(Pid::from_child(&child), interruption.signal);
            deadline.get_or_insert(Instant::now() + GRACE_PERIOD);
        }
        check_nodes()?;
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(code_of_signal(Signal::KILL.as_raw()))
}

fn code_of_signal(signal: i32) -> ExitCode {
    ExitCode::from(SIGNAL_BASE + signal as u8)
}
