//! Listings and deletions in a directory. The library's listing is unordered, has no pages, and hides the
//! temporary files that a crash leaves.

use flumen_engine::tiering::LIST_NAMES_MAX;
use std::collections::BinaryHeap;
use std::io::{ErrorKind, Result};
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
    fn a_listing_comes_in_ordered_pages() {
        let root = tempfile::tempdir().unwrap();
        let names = Vec::from_iter((0..1200).map(|number| (format!("{number:04}#1"), 2)));
        names.iter().for_each(|(name, _)| std::fs::write(root.path().join(name), "ab").unwrap());
        assert_eq!(list(root.path(), "").unwrap(), names[..1000]);
        assert_eq!(list(root.path(), &names[999].0).unwrap(), names[1000..]);
    }
}
