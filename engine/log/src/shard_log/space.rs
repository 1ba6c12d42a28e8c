//! The free space, and what is done about it. Three watermarks: a warning; users' records refused; and a reserve, a
//! file of its own that is given back when spreading or deleting finds no room, so that what is acked gets to its
//! segments and what is deleted goes. Records are taken again only once the reserve is whole: then there is room, also
//! where a quota ends before the filesystem does. It never decides what is deleted.

use super::ShardLog;
use crate::raft_group_log::RaftGroupLog;
use crate::segment::write_failed;
use flumen_io::{Access, File, IoBackend, PathKind};
use flumen_model::{Code, Error, RaftGroupId, Result};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// What a shard knows of its space.
pub(super) struct DiskSpace<B: IoBackend> {
    /// Users' records are refused.
    full: Cell<bool>,
    /// While full: the free bytes at the last look, and the most that were seen, capped at `limits.disk_refuse_bytes`.
    margin: Cell<(u64, u64)>,
    /// The warning was given.
    is_low: Cell<bool>,
    /// The reserve's file is whole. Nobody has looked before the first [`ShardLog::watch_space`].
    reserve: Cell<bool>,
    /// Something other than spreading found no room.
    needs_space: Cell<bool>,
    /// Groups whose batches found no room in a segment.
    deferred_flushes: RefCell<BTreeMap<RaftGroupId, Rc<RaftGroupLog<B>>>>,
}

impl<B: IoBackend> Default for DiskSpace<B> {
    fn default() -> DiskSpace<B> {
        DiskSpace {
            full: Cell::new(false),
            margin: Cell::default(),
            is_low: Cell::new(false),
            reserve: Cell::new(false),
            needs_space: Cell::new(false),
            deferred_flushes: RefCell::default(),
        }
    }
}

impl<B: IoBackend> DiskSpace<B> {
    pub(super) fn is_full(&self) -> bool {
        self.full.get()
    }

    /// A group's batches stay in memory and journal for lack of room.
    pub(super) fn defer_flush(&self, log: &Rc<RaftGroupLog<B>>, error: &Error) {
        self.deferred_flushes.borrow_mut().insert(log.raft_group(), log.clone());
        self.reject_produce(&error.message);
    }

    /// Gives the reserve back at the next look when it was room that lacked.
    pub(super) fn note<T>(&self, result: Result<T>) -> Result<T> {
        if let Err(error) = &result
            && error.code == Code::DiskFull
        {
            self.needs_space.set(true);
            self.reject_produce(&error.message);
        }
        result
    }

    fn reject_produce(&self, reason: &str) {
        if !self.full.replace(true) {
            tracing::error!(
                reason,
                "disk full: users' records are refused; delete or trim, or give the disk more room"
            );
        }
    }

    fn resume_produce(&self, free: u64) {
        if self.full.replace(false) {
            tracing::warn!(free, "space again: users' records are taken");
        }
    }

    fn is_out_of_space(&self) -> bool {
        self.needs_space.get() || !self.deferred_flushes.borrow().is_empty()
    }
}

impl<B: IoBackend> ShardLog<B> {
    /// True while users' records are refused for lack of space.
    pub fn is_full(&self) -> bool {
        self.space.is_full()
    }

    /// Whether a full disk still has half of the space that was left when it began to refuse records. Writes that allow other
    /// data to be deleted may use that space.
    pub fn has_margin(&self) -> bool {
        let (free, most) = self.space.margin.get();
        free > most / 2 && !self.space.is_out_of_space()
    }

    /// Looks at the free space and applies the watermarks; tries again what found no room. Returns the free bytes.
    /// To be called every second or so, by one task.
    ///
    /// # Errors
    /// What the filesystem says, other than that it is full. Nothing is lost with that: look again.
    pub async fn check_disk_space(&self) -> Result<u64> {
        let limits = &self.spec.limits;
        self.open_files.recover(self.backend.now());
        self.ensure_journal_descriptor().await;
        let free = self.free_bytes().await?;
        let was_out_of_space = self.space.is_out_of_space();
        if was_out_of_space {
            self.release_reserve().await?;
            self.space.needs_space.set(false);
            self.space.deferred_flushes.take().values().for_each(|log| self.queue_flush(log));
        } else if !self.space.reserve.get() {
            self.ensure_reserve(free).await?;
        }
        if free < limits.disk_refuse_bytes {
            self.space.reject_produce("less is free than limits.disk_refuse_bytes");
        } else if !self.space.reserve.get() {
            self.space.reject_produce("there is no room for limits.disk_reserve_bytes");
        } else if !self.space.is_out_of_space() {
            self.space.resume_produce(free);
        }
        let most = self.space.margin.get().1.max(free).min(limits.disk_refuse_bytes);
        // A quota can end before the filesystem does.
        let usable = if was_out_of_space { 0 } else { free };
        self.space.margin.set(if self.is_full() { (usable, most) } else { (0, 0) });
        let is_low = free < limits.disk_warn_bytes;
        if !self.space.is_low.replace(is_low) && is_low && !self.is_full() {
            tracing::warn!(free, limit = limits.disk_warn_bytes, "disk space is getting short");
        }
        let recycled_bytes = if is_low || self.is_full() { 0 } else { limits.recycled_segments_bytes_max };
        if self.bypass.is_enabled.get() {
            self.open_files
                .expire_recycled_files(&self.backend, self.spec.dir.join("spare"), recycled_bytes)
                .await;
        }
        Ok(free)
    }

    /// A journal without a free file makes one: segments are closed for it where there is no descriptor left.
    async fn ensure_journal_descriptor(&self) {
        if self.journal.free_files() == 0 {
            let path = self.reserve_path();
            drop(
                self.open_files
                    .try_with_descriptor(&self.backend, || self.backend.open(&path, Access::READ))
                    .await,
            );
        }
    }

    async fn free_bytes(&self) -> Result<u64> {
        let dir: &Path = &self.spec.dir;
        let space =
            self.open_files.with_descriptor(&self.backend, || self.backend.space(dir)).await.map_err(
                |error| {
                    Error::new(
                        Code::LogFailed,
                        format!("cannot read the free space of {}: {error}", dir.display()),
                    )
                },
            )?;
        Ok(space.free)
    }

    fn reserve_path(&self) -> PathBuf {
        self.spec.dir.join("reserve")
    }

    /// Finds the reserve's file of an earlier run, or makes one where there is room for it.
    async fn ensure_reserve(&self, free: u64) -> Result<()> {
        let (path, bytes) = (self.reserve_path(), self.spec.reserve_bytes);
        if bytes == 0 {
            self.release_reserve().await?;
            self.space.reserve.set(true);
            return Ok(());
        }
        // The file of another size that an earlier run left is room for this one.
        let found =
            match self.open_files.with_descriptor(&self.backend, || self.backend.path_kind(&path)).await {
                Ok(PathKind::File(found)) => found,
                _ => 0,
            };
        let made = match found == bytes {
            true => Ok(()),
            false if free + found < self.spec.limits.disk_refuse_bytes + bytes => return Ok(()),
            false => self.make_reserve(&path, bytes).await,
        };
        match made {
            Ok(()) => self.space.reserve.set(true),
            // A part of it would be of no use.
            Err(error) if error.code == Code::DiskFull => self.release_reserve().await?,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn make_reserve(&self, path: &Path, bytes: u64) -> Result<()> {
        let failed = |action, error| write_failed(path, action, &error);
        let (backend, files) = (&self.backend, &self.open_files);
        let opened = files.with_descriptor(backend, || backend.open(path, Access::WRITE)).await;
        let file = opened.map_err(|error| failed("create", error))?;
        // Another size may have been configured before.
        files.with_descriptor(backend, || file.truncate(0)).await.map_err(|error| failed("cut", error))?;
        let allocated = files.with_descriptor(backend, || file.allocate(0, bytes)).await;
        allocated.map_err(|error| failed("reserve space in", error))
    }

    /// Gives the reserve back to the filesystem.
    async fn release_reserve(&self) -> Result<()> {
        let path = self.reserve_path();
        match self.open_files.with_descriptor(&self.backend, || self.backend.remove_file(&path)).await {
            Ok(()) if self.space.reserve.replace(false) => {
                tracing::warn!(
                    bytes = self.spec.reserve_bytes,
                    "the reserve is given back: spreading and deleting go on"
                );
            }
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.space.reserve.set(false),
            Err(error) => return Err(write_failed(&path, "remove", &error)),
        }
        Ok(())
    }
}
