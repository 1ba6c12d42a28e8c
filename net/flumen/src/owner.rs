//! The owner of the files that a command creates in a data directory. The service cannot use files of root.

use flumen_model::{Code, Error, Result};
use rustix::process::geteuid;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Makes root create files as the owner of a data directory, and returns whether it does. Call it before the
/// process starts a thread that writes there.
pub(crate) fn create_files_as_owner_of(data: &Path) -> bool {
    let Some(directory) = data.metadata().ok().filter(|found| found.uid() != 0 && geteuid().is_root()) else {
        return false;
    };
    let changed = flumen_io::create_files_as(directory.uid(), directory.gid());
    if let Err(error) = &changed {
        tracing::warn!(%error, data = %data.display(),
            "failed to create files as the directory's owner; run `chown -R` on it before that user starts the node");
    }
    changed.is_ok()
}

/// Refuses to add journals that the node could not open, because another user would own them.
pub(crate) fn require_owner(data: &Path) -> Result<()> {
    let is_acting_as_owner = create_files_as_owner_of(data);
    let message = match data.join("shard-00").metadata().map(|metadata| metadata.uid()) {
        Ok(owner) if is_acting_as_owner || owner == geteuid().as_raw() => return Ok(()),
        Ok(owner) => format!(
            "the node in {} runs as another user; run this command with sudo -u '#{owner}'",
            data.display()
        ),
        Err(error) => format!(
            "failed to find a node in {}: {error}; check its mount, and list new directories last",
            data.display()
        ),
    };
    Err(Error::new(Code::InvalidRequest, message))
}
