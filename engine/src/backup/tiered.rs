//! The backup of a tiered partition. It is an ordinary partition, so a restored node needs no object store.

use crate::metadata::MetadataView;
use crate::partition_snapshot;
use flumen_log::RaftGroupState;
use flumen_model::{Code, Error, Result};

/// A partition's snapshot as if all its records were local, or with `is_local_only` as if it had no others.
///
/// # Errors
/// The snapshot is invalid, or its leader has yet to find its objects after a data loss.
pub fn without_tiering(
    snapshot: RaftGroupState,
    view: &MetadataView,
    is_local_only: bool,
) -> Result<RaftGroupState> {
    let mut parts = partition_snapshot::split(&snapshot.machine)?;
    let state = parts.tiered.take();
    let topic = view.topic_by_id(snapshot.topic);
    if topic.is_some_and(|topic| topic.settings.is_tiered())
        && state.unwrap_or_default().predates_loss(snapshot.start.term)
    {
        return Err(Error::new(
            Code::NotReady,
            "the leader is looking for records in the object store; see `flumen tiering status`",
        ));
    }
    let Some(state) = state else { return Ok(snapshot) };
    let log_start = if is_local_only { snapshot.log_start } else { state.visible_start(snapshot.log_start) };
    Ok(RaftGroupState { log_start, machine: parts.encode(), ..snapshot })
}
