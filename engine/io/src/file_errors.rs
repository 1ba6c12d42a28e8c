//! A core's record of its failed file operations, for [`crate::IoBackend::has_device_error`]. The layers
//! above keep an I/O error only as a message, so it is classified here, where it still has its number.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};

/// The errors of a broken device or filesystem. A lack of space, descriptors or permissions is none.
const DEVICE_ERRORS: [i32; 9] = [
    libc::EIO,
    libc::ENXIO,
    libc::ENODEV,
    libc::EROFS,
    libc::ENODATA,
    libc::ENOLINK,
    libc::EBADMSG,
    libc::EUCLEAN,
    libc::EREMOTEIO,
];
/// Callers expect these, so they must not hide an earlier error.
const ORDINARY_ERRORS: [i32; 3] = [libc::ENOENT, libc::EEXIST, libc::ENOTEMPTY];
const ERRORS_MAX: usize = 256;

/// The paths and error numbers, the latest first.
#[derive(Default)]
pub(crate) struct FileErrors(RefCell<VecDeque<(PathBuf, i32)>>);

impl FileErrors {
    #[cold]
    pub(crate) fn record(&self, path: &Path, error: &io::Error) {
        if let Some(number) = error.raw_os_error()
            && !ORDINARY_ERRORS.contains(&number)
        {
            let mut errors = self.0.borrow_mut();
            errors.truncate(ERRORS_MAX - 1);
            errors.push_front((path.to_owned(), number));
        }
    }

    pub(crate) fn has_device_error(&self, dir: &Path) -> bool {
        let errors = self.0.borrow();
        let latest = errors.iter().find(|(path, _)| path.starts_with(dir));
        latest.is_some_and(|(_, number)| DEVICE_ERRORS.contains(number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_unexpected_error_in_a_directory_decides_by_its_number() {
        let errors = FileErrors::default();
        let after = |path: &str, error| {
            errors.record(Path::new(path), &error);
            errors.has_device_error(Path::new("/a"))
        };
        let os_error = io::Error::from_raw_os_error;
        assert!(!after("/a/x", io::Error::other("(os error 5)")));
        assert!(!after("/ab/x", os_error(libc::EIO)));
        assert!(after("/a/x", os_error(libc::EIO)));
        assert!(after("/a/y", os_error(libc::ENOENT)));
        assert!(after("/b/x", os_error(libc::ENOSPC)));
        assert!(!after("/a/y", os_error(libc::EACCES)));
    }
}
