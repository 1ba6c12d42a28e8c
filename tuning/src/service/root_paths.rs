//! The tests of a path before a step of root trusts it. Without them, the service's user could make root give away
//! any directory, through a symbolic link or a line in the configuration.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const LINKS_MAX: usize = 8;

/// Whether only root decides which file a path names, and what that file contains.
pub fn is_written_only_by_root(file: &Path) -> bool {
    is_named_by_root(file) && file.metadata().is_ok_and(|found| is_closed_to_others(&found))
}

/// Whether only root decides where a path leads.
pub(super) fn is_named_by_root(path: &Path) -> bool {
    has_closed_parents(path, false, LINKS_MAX)
}

/// `is_parent` says that the path is itself a parent of the one that is tested.
fn has_closed_parents(path: &Path, is_parent: bool, links_left: usize) -> bool {
    path.ancestors().all(|part| {
        let is_parent = is_parent || part != path;
        match (fs::symlink_metadata(part), fs::read_link(part)) {
            (Err(_), _) => true,
            (Ok(link), Ok(target)) => {
                link.uid() == 0
                    && links_left > 0
                    && has_closed_parents(&part.with_file_name(target), is_parent, links_left - 1)
            }
            (Ok(found), Err(_)) => !is_parent || is_closed_to_others(&found),
        }
    })
}

/// An ACL that lets another user write also sets the group's bit.
fn is_closed_to_others(found: &Metadata) -> bool {
    found.uid() == 0 && found.mode() & 0o022 == 0
}
