//! File descriptor exhaustion (`EMFILE`), either as a random fault or from a limit that a test sets. The
//! failed operation has no effect, and a retry may succeed.

use super::disk::Disk;
use super::world::MemWorld;
use std::io;
use std::path::Path;

impl Disk {
    /// Every operation that opens a file or directory calls this first.
    pub(super) fn take_descriptor(&self, path: &Path) -> io::Result<()> {
        match self.open_fails(path) || self.open.values().sum::<usize>() >= self.descriptors_max {
            true => Err(io::Error::from_raw_os_error(libc::EMFILE)),
            false => Ok(()),
        }
    }
}

impl MemWorld {
    /// Limits the number of open files. At the limit, no file can be opened and no directory listed or
    /// synced.
    pub fn set_descriptors_max(&self, max: usize) {
        self.0.disk.borrow_mut().descriptors_max = max;
    }

    /// The number of open files.
    pub fn descriptors(&self) -> usize {
        self.0.disk.borrow().open.values().sum()
    }
}

#[cfg(test)]
mod tests {
    use crate::mem::{MemBackend, MemMachine, MemWorld};
    use crate::{Access, IoBackend, Machine};
    use std::io;
    use std::path::Path;

    fn is_refused<T>(result: io::Result<T>) -> bool {
        result.err().and_then(|error| error.raw_os_error()) == Some(libc::EMFILE)
    }

    #[test]
    fn without_a_free_descriptor_only_open_list_and_sync_dir_fail() {
        let world = MemWorld::new();
        let main = |backend: MemBackend| async move {
            let root = Path::new("/");
            let new = Path::new("/new");
            let held = backend.open(Path::new("/held"), Access::WRITE).await.unwrap();
            backend.world().set_descriptors_max(1);
            assert!(is_refused(backend.open(new, Access::WRITE).await));
            assert!(is_refused(backend.list_dir(root).await) && is_refused(backend.sync_dir(root).await));
            assert!(backend.path_kind(new).await.is_err(), "no file was created");
            backend.rename(Path::new("/held"), new).await.unwrap();
            drop(held);
            assert_eq!(backend.world().descriptors(), 0);
            backend.open(new, Access::READ).await.unwrap();
        };
        MemMachine::new(world, 1).run(vec![main]).unwrap();
    }
}
