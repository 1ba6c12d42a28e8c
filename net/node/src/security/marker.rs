//! The empty files that mark a data directory as one that needs security. Unlike the metadata, they are
//! readable before a node opens any port, and without a quorum.

use crate::directory::failed;
use flumen_io::{Access, IoBackend};
use flumen_model::{Code, Error, Result};
use std::io::ErrorKind;
use std::path::Path;

/// The common prefix of the files' names.
pub(crate) const PREFIX: &str = "security-";

/// The reason why a directory needs security.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Marker {
    /// It was formatted with security, and has not learned the mode of its cluster yet.
    New,
    /// The last mode that it knew was enforce.
    Enforced,
}

impl Marker {
    /// In order of precedence, since a crash in [`store`] may leave both.
    const ALL: [Marker; 2] = [Marker::Enforced, Marker::New];

    fn file_name(self) -> &'static str {
        match self {
            Marker::New => "security-new",
            Marker::Enforced => "security-enforced",
        }
    }

    /// The marker among the names of a directory's files.
    pub(crate) fn among(names: &[String]) -> Option<Marker> {
        Marker::ALL.into_iter().find(|marker| names.iter().any(|name| name == marker.file_name()))
    }

    /// The error for a node without security.
    pub(crate) fn refusal(self, data: &Path) -> Error {
        let data = data.display();
        let message = match self {
            Marker::New => format!(
                "{data} was created with security; start the node with --security FOLDER, or give it an \
                 empty directory"
            ),
            Marker::Enforced => format!(
                "{data} belongs to a node or cluster that enforces security; start the node with --security \
                 FOLDER (to run without it, then run `flumen security off`)"
            ),
        };
        Error::new(Code::InvalidSetting, message)
    }
}

/// Keeps a node without security from starting on a directory with these file names, if that needs security.
///
/// # Errors
/// [`Code::InvalidSetting`], with the remedy.
pub fn refuse_without_security(data: &Path, names: &[String]) -> Result<()> {
    Marker::among(names).map_or(Ok(()), |marker| Err(marker.refusal(data)))
}

/// Durably replaces the marker. The new one exists before the old one is removed.
pub(crate) async fn store<B: IoBackend>(backend: &B, data: &Path, marker: Option<Marker>) -> Result<()> {
    let sync = async || backend.sync_dir(data).await.map_err(|error| failed("failed to fsync", data, &error));
    if let Some(marker) = marker {
        let path = data.join(marker.file_name());
        backend
            .open(&path, Access::WRITE)
            .await
            .map_err(|error| failed("failed to create", &path, &error))?;
        sync().await?;
    }
    for other in Marker::ALL.into_iter().filter(|other| Some(*other) != marker) {
        let path = data.join(other.file_name());
        match backend.remove_file(&path).await {
            Ok(()) => sync().await?,
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(failed("failed to remove", &path, &error)),
        }
    }
    Ok(())
}
