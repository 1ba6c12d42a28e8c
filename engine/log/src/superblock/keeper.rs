//! The restoration of a running node's superblock after its files were deleted or moved. Updates are written in
//! place, so the open files always have the newest contents, whichever core has written them.

use super::features::lock_for_update;
use super::{COPIES, Superblock, failed, read};
use flumen_io::{Access, File, IoBackend};
use flumen_model::node::limits::BLOCK_BYTES;
use flumen_model::{Code, Error, Result};
use std::path::{Path, PathBuf};

/// Both copies of a superblock, held open.
pub struct SuperblockKeeper<B: IoBackend> {
    dir: PathBuf,
    copies: Vec<(PathBuf, B::File)>,
}

impl<B: IoBackend> SuperblockKeeper<B> {
    /// Opens the copies in a data directory.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn open(backend: &B, dir: &Path) -> Result<SuperblockKeeper<B>> {
        let mut copies = Vec::with_capacity(COPIES.len());
        for path in COPIES.map(|name| dir.join(name)) {
            let opened = backend.open(&path, Access::READ).await;
            let file = opened.map_err(|error| failed(&path, "open", &error))?;
            copies.push((path, file));
        }
        Ok(SuperblockKeeper { dir: dir.to_owned(), copies })
    }

    /// Whether the paths still name the open copies. An error proves nothing, and counts as yes.
    pub fn is_in_place(&self) -> bool {
        self.copies.iter().all(|(path, file)| !matches!(file.is_at(path), Ok(false)))
    }

    /// Durably writes each copy that is missing or outdated, and holds the new files open.
    ///
    /// # Errors
    /// An I/O error, or the directory now has another node's superblock. The call can be repeated.
    pub async fn restore(&mut self, backend: &B) -> Result<()> {
        let _lock = lock_for_update(backend, &self.dir).await?;
        let mut held = Vec::<Superblock>::new();
        let mut named = Vec::new();
        for (path, file) in &self.copies {
            held.extend(file.read_at(0, BLOCK_BYTES).await.ok().as_deref().and_then(Superblock::decode));
            named.push(read(backend, path).await?.as_deref().and_then(Superblock::decode));
        }

        // An update may have gone to the files that the paths name now, so those count too. Another node's
        // superblock is never overwritten.
        let known = || held.iter().chain(named.iter().flatten());
        let is_own = |own: &Superblock| known().all(|copy| copy.directory_id == own.directory_id);
        let newest = known().max_by_key(|copy| copy.sequence).filter(|_| held.first().is_some_and(is_own));
        let Some(newest) = newest else {
            let message = "the open copies are unreadable, or the directory has those of another node";
            return Err(Error::new(Code::Corrupt, message));
        };

        let is_current =
            |copy: &Superblock| Superblock { sequence: newest.sequence, ..copy.clone() } == *newest;
        for (name, copy) in COPIES.into_iter().zip(&named) {
            if !copy.as_ref().is_some_and(is_current) {
                newest.write(backend, &self.dir, name).await?;
            }
        }

        // Later updates go to the new files, so the old ones would fall behind.
        *self = SuperblockKeeper::open(backend, &self.dir).await?;
        Ok(())
    }
}
