//! Conversion of I/O errors into Flumen errors, with a code and a description of the failed action. The
//! operating system's message is always kept.

use flumen_model::error::{Code, Error};
use std::fmt::Display;
use std::io;

/// Wraps an I/O error, prefixed with `what`.
pub(crate) fn failed(what: impl Display, error: io::Error) -> Error {
    let code = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Code::DiskFull,
        io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock => Code::Timeout,
        io::ErrorKind::UnexpectedEof
        | io::ErrorKind::BrokenPipe
        | io::ErrorKind::ConnectionRefused
        | io::ErrorKind::ConnectionReset
        | io::ErrorKind::ConnectionAborted => Code::Closed,
        io::ErrorKind::Unsupported => Code::Unsupported,
        _ => Code::InvalidSetting,
    };
    Error::new(code, format!("{what}: {error}"))
}
