//! A shard's LRU caches of open segment files and of index blocks, and the naming of segment files.

pub(super) mod dir_syncs;
mod error;
mod lru;
pub(super) mod shortage;

pub(crate) use error::{Checked, ReadFault, write_failed};

use crate::BusyPeriods;
use crate::scheduler::IoScheduler;
use crate::segment::files::dir_syncs::DirSyncs;
use crate::segment::files::lru::Lru;
use crate::segment::files::shortage::ShortageTracker;
use crate::segment::format::index_file::IndexBlock;
use crate::segment::read::reader::ReadBuffer;
use crate::segment::retention::pace::DeletionPacer;
use crate::segment::retention::recycle::RecycledFiles;
use flumen_io::{Access, IoBackend};
use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// One of a segment's two files, and the mode in which it is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FileKind {
    /// The data file.
    Log,
    /// The data file, opened for durable writes.
    Durable,
    /// The chunk index.
    Index,
}

impl FileKind {
    /// Opens for writing without creating, so that a missing file is detected as corruption.
    pub(crate) const WRITE_EXISTING: Access =
        Access { write: true, create: false, create_new: false, durable: false };

    fn extension(self) -> &'static str {
        match self {
            FileKind::Log | FileKind::Durable => "log",
            FileKind::Index => "idx",
        }
    }
}

/// The identity of a segment's files. A replacement may have the base offset of the segment that it replaces,
/// but has a higher generation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SegmentId {
    pub(crate) base_offset: u64,
    pub(crate) generation: u64,
}

impl SegmentId {
    const MIN: SegmentId = SegmentId { base_offset: 0, generation: 0 };
    const MAX: SegmentId = SegmentId { base_offset: u64::MAX, generation: u64::MAX };
}

/// The path of a segment's file.
pub(crate) fn path(dir: &Path, segment: SegmentId, kind: FileKind) -> PathBuf {
    let base_offset = segment.base_offset;
    let extension = kind.extension();
    dir.join(match segment.generation {
        0 => format!("{base_offset:020}.{extension}"),
        generation => format!("{base_offset:020}.{generation}.{extension}"),
    })
}

/// The generation in a file's name; 0 if it has none.
pub(crate) fn generation_of(path: &Path) -> u64 {
    let second = path.file_name().and_then(|name| name.to_str()?.split('.').nth(1));
    // Parsed as a signed number, so that the generations after it cannot overflow.
    second.and_then(|part| u64::try_from(part.parse::<i64>().ok()?).ok()).unwrap_or(0)
}

/// The temporary path under which an index is rebuilt.
pub(crate) fn rebuilt_index_path(dir: &Path, segment: SegmentId) -> PathBuf {
    path(dir, segment, FileKind::Index).with_extension("idx.new")
}

/// The files that may stay open even during a descriptor shortage. With fewer, every write would have to
/// reopen its files.
const OPEN_FILES_MIN: usize = 16;
/// A remainder has at most two chunks.
const REMAINDERS_MAX: usize = 32;

type FileKey = (u64, SegmentId, FileKind);
type BlockKey = (u64, SegmentId, u32);

/// The open segment files and cached index blocks of one shard, shared by its partitions. It holds at most
/// [`flumen_model::node::limits::Limits::open_segments_max`] files, and as many 4 KiB blocks.
pub struct OpenFiles<B: IoBackend> {
    files: RefCell<Lru<FileKey, B::File>>,
    blocks: RefCell<Lru<BlockKey, Rc<IndexBlock>>>,
    /// The bytes that followed the last batch of recent reads, by the offset at which their consumers
    /// continue.
    pub(super) remainders: RefCell<Lru<(u64, SegmentId, u64), ReadBuffer>>,
    next_owner: Cell<u64>,
    open_max: usize,
    pub(super) shortage_tracker: ShortageTracker,
    pub(super) recycled: RecycledFiles,
    pub(super) dir_syncs: DirSyncs,
    /// A directory fsync failed, so it is unknown which directory entries are durable.
    pub(super) dir_sync_failed: Cell<bool>,
    /// A write has found a file that is short or not in place.
    pub(crate) needs_file_check: Cell<bool>,
    pub(crate) scheduler: IoScheduler,
    pub(crate) deletions: DeletionPacer,
    /// The segments that trims have deleted or recycled.
    pub(crate) segments_deleted: Cell<u64>,
    /// When files were being created, allocated, fsynced or deleted.
    pub(crate) filesystem_work: Rc<BusyPeriods>,
}

impl<B: IoBackend> OpenFiles<B> {
    /// Creates an empty cache for at most `open_max` files.
    pub fn new(open_max: usize) -> OpenFiles<B> {
        OpenFiles {
            files: RefCell::new(Lru::new(open_max)),
            blocks: RefCell::new(Lru::new(open_max)),
            remainders: RefCell::new(Lru::new(REMAINDERS_MAX)),
            next_owner: Cell::new(0),
            open_max,
            shortage_tracker: ShortageTracker::default(),
            recycled: RecycledFiles::default(),
            dir_syncs: DirSyncs::default(),
            dir_sync_failed: Cell::new(false),
            needs_file_check: Cell::new(false),
            scheduler: IoScheduler::default(),
            deletions: DeletionPacer::default(),
            segments_deleted: Cell::new(0),
            filesystem_work: Rc::default(),
        }
    }

    /// Closes the least recently used quarter of the files, and lowers the capacity accordingly until
    /// [`OpenFiles::allow_all`]. Returns false if no file was open.
    pub(super) fn close_oldest(&self) -> bool {
        let closed = {
            let files = &mut *self.files.borrow_mut();
            let closed = files.forget_oldest(files.len().div_ceil(4));
            files.allow(files.len().max(OPEN_FILES_MIN).min(self.open_max));
            closed
        };
        !closed.is_empty()
    }

    /// Restores the original capacity.
    pub(super) fn allow_all(&self) {
        self.files.borrow_mut().allow(self.open_max);
    }

    /// The current capacity.
    pub(crate) fn allowed(&self) -> usize {
        self.files.borrow().allowed()
    }

    /// Allocates a unique key for a partition's files.
    pub(crate) fn new_owner(&self) -> u64 {
        let owner = self.next_owner.get();
        self.next_owner.set(owner + 1);
        owner
    }

    /// Returns the file if it is open.
    pub(crate) fn get(&self, owner: u64, segment: SegmentId, kind: FileKind) -> Option<B::File> {
        self.files.borrow_mut().get((owner, segment, kind)).cloned()
    }

    /// Adds an open file to the cache.
    pub(crate) fn put(&self, owner: u64, segment: SegmentId, kind: FileKind, file: B::File) {
        // Dropping the evicted file closes its descriptor, which must not happen while the cache is borrowed.
        let evicted = self.files.borrow_mut().put((owner, segment, kind), file);
        drop(evicted);
    }

    /// Returns an index block if it is cached.
    pub(crate) fn block(&self, owner: u64, segment: SegmentId, block: u32) -> Option<Rc<IndexBlock>> {
        self.blocks.borrow_mut().get((owner, segment, block)).cloned()
    }

    /// Adds an index block to the cache.
    pub(crate) fn put_block(&self, owner: u64, segment: SegmentId, block: u32, entries: Rc<IndexBlock>) {
        self.blocks.borrow_mut().put((owner, segment, block), entries);
    }

    /// Closes a segment's files and drops its cached index blocks.
    pub(crate) fn forget(&self, owner: u64, segment: SegmentId) {
        let files = (owner, segment, FileKind::Log)..=(owner, segment, FileKind::Index);
        let closed = self.files.borrow_mut().forget(files);
        drop(closed);
        self.blocks.borrow_mut().forget((owner, segment, 0)..=(owner, segment, u32::MAX));
        self.remainders.borrow_mut().forget((owner, segment, 0)..=(owner, segment, u64::MAX));
    }

    /// Closes one of a segment's files.
    pub(crate) fn close(&self, owner: u64, segment: SegmentId, kind: FileKind) {
        let closed = self.files.borrow_mut().forget((owner, segment, kind)..=(owner, segment, kind));
        drop(closed);
    }

    /// Closes all files of a partition.
    pub(crate) fn forget_owner(&self, owner: u64) {
        let closed = self
            .files
            .borrow_mut()
            .forget((owner, SegmentId::MIN, FileKind::Log)..=(owner, SegmentId::MAX, FileKind::Index));
        drop(closed);
        self.blocks.borrow_mut().forget((owner, SegmentId::MIN, 0)..=(owner, SegmentId::MAX, u32::MAX));
        self.remainders.borrow_mut().forget((owner, SegmentId::MIN, 0)..=(owner, SegmentId::MAX, u64::MAX));
    }
}
