//! The errors of segment file operations. A failed read is either corruption or a transient resource
//! shortage, and a failed write is either a full disk or a device failure.

use crate::shortage::{Shortage, ShortageError};
use flumen_model::{Code, Error};
use std::io;
use std::path::{Path, PathBuf};

/// The location and description of stored data that is corrupt or unreadable.
#[derive(Debug)]
pub(crate) struct ReadFault {
    pub(crate) file: PathBuf,
    pub(crate) position: u64,
    pub(crate) what: String,
    /// The resource shortage that caused the failure, if any. The data may then be intact.
    pub(crate) shortage: Option<Shortage>,
}

/// The result of a verified read.
pub(crate) type Checked<T> = Result<T, ReadFault>;

impl ReadFault {
    /// Corruption at a position.
    #[cold]
    pub(crate) fn new(file: &Path, position: u64, what: impl std::fmt::Display) -> ReadFault {
        ReadFault { file: file.to_owned(), position, what: what.to_string(), shortage: None }
    }

    /// A failed read. It counts as corruption, unless the cause is a resource shortage or a missing
    /// permission.
    #[cold]
    pub(crate) fn read(file: &Path, position: u64, error: &io::Error) -> ReadFault {
        let fault = match error.kind() {
            io::ErrorKind::NotFound => ReadFault::new(file, position, "the file is missing"),
            _ => ReadFault::new(file, position, format_args!("the read failed ({error})")),
        };
        let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
        ReadFault { shortage: error.shortage().or(is_denied.then_some(Shortage::Permission)), ..fault }
    }
}

impl From<ReadFault> for Error {
    fn from(fault: ReadFault) -> Error {
        let ReadFault { file, position, what, shortage } = fault;
        let file = file.display();
        if let Some(shortage) = shortage {
            let message = format!("failed to read {file}: the node lacks {shortage}; retry");
            return Error::new(Code::ReadFailed, message);
        }
        let message = format!(
            "{file} is corrupt at byte {position}: {what}; run `flumen check` and restore it from a replica"
        );
        Error::new(Code::Corrupt, message)
    }
}

/// The error for a failed write, fsync or directory operation.
#[cold]
pub(crate) fn write_failed(path: &Path, action: &str, error: &io::Error) -> Error {
    let code = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Code::DiskFull,
        _ => Code::LogFailed,
    };
    Error::new(code, format!("failed to {action} {}: {error}", path.display()))
}
