//! The errors that interrupt the copy of a partition.

use flumen_model::{Error, Kind};

#[derive(Clone, Debug)]
pub(super) enum CopyError {
    /// The source has deleted records that the copy needs. Only `--accept-loss` continues it.
    Loss(String),
    Other(Error),
}

pub(super) type CopyResult<T> = Result<T, CopyError>;

impl CopyError {
    pub(super) fn message(&self) -> &str {
        match self {
            CopyError::Loss(message) => message,
            CopyError::Other(error) => &error.message,
        }
    }

    pub(super) fn is_transient(&self) -> bool {
        match self {
            CopyError::Loss(_) => false,
            CopyError::Other(error) => matches!(error.kind(), Kind::Retry | Kind::NotLeader | Kind::Closed),
        }
    }
}

impl From<Error> for CopyError {
    fn from(error: Error) -> CopyError {
        CopyError::Other(error)
    }
}
