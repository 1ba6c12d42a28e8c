//! The check that the open journal files are still those in the data directory. Writes to a deleted or replaced
//! file succeed, but the next start would not find them.

use super::Journal;
use flumen_io::{Access, File, IoBackend};
use flumen_model::{Code, Error};
use std::io::ErrorKind;

impl<B: IoBackend> Journal<B> {
    /// Fails the journal if one of its files was deleted, or if its directory was moved or replaced.
    pub async fn check_in_place(&self, backend: &B) {
        let open = self.files.borrow().clone();
        let mut files = open.iter().enumerate().filter_map(|(slot, file)| Some((slot, file.as_ref()?)));
        let mut gone =
            files.clone().find(|(_, file)| file.is_unlinked().is_ok_and(|is_unlinked| is_unlinked));
        if let Some((slot, file)) = files.next().filter(|_| gone.is_none()) {
            let is_replaced = match backend.open(&self.spec.file_path(slot), Access::READ).await {
                Ok(named) => matches!((named.identity(), file.identity()), (Ok(one), Ok(own)) if one != own),
                // Any other error proves nothing.
                Err(error) => error.kind() == ErrorKind::NotFound,
            };
            gone = is_replaced.then_some((slot, file));
        }
        // The journal itself may have removed the file meanwhile.
        if let Some((slot, _)) =
            gone.filter(|(slot, _)| self.files.borrow().get(*slot).is_some_and(Option::is_some))
        {
            let message = format!(
                "{} was deleted, moved or replaced while the node ran, so a restart would not find new records. A \
                 copy of a running node lacks its later records: stop a node before you move its directory",
                self.spec.file_path(slot).display()
            );
            self.fail(Error::new(Code::LogFailed, message));
        }
    }
}
