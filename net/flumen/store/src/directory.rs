//! Listings, deletions and permissions in a directory. The library's listing is unordered, has no pages, and hides
//! the temporary files that a crash leaves. Its files are as open as the umask allows.

use flumen_engine::tiering::LIST_NAMES_MAX;
use std::collections::BinaryHeap;
use std::fs::Permissions;
use std::io::{ErrorKind, Result};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

pub(crate) fn list(folder: &Path, after: &str) -> Result<Vec<(String, u64)>> {
    let entries = match std::fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut first = BinaryHeap::new();
    for entry in entries {
        first.extend(entry?.file_name().into_string().ok().filter(|name| **name > *after));
        if first.len() > LIST_NAMES_MAX {
            first.pop();
        }
    }
    let with_size = |name| match std::fs::metadata(folder.join(&name)) {
        // A shorter page would end the listing.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok((name, 0)),
        found => Ok((name, found?.len())),
    };
    first.into_sorted_vec().into_iter().map(with_size).collect()
}

/// Takes a new object and its folders below `root` from the users outside their group, in which the nodes may be.
/// The outermost folder gets the cluster's claim before any record, so it covers an object while that is written.
pub(crate) fn close_to_others(root: &Path, key: &str) -> Result<()> {
    const OTHERS: u32 = 0o007;
    for path in Path::new(key).ancestors().filter(|path| path.parent().is_some()).map(|path| root.join(path))
    {
        let closed = std::fs::metadata(&path).and_then(|found| match found.permissions().mode() {
            mode if mode & OTHERS == 0 => Ok(()),
            mode => std::fs::set_permissions(&path, Permissions::from_mode(mode & !OTHERS)),
        });
        // Another node may own the folder or have deleted the object, and some shares have fixed modes.
        let is_expected =
            |kind| matches!(kind, ErrorKind::PermissionDenied | ErrorKind::NotFound | ErrorKind::Unsupported);
        closed.or_else(|error| if is_expected(error.kind()) { Ok(()) } else { Err(error) })?;
    }
    Ok(())
}

/// Deletes a file, and the folders of a topic that this leaves empty.
pub(crate) fn delete(root: &Path, key: &str) -> Result<()> {
    std::fs::remove_file(root.join(key))
        .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
    let mut folders = Path::new(key).ancestors().skip(1).take_while(|folder| folder.iter().count() > 2);
    let _ = folders.try_for_each(|folder| std::fs::remove_dir(root.join(folder)));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_and_its_folders_stay_open_only_to_their_group() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("a/b")).unwrap();
        std::fs::write(root.path().join("a/b/c"), "").unwrap();
        let paths = ["", "a", "a/b", "a/b/c"].map(|path| root.path().join(path));
        for (path, mode) in paths.iter().zip([0o755, 0o2775, 0o755, 0o644]) {
            std::fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
        }
        close_to_others(root.path(), "a/b/c").unwrap();
        let modes = paths.map(|path| path.metadata().unwrap().permissions().mode() & 0o7777);
        assert_eq!(modes, [0o755, 0o2770, 0o750, 0o640]);
    }

    #[test]
    fn a_listing_comes_in_ordered_pages() {
        let root = tempfile::tempdir().unwrap();
        let names = Vec::from_iter((0..1200).map(|number| (format!("{number:04}#1"), 2)));
        names.iter().for_each(|(name, _)| std::fs::write(root.path().join(name), "ab").unwrap());
        assert_eq!(list(root.path(), "").unwrap(), names[..1000]);
        assert_eq!(list(root.path(), &names[999].0).unwrap(), names[1000..]);
    }
}
