//! The settings and the commit error of a transactional producer.

use crate::core::producer::ProducerSettings;
use flumen_model::{Code, Error, Result};
use flumen_wire::Acks;
use std::fmt;
use std::time::Duration;

/// The settings of a transactional producer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionSettings {
    /// The transactional id. Keep it across restarts: a new producer fences the earlier ones of its id, and
    /// aborts their transaction.
    pub id: String,
    /// The nodes abort a transaction that is open for longer. Until then it holds back its partitions'
    /// consumers.
    pub timeout: Duration,
    /// How records are batched. Idempotence and quorum acks must stay on.
    pub producer: ProducerSettings,
}

impl TransactionSettings {
    /// The default settings, with a timeout of one minute.
    pub fn new(id: &str) -> TransactionSettings {
        TransactionSettings {
            id: id.to_owned(),
            timeout: Duration::from_secs(60),
            producer: ProducerSettings::default(),
        }
    }

    pub(crate) fn check(&self) -> Result<()> {
        match self.producer.idempotence && self.producer.acks == Acks::Quorum {
            true => Ok(()),
            false => Err(Error::new(
                Code::InvalidSetting,
                "transactions need idempotence and quorum acks; keep their defaults",
            )),
        }
    }
}

/// Why a commit has not succeeded, and what to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommitError {
    /// The transaction is aborted. Begin a new one.
    Aborted(Error),
    /// The coordinator did not respond within the delivery timeout. Commit again to learn the outcome.
    Unknown(Error),
    /// The producer is unusable, usually because a newer one has its id. The transaction is committed or
    /// aborted as a whole; a new subscriber starts at the matching offsets.
    Fatal(Error),
}

// A `From` for `Error` would break the type inference of existing programs.
impl CommitError {
    /// The underlying error.
    pub fn into_cause(self) -> Error {
        let (CommitError::Aborted(cause) | CommitError::Unknown(cause) | CommitError::Fatal(cause)) = self;
        cause
    }
}

impl fmt::Display for CommitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CommitError::Aborted(cause) => write!(f, "the transaction was aborted: {cause}"),
            CommitError::Unknown(cause) => write!(f, "the outcome of the transaction is unknown: {cause}"),
            CommitError::Fatal(cause) => write!(f, "the transactional producer has failed: {cause}"),
        }
    }
}

impl std::error::Error for CommitError {}
