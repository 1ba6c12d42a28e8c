//! Disk space monitoring. There are three thresholds: one logs a warning, one rejects produce requests, and
//! the last is a reserve file. The reserve is deleted when a segment flush, a deletion or a segment
//! replacement runs out of space, so that it can finish.
//!
//! Produce requests are accepted again only once the reserve is recreated. That proves that there is space,
//! even if a quota is smaller than the filesystem. This module never decides which records are deleted.

use super::{ShardLog, ShardLogSpec};
use crate::raft_group_log::RaftGroupLog;
use crate::segment::write_failed;
use flumen_io::{Access, File, IoBackend, PathKind};
use flumen_model::{Code, Error, RaftGroupId, Result};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// A claim on the space of the released reserve file, which is not recreated while one exists.
pub(super) struct ReserveLoan {
    _loans: Rc<()>,
}

/// The disk space state of one shard.
pub(super) struct DiskSpace<B: IoBackend> {
    /// `limits.deletion_bytes_per_second`, once it has changed.
    pub(super) deletion_rate: Cell<Option<u64>>,
    /// The size of the filesystem at the last check.
    total: Cell<u64>,
    /// Produce requests are rejected.
    full: Cell<bool>,
    /// While full: the free bytes at the last check, and the most that were seen, capped at
    /// `limits.disk_refuse_bytes`.
    margin: Cell<(u64, u64)>,
    /// The low-space warning was logged.
    is_low: Cell<bool>,
    /// The reserve file is fully allocated. False until the first [`ShardLog::check_disk_space`].
    reserve: Cell<bool>,
    /// Shared with each [`ReserveLoan`].
    loans: Rc<()>,
    /// An operation other than a segment flush ran out of space.
    needs_space: Cell<bool>,
    /// The partitions whose segment flush ran out of space.
    deferred_flushes: RefCell<BTreeMap<RaftGroupId, Rc<RaftGroupLog<B>>>>,
}

impl<B: IoBackend> Default for DiskSpace<B> {
    fn default() -> DiskSpace<B> {
        DiskSpace {
            deletion_rate: Cell::new(None),
            total: Cell::new(0),
            full: Cell::new(false),
            margin: Cell::default(),
            is_low: Cell::new(false),
            reserve: Cell::new(false),
            loans: Rc::default(),
            needs_space: Cell::new(false),
            deferred_flushes: RefCell::default(),
        }
    }
}

impl<B: IoBackend> DiskSpace<B> {
    pub(super) fn is_full(&self) -> bool {
        self.full.get()
    }

    /// Defers a partition's flush for lack of space. Its batches stay in the cache and the journal.
    pub(super) fn defer_flush(&self, log: &Rc<RaftGroupLog<B>>, error: &Error) {
        self.deferred_flushes.borrow_mut().insert(log.raft_group(), log.clone());
        self.reject_produce(&error.message);
    }

    /// Passes a result through. After `DiskFull`, the next check releases the reserve.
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
                "disk full: rejecting produce requests; delete or trim topics, or add disk space"
            );
        }
    }

    fn resume_produce(&self, free: u64) {
        if self.full.replace(false) {
            tracing::warn!(free, "disk space is available again: accepting produce requests");
        }
    }

    fn is_out_of_space(&self) -> bool {
        self.needs_space.get() || !self.deferred_flushes.borrow().is_empty()
    }
}

impl ShardLogSpec {
    /// The path of the reserve file.
    pub fn reserve_path(&self) -> PathBuf {
        self.dir.join("reserve")
    }
}

impl<B: IoBackend> ShardLog<B> {
    /// Whether produce requests are rejected for lack of disk space.
    pub fn is_full(&self) -> bool {
        self.space.is_full()
    }

    /// The size of the filesystem; 0 before the first check.
    pub fn disk_bytes(&self) -> u64 {
        self.space.total.get()
    }

    /// Whether a full disk still has half of the space that was free when it began to reject records. Writes
    /// that allow other data to be deleted may use that space.
    pub fn has_margin(&self) -> bool {
        let (free, most) = self.space.margin.get();
        free > most / 2 && !self.space.is_out_of_space()
    }

    /// Checks the free space against the thresholds, and retries the flushes that ran out of space. Returns
    /// the free bytes. One task must call this about once per second.
    ///
    /// # Errors
    /// An I/O error other than a full disk. No data is lost, and the call can be retried.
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
        } else if !self.space.reserve.get() && Rc::strong_count(&self.space.loans) == 1 {
            self.ensure_reserve(free).await?;
        }
        if free < limits.disk_refuse_bytes {
            self.space.reject_produce("free space is below limits.disk_refuse_bytes");
        } else if !self.space.reserve.get() {
            self.space.reject_produce("there is not enough space for limits.disk_reserve_bytes");
        } else if !self.space.is_out_of_space() {
            self.space.resume_produce(free);
        }
        let most = self.space.margin.get().1.max(free).min(limits.disk_refuse_bytes);
        // A quota can be exhausted while the filesystem still reports free space.
        let usable = if was_out_of_space { 0 } else { free };
        self.space.margin.set(if self.is_full() { (usable, most) } else { (0, 0) });
        let is_low = free < limits.disk_warn_bytes;
        if !self.space.is_low.replace(is_low) && is_low && !self.is_full() {
            tracing::warn!(free, limit = limits.disk_warn_bytes, "disk space is low");
        }
        let (recycled_bytes, deletion_limit) = match is_low || self.is_full() {
            true => (0, 0),
            false => (
                limits.recycled_segments_bytes_max,
                self.space.deletion_rate.get().unwrap_or(limits.deletion_bytes_per_second),
            ),
        };
        self.open_files.deletions.update(deletion_limit, self.stats.get().record_bytes);
        if self.bypass.is_enabled.get() {
            self.open_files
                .expire_recycled_files(&self.backend, self.spec.dir.join("spare"), recycled_bytes)
                .await;
        }
        Ok(free)
    }

    /// Runs an operation of a segment replacement. The first time that one runs out of space, this releases
    /// the reserve and retries, because compaction needs space before it frees any.
    pub(super) async fn with_reserve<T, F: Future<Output = Result<T>>>(
        &self,
        loan: &mut Option<ReserveLoan>,
        attempt: impl Fn() -> F,
    ) -> Result<T> {
        match attempt().await {
            Err(error) if error.code == Code::DiskFull && loan.is_none() => {
                *loan = Some(ReserveLoan { _loans: self.space.loans.clone() });
                self.space.reject_produce(&error.message);
                self.release_reserve().await?;
                attempt().await
            }
            result => result,
        }
    }

    /// A journal without a free file has to create one. This closes cached segment files if no file
    /// descriptor is left for that.
    async fn ensure_journal_descriptor(&self) {
        if self.journal.free_files() == 0 {
            let path = self.spec.reserve_path();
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
                        format!("failed to read the free space of {}: {error}", dir.display()),
                    )
                },
            )?;
        self.space.total.set(space.total);
        Ok(space.free)
    }

    /// Adopts the reserve file of an earlier run, or creates one if there is space for it.
    async fn ensure_reserve(&self, free: u64) -> Result<()> {
        let path = self.spec.reserve_path();
        let bytes = self.spec.reserve_bytes;
        if bytes == 0 {
            self.release_reserve().await?;
            self.space.reserve.set(true);
            return Ok(());
        }
        // An existing file of a different size will be replaced, so its space counts as free.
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
            // A partial reserve is useless.
            Err(error) if error.code == Code::DiskFull => self.release_reserve().await?,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn make_reserve(&self, path: &Path, bytes: u64) -> Result<()> {
        let failed = |action, error| write_failed(path, action, &error);
        let backend = &self.backend;
        let files = &self.open_files;
        let opened = files.with_descriptor(backend, || backend.open(path, Access::WRITE)).await;
        let file = opened.map_err(|error| failed("create", error))?;
        // An earlier run may have used a different size.
        files
            .with_descriptor(backend, || file.truncate(0))
            .await
            .map_err(|error| failed("truncate", error))?;
        let allocated = files.with_descriptor(backend, || file.allocate(0, bytes)).await;
        allocated.map_err(|error| failed("allocate space for", error))
    }

    /// Deletes the reserve file.
    async fn release_reserve(&self) -> Result<()> {
        let path = self.spec.reserve_path();
        match self.open_files.with_descriptor(&self.backend, || self.backend.remove_file(&path)).await {
            Ok(()) if self.space.reserve.replace(false) => {
                tracing::warn!(
                    bytes = self.spec.reserve_bytes,
                    "released the disk reserve so that segment flushes and deletions can finish"
                );
            }
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.space.reserve.set(false),
            Err(error) => return Err(write_failed(&path, "remove", &error)),
        }
        Ok(())
    }
}
