//! Exit codes, following sysexits(3), for scripts and systemd. The numbers are part of the public interface.

use flumen_model::{Code, Error, Kind};
use std::fmt::Write as _;
use std::process::ExitCode;

/// The program's exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Exit {
    /// Success.
    Ok = 0,
    /// The command line or a request is invalid.
    Usage = 64,
    /// Stored data is corrupt.
    Corrupt = 65,
    /// The node is unreachable or shutting down.
    Unavailable = 69,
    /// A bug.
    Internal = 70,
    /// A conditional append was refused.
    OffsetMismatch = 73,
    /// A disk or network error.
    Io = 74,
    /// A temporary failure; a retry may succeed.
    Retry = 75,
    /// An unsupported protocol version or data format.
    Format = 76,
    /// A permission is missing or a limit is reached.
    Limit = 77,
    /// The configuration is invalid.
    Config = 78,
}

impl Exit {
    /// All exit codes in order, each with its meaning and remedy.
    pub const ALL: &'static [(Exit, &'static str)] = &[
        (Exit::Ok, "done"),
        (Exit::Usage, "invalid command line or request"),
        (Exit::Corrupt, "acknowledged data is corrupt: run `flumen check`; a restart does not help"),
        (
            Exit::Unavailable,
            "the node is unreachable or shutting down: check that it is running, and check --server",
        ),
        (Exit::Internal, "internal error: please report it as a bug"),
        (Exit::OffsetMismatch, "the partition does not end at --expect-offset: the message names its end"),
        (Exit::Io, "disk or network error: see the message"),
        (
            Exit::Retry,
            "temporary failure (port or directory in use, address or mount not available yet): retry later",
        ),
        (Exit::Format, "unsupported data format or protocol version: install a newer version"),
        (Exit::Limit, "permission denied or limit reached: grant the permission or free resources"),
        (Exit::Config, "invalid configuration: see the message"),
    ];

    /// The exit code for an error from a request or from storage.
    pub fn of(error: &Error) -> Exit {
        match error.code {
            Code::Unsupported => Exit::Format,
            Code::OffsetMismatch => Exit::OffsetMismatch,
            Code::AuthenticationFailed
            | Code::TopicAuthorizationFailed
            | Code::GroupAuthorizationFailed
            | Code::TransactionalIdAuthorizationFailed
            | Code::ClusterAuthorizationFailed => Exit::Limit,
            Code::Tls | Code::SecurityDisabled => Exit::Config,
            Code::DiskFull | Code::LogFailed => Exit::Io,
            _ => match error.kind() {
                Kind::Retry | Kind::NotLeader => Exit::Retry,
                Kind::Invalid => Exit::Usage,
                Kind::Full => Exit::Limit,
                Kind::Corrupt => Exit::Corrupt,
                Kind::Closed => Exit::Unavailable,
            },
        }
    }

    /// The exit code for an error during startup. Some invalid settings are only detected on the machine
    /// itself.
    pub fn of_start(error: &Error) -> Exit {
        if error.code == Code::InvalidSetting { Exit::Config } else { Exit::of(error) }
    }

    /// The number.
    pub fn number(self) -> u8 {
        self as u8
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit.number())
    }
}

/// The codes as text, for `flumen --help`.
pub fn help() -> String {
    let mut text = String::from("Exit codes:\n");
    for (exit, meaning) in Exit::ALL {
        let _ = writeln!(text, "  {:>2}  {meaning}", exit.number());
    }
    text.push_str(
        "`flumen tune check` exits with 3 if a check fails, and with 1 for a warning under --strict. \
         `flumen bench` exits with 1 if a target is missed, and with 2 if the run fails.",
    );
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_error_code_has_an_exit_code_of_the_table() {
        for &code in Code::ALL {
            let exit = Exit::of(&Error::new(code, "x"));
            assert!(Exit::ALL.iter().any(|(listed, _)| *listed == exit), "{code:?}");
            assert_ne!(exit, Exit::Ok, "{code:?}");
        }
    }

    #[test]
    fn permanent_and_temporary_failures_have_different_exit_codes() {
        assert_eq!(Exit::of(&Error::new(Code::Corrupt, "x")).number(), 65);
        assert_eq!(Exit::of(&Error::new(Code::NotReady, "x")).number(), 75);
        assert_eq!(Exit::of(&Error::new(Code::UnknownTopic, "x")).number(), 64);
        assert_eq!(Exit::of(&Error::new(Code::Unsupported, "x")).number(), 76);
    }

    #[test]
    fn the_help_names_every_code() {
        let text = help();
        for (exit, _) in Exit::ALL {
            assert!(text.contains(&format!(" {}  ", exit.number())), "{exit:?}");
        }
    }
}
