//! `flumen backup`: copies a running node or cluster into the data directory of a standalone node. Repeated
//! runs are incremental, and each takes effect as a whole or not at all.

mod continuity;
mod cut;
mod destination;
mod earlier;
pub(crate) mod label;
mod run;
mod source;

pub use label::Label;

use crate::NodeConfig;
use crate::directory::claim_directory;
use crate::security::marker::{self, Marker};
use destination::Destination;
use flumen_engine::backup::BackupSource;
use flumen_engine::metadata::MetadataView;
use flumen_io::IoBackend;
use flumen_model::security::SecurityMode;
use flumen_model::{Code, Error, Result, UnixMillis};
use run::{CUTS_MAX, REPEAT, Run};
use std::collections::BTreeSet;

/// The result of a backup run.
pub struct BackupOutcome {
    /// The metadata that the run has copied.
    pub view: MetadataView,
    /// The run has copied every record that the source had at this time.
    pub moment: UnixMillis,
    /// The exceptions: partitions, as `topic/number`.
    pub missing: Vec<(String, Error)>,
    /// Topics that were deleted before they were copied.
    pub deleted: BTreeSet<String>,
    /// Topics that the source has deleted, and that the backup keeps, by their names there.
    pub kept: BTreeSet<String>,
    /// A node would start from this run. It is false only if partitions are missing.
    pub is_committed: bool,
    /// The time of the backup that the directory had before.
    pub previous: Option<UnixMillis>,
    /// Term ids could not show that the source continues the history of that backup.
    pub is_history_unproven: bool,
}

/// Creates or updates a backup in the data directory of `config`.
///
/// # Errors
/// The directory holds something else, the source fails, or the disk fails. An earlier backup stays intact.
pub async fn back_up<B: IoBackend>(
    backend: &B,
    config: &NodeConfig,
    source: &mut dyn BackupSource,
) -> Result<BackupOutcome> {
    let (_lock, names) = claim_directory(backend, config).await.map_err(|error| in_use(config, error))?;
    let mut attempts_left = CUTS_MAX;
    let (destination, outcome) = loop {
        attempts_left -= 1;
        let view = cut::current_view(source).await?;
        let of = view.identity().map(|identity| identity.cluster).unwrap_or_default();
        let destination = Box::pin(Destination::open(backend, config, of)).await?;
        let failed = match destination.write(Box::pin(Run::new(&destination, source).copy(view))).await {
            Ok(outcome) if outcome.is_committed => break (destination, outcome),
            failed => failed,
        };
        Box::pin(destination.discard()).await;
        if attempts_left == 0 || !failed.as_ref().is_err_and(|error| error.code == REPEAT) {
            return failed;
        }
    };
    // The marker is set before the metadata that needs it, and removed after that is replaced.
    if is_enforcing(&outcome.view) {
        marker::store(backend, &config.data, Some(Marker::Enforced)).await?;
    }
    destination.commit(outcome.moment, outcome.missing.len()).await?;
    if !is_enforcing(&outcome.view) && Marker::among(&names).is_some() {
        marker::store(backend, &config.data, None).await?;
    }
    Ok(outcome)
}

fn is_enforcing(view: &MetadataView) -> bool {
    view.security().mode() == Some(SecurityMode::Enforce)
}

/// An operator who names a running node's directory meant it as the source, and must not be told to stop the
/// node.
fn in_use(config: &NodeConfig, error: Error) -> Error {
    let message = format!(
        "{} is in use by a node, a check or another backup; pass the directory to copy to, and the \
         source node with --server",
        config.data.display()
    );
    if error.code == Code::Busy { Error::new(error.code, message) } else { error }
}
