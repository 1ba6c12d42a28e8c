//! The check that the open journal files are still those in the data directory. Writes to a deleted or replaced
//! file succeed, but the next start would not find them.

use super::Journal;
use flumen_io::{File, IoBackend};
use flumen_model::{Code, Error};

impl<B: IoBackend> Journal<B> {
    /// Fails the journal if one of its files or their directory was deleted, moved or replaced.
    pub fn check_in_place(&self) {
        // An error proves nothing.
        let is_gone = |slot, file: &B::File| matches!(file.is_at(&self.spec.file_path(slot)), Ok(false));
        let gone = (self.files.borrow().iter().enumerate())
            .position(|(slot, file)| file.as_ref().is_some_and(|file| is_gone(slot, file)));
        if let Some(slot) = gone {
            let message = format!(
                "{} was deleted, moved or replaced while the node ran, so a restart would not find new records. A \
                 copy of a running node lacks its later records: stop a node before you move its directory",
                self.spec.file_path(slot).display()
            );
            self.fail(Error::new(Code::LogFailed, message));
        }
    }
}
