//! The simulated disk: names, contents, space, operations in flight, and failures scripted by a test. It
//! determines the effect and the latency of each operation; the backend schedules them.

use super::content::{Content, Loss, SECTOR_BYTES, Shape};
use super::disk_faults::{Target, WriteDestination};
use super::injector::{Fault, FaultInjector};
use super::names::{Inode, Node, Tree};
use super::process::ProcessId;
use crate::rng::Rng;
use crate::traits::{Access, PathKind, Space};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The capacity reported when no limit is set.
const UNLIMITED_BYTES: u64 = 1 << 40;
/// The number of recent writes that are remembered.
const WRITES_REMEMBERED: usize = 256;

/// The kinds of operation that a test can make fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskOp {
    /// [`crate::File::read_at`].
    Read,
    /// [`crate::File::write_at`].
    Write,
    /// [`crate::File::sync_data`], and the fsync of a directory.
    Sync,
}

/// A failure that a test has scripted.
#[derive(Debug)]
struct ScriptedFailure {
    op: DiskOp,
    pattern: String,
}

#[derive(Debug)]
pub(super) struct InFlight {
    pub(super) inode: Inode,
    pub(super) position: u64,
    pub(super) bytes: Vec<u8>,
    durable: bool,
    owner: ProcessId,
}

impl InFlight {
    /// Whether this write changes any byte in the range, if it completes or is torn.
    fn changes(&self, content: &Content, range: &Range<u64>) -> bool {
        let from = range.start.max(self.position);
        let to = range.end.min(self.position + self.bytes.len() as u64);
        from < to
            && content.read(from, (to - from) as usize)
                != self.bytes[(from - self.position) as usize..(to - self.position) as usize]
    }
}

/// A write in flight. The disk keeps its bytes until [`Disk::finish_write`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WriteId(u64);

/// The data that a flush covers, fixed when it starts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flush {
    inode: Inode,
    seq: u64,
    size: u64,
}

/// The number of open descriptors per file and process.
type Descriptors = BTreeMap<(Inode, ProcessId), usize>;

fn is_open(open: &Descriptors, inode: Inode) -> bool {
    open.range((inode, 0)..=(inode, ProcessId::MAX)).next().is_some()
}

#[derive(Debug)]
pub(super) struct Disk {
    rng: Rng,
    pub(super) injector: Rc<FaultInjector>,
    pub(super) tree: Tree,
    pub(super) files: BTreeMap<Inode, Content>,
    pub(super) open: Descriptors,
    pub(super) descriptors_max: usize,
    locks: BTreeMap<PathBuf, ProcessId>,
    in_flight: BTreeMap<WriteId, InFlight>,
    /// Flushes in flight, by number.
    flushing: BTreeMap<u64, (ProcessId, Inode)>,
    /// No new operation completes before this time.
    pub(super) hangs_until: u64,
    /// Every operation takes this many nanoseconds longer.
    pub(super) lag: u64,
    scripted: Vec<ScriptedFailure>,
    space_limit: Option<u64>,
    /// The directories that are filesystems of their own, with their sizes.
    pub(super) mounts: BTreeMap<PathBuf, u64>,
    /// A temporarily lower space limit, drawn as a fault.
    pub(super) squeeze: Option<u64>,
    pub(super) versions_max: usize,
    seq: u64,
    bytes_read: u64,
    /// The most recent writes.
    written: VecDeque<(Inode, Range<u64>)>,
    /// The total number of writes.
    writes: u64,
}

fn eio() -> io::Error {
    io::Error::from_raw_os_error(libc::EIO)
}

impl Disk {
    pub(super) fn new(rng: Rng, injector: Rc<FaultInjector>) -> Disk {
        Disk {
            rng,
            injector,
            tree: Tree::default(),
            files: BTreeMap::new(),
            open: BTreeMap::new(),
            descriptors_max: usize::MAX,
            locks: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            flushing: BTreeMap::new(),
            hangs_until: 0,
            lag: 0,
            scripted: Vec::new(),
            space_limit: None,
            mounts: BTreeMap::new(),
            squeeze: None,
            versions_max: 0,
            seq: 0,
            bytes_read: 0,
            written: VecDeque::with_capacity(WRITES_REMEMBERED),
            writes: 0,
        }
    }

    pub(super) fn reseed(&mut self, rng: Rng) {
        self.rng = rng;
    }

    pub(super) fn tree(&mut self) -> &mut Tree {
        &mut self.tree
    }

    /// The latency of an operation that starts now, in nanoseconds: a base plus the transfer at about 2 GB/s.
    pub(super) fn delay(&mut self, target: Target<'_>, base_nanos: u64, bytes: usize) -> u64 {
        self.pass_time();
        let hangs = self.hangs_until.saturating_sub(self.injector.now());
        hangs + self.lag + self.slowness(target) + base_nanos + self.rng.below(base_nanos) + bytes as u64 / 2
    }

    pub(super) fn open(&mut self, path: &Path, access: Access, owner: ProcessId) -> io::Result<Inode> {
        self.take_descriptor(path)?;
        let inode = match self.tree.find(path) {
            Ok(Node::File(_)) if access.create_new => return Err(io::ErrorKind::AlreadyExists.into()),
            Ok(Node::File(inode)) => inode,
            Ok(Node::Directory(_)) => return Err(io::ErrorKind::IsADirectory.into()),
            Err(e) if e.kind() == io::ErrorKind::NotFound && (access.create || access.create_new) => {
                let inode = self.tree.create_file(path)?;
                let mut content = Content::default();
                content.set_versions_max(self.versions_max);
                self.files.insert(inode, content);
                inode
            }
            Err(e) => return Err(e),
        };
        *self.open.entry((inode, owner)).or_insert(0) += 1;
        Ok(inode)
    }

    pub(super) fn close(&mut self, inode: Inode, owner: ProcessId) {
        let Some(count) = self.open.get_mut(&(inode, owner)) else { return };
        *count -= 1;
        if *count == 0 {
            self.open.remove(&(inode, owner));
            self.forget_unknown();
        }
    }

    /// Calls [`Disk::sweep`] if any file has been unlinked.
    fn forget_unknown(&mut self) {
        if self.tree.has_nameless() {
            self.sweep();
        }
    }

    /// Drops the contents that no name or descriptor refers to, even after a crash.
    fn sweep(&mut self) {
        let known = self.tree.known();
        let in_flight: Vec<Inode> = self.in_flight.values().map(|write| write.inode).collect();
        self.files.retain(|inode, _| {
            known.contains(inode) || is_open(&self.open, *inode) || in_flight.contains(inode)
        });
        self.tree.forget_nameless(|inode| self.files.contains_key(&inode));
    }

    pub(super) fn content(&mut self, inode: Inode) -> &mut Content {
        self.files.get_mut(&inode).expect("open files keep their contents")
    }

    pub(super) fn size(&self, inode: Inode) -> u64 {
        self.files.get(&inode).map_or(0, Content::size)
    }

    pub(super) fn kind(&self, path: &Path) -> io::Result<PathKind> {
        self.tree.kind(path, |inode| self.size(inode))
    }

    /// Free and total bytes.
    pub(super) fn space(&self) -> Space {
        let total = self.space_limit.unwrap_or(UNLIMITED_BYTES);
        let limit = total.min(self.squeeze.unwrap_or(u64::MAX));
        Space { free: limit.saturating_sub(self.used()), total }
    }

    /// The space used by files that have a name or a descriptor.
    pub(super) fn used(&self) -> u64 {
        let counts = |inode: &Inode| self.tree.is_linked(*inode) || is_open(&self.open, *inode);
        self.files.iter().filter(|(i, _)| counts(i)).map(|(_, f)| f.allocated_bytes()).sum()
    }

    /// The space of the mount that a path is on. Deleted files do not count, even while they are open.
    pub(super) fn mount_space(&self, path: &Path) -> Option<Space> {
        let (mount, &total) = self.mounts.iter().find(|(mount, _)| path.starts_with(mount))?;
        let files = self
            .files
            .iter()
            .filter(|(inode, _)| self.tree.path_of(**inode).is_some_and(|path| path.starts_with(mount)));
        Some(Space { free: total.saturating_sub(files.map(|(_, file)| file.allocated_bytes()).sum()), total })
    }

    fn check_space(&self, inode: Inode, missing: u64) -> io::Result<()> {
        let mount = || self.mount_space(&self.tree.path_of(inode)?);
        if missing > 0 && !self.mounts.is_empty() && mount().is_some_and(|space| missing > space.free) {
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        let is_limited = self.space_limit.is_some() || self.squeeze.is_some();
        if is_limited && missing > 0 && missing > self.space().free {
            if self.squeeze.is_some() {
                self.injector.record(Fault::NoSpace, missing, || format!("{missing} bytes do not fit"));
            }
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        Ok(())
    }

    fn next_seq(&mut self) -> u64 {
        self.seq += 1;
        self.seq
    }

    /// Adds a line about a file to the event log, if that is enabled.
    fn log_event(&self, inode: Inode, what: impl FnOnce() -> String) {
        self.injector.log_event(|| {
            let path = self.tree.path_of(inode);
            let name = path.map_or_else(|| format!("(file {inode})"), |path| path.display().to_string());
            format!("{name}: {}", what())
        });
    }

    /// Consumes the scripted failure for this operation on this file, if there is one.
    fn take_scripted(&mut self, op: DiskOp, path: impl FnOnce(&Tree) -> Option<PathBuf>) -> bool {
        if !self.scripted.iter().any(|scripted| scripted.op == op) {
            return false;
        }
        let Some(path) = path(&self.tree) else { return false };
        let path = path.to_string_lossy().into_owned();
        let place =
            self.scripted.iter().position(|scripted| scripted.op == op && path.contains(&scripted.pattern));
        place.map(|place| self.scripted.remove(place)).is_some()
    }

    /// Submits a write to the device. From now on a crash may keep any of its sectors.
    pub(super) fn begin_write(
        &mut self,
        inode: Inode,
        position: u64,
        bytes: Vec<u8>,
        durable: bool,
        owner: ProcessId,
    ) -> WriteId {
        let id = WriteId(self.next_seq());
        self.log_event(inode, || {
            let kind = if durable { "durable" } else { "volatile" };
            format!("write {} at {position}, {kind}: begins as {}", bytes.len(), id.0)
        });
        self.in_flight.insert(id, InFlight { inode, position, bytes, durable, owner });
        id
    }

    /// Completes a write and returns its buffer.
    pub(super) fn finish_write(&mut self, id: WriteId) -> (io::Result<()>, Vec<u8>) {
        let write = self.in_flight.remove(&id).expect("finished once");
        let inode = write.inode;
        let (result, bytes) = self.carry_out(write);
        self.log_event(inode, || match &result {
            Ok(()) => format!("write {} is done", id.0),
            Err(e) => format!("write {} failed: {e}", id.0),
        });
        (result, bytes)
    }

    fn carry_out(&mut self, write: InFlight) -> (io::Result<()>, Vec<u8>) {
        let missing = self.content(write.inode).missing_bytes(write.position, write.bytes.len() as u64);
        if let Err(e) = self.check_space(write.inode, missing) {
            return (Err(e), write.bytes);
        }
        if self.take_scripted(DiskOp::Write, |tree| tree.path_of(write.inode)) || self.write_fails(&write) {
            match write.durable && self.injector.faults().disk.page_cache {
                true => self.content(write.inode).write_to_cache_only(write.position, &write.bytes),
                false => self.write_some(&write),
            }
            return (Err(eio()), write.bytes);
        }
        let (inode, position) = match self.write_destination(&write) {
            WriteDestination::AsRequested => (write.inode, write.position),
            WriteDestination::At(inode, position) => (inode, position),
            WriteDestination::Nowhere => return (Ok(()), write.bytes),
        };
        let seq = self.next_seq();
        self.content(inode).write(position, &write.bytes, seq, write.durable);
        self.remember(inode, position..position + write.bytes.len() as u64);
        (Ok(()), write.bytes)
    }

    fn remember(&mut self, inode: Inode, place: Range<u64>) {
        if self.written.len() == WRITES_REMEMBERED {
            self.written.pop_front();
        }
        self.written.push_back((inode, place));
        self.writes += 1;
    }

    /// The last `max` writes, newest first, omitting files that have been unlinked.
    pub(super) fn written(&self, max: usize) -> Vec<(PathBuf, Range<u64>)> {
        let named = |(inode, place): &(Inode, Range<u64>)| Some((self.tree.path_of(*inode)?, place.clone()));
        self.written.iter().rev().take(max).filter_map(named).collect()
    }

    /// The total number of writes.
    pub(super) fn writes(&self) -> u64 {
        self.writes
    }

    /// A torn write: each sector is written or not at random, and none is durable.
    fn write_some(&mut self, write: &InFlight) {
        let seq = self.next_seq();
        let mut written = 0;
        for (index, sector) in write.bytes.chunks(SECTOR_BYTES).enumerate() {
            if self.rng.coin() {
                written += 1;
                let at = write.position + (index * SECTOR_BYTES) as u64;
                self.content(write.inode).write(at, sector, seq, false);
            }
        }
        let is_torn = written > 0 && written < write.bytes.len() / SECTOR_BYTES;
        self.injector.count(Fault::TornWrite, u64::from(is_torn));
    }

    pub(super) fn read(&mut self, inode: Inode, position: u64, len: usize) -> io::Result<Vec<u8>> {
        if self.take_scripted(DiskOp::Read, |tree| tree.path_of(inode))
            || self.read_fails(inode, position, len)
        {
            return Err(eio());
        }
        let bytes = self.content(inode).read(position, len);
        self.bytes_read += bytes.len() as u64;
        self.log_event(inode, || format!("read {} at {position}", bytes.len()));
        Ok(bytes)
    }

    pub(super) fn begin_flush(&mut self, inode: Inode, owner: ProcessId) -> Flush {
        let seq = self.next_seq();
        self.flushing.insert(seq, (owner, inode));
        self.log_event(inode, || format!("flush begins as {seq}"));
        let content = self.content(inode);
        content.begin_flush();
        Flush { inode, seq, size: content.size() }
    }

    pub(super) fn finish_flush(&mut self, flush: Flush) -> io::Result<()> {
        self.flushing.remove(&flush.seq);
        let failed = self.take_scripted(DiskOp::Sync, |tree| tree.path_of(flush.inode))
            || self.flush_fails(Fault::FlushError, Target::File(flush.inode));
        self.content(flush.inode).end_flush(flush.seq, flush.size, !failed);
        let end = if failed { "failed" } else { "is done" };
        self.log_event(flush.inode, || format!("flush {} {end}", flush.seq));
        if failed { Err(eio()) } else { Ok(()) }
    }

    pub(super) fn sync_dir(&mut self, path: &Path) -> io::Result<()> {
        self.take_descriptor(path)?;
        let owned = path.to_owned();
        if self.take_scripted(DiskOp::Sync, |_| Some(owned))
            || self.flush_fails(Fault::DirFlushError, Target::Path(path))
        {
            return Err(eio());
        }
        self.tree.sync(path)?;
        self.forget_unknown();
        Ok(())
    }

    pub(super) fn allocate(&mut self, inode: Inode, position: u64, len: u64) -> io::Result<()> {
        let missing = self.content(inode).missing_bytes(position, len);
        self.check_space(inode, missing)?;
        self.log_event(inode, || format!("reserve {len} at {position}"));
        self.content(inode).allocate(position, len);
        Ok(())
    }

    pub(super) fn truncate(&mut self, inode: Inode, len: u64) {
        let seq = self.next_seq();
        self.log_event(inode, || format!("truncate to {len}"));
        self.content(inode).truncate(len, seq);
    }

    /// Locks a file, creating it if necessary.
    pub(super) fn lock(&mut self, path: &Path, owner: ProcessId) -> io::Result<()> {
        let inode = self.open(path, Access::WRITE, owner)?;
        self.close(inode, owner);
        if self.locks.contains_key(path) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.locks.insert(path.to_owned(), owner);
        Ok(())
    }

    pub(super) fn unlock(&mut self, path: &Path, owner: ProcessId) {
        if self.locks.get(path) == Some(&owner) {
            self.locks.remove(path);
        }
    }

    /// Releases a dead process's descriptors and locks. Each sector of its writes in flight reaches the
    /// device or not, at random.
    pub(super) fn process_gone(&mut self, process: ProcessId) {
        let writes: Vec<_> = self.in_flight.extract_if(.., |_, write| write.owner == process).collect();
        writes.iter().for_each(|(_, write)| self.write_some(write));
        for (_, (_, inode)) in self.flushing.extract_if(.., |_, (owner, _)| *owner == process) {
            self.files.get_mut(&inode).into_iter().for_each(Content::abandon_flush);
        }
        self.open.retain(|(_, owner), _| *owner != process);
        self.locks.retain(|_, owner| *owner != process);
        self.forget_unknown();
    }

    /// Simulates a power loss.
    pub(super) fn crash(&mut self, rng: &mut Rng) {
        let shaped = self.injector.faults().disk.shaped_crashes;
        let shape = if shaped { Shape::draw(rng, self.seq) } else { Shape::EachSector };
        self.injector.count(Fault::Crash, 1);
        self.injector.log_event(|| format!("CRASH of the machine: keeps {shape:?} of what was not durable"));
        let lost = self.tree.crash(rng);
        self.injector.count(Fault::CrashLostName, lost);
        for content in self.files.values_mut() {
            let Loss { torn, reordered, old_versions } = content.crash(rng, shape);
            self.injector.count(Fault::TornWrite, torn);
            self.injector.count(Fault::CrashReordered, u64::from(reordered));
            self.injector.count(Fault::CrashOldVersion, old_versions);
        }
        self.lose_names();
        self.sweep();
    }

    /// Whether these live bytes of a file would survive any power loss.
    pub(super) fn is_durable(&self, path: &Path, range: &Range<u64>) -> io::Result<bool> {
        let Node::File(inode) = self.tree.find(path)? else { return Err(io::ErrorKind::IsADirectory.into()) };
        let content = &self.files[&inode];
        let mut in_flight = self.in_flight.values().filter(|write| write.inode == inode);
        Ok(content.is_durable(range)
            && self.tree.is_durable(path)
            && !in_flight.any(|write| write.changes(content, range)))
    }

    /// A new disk with the same files, without the operations in flight.
    pub(super) fn copy(&self, rng: Rng, injector: Rc<FaultInjector>) -> Disk {
        let mut copy = Disk::new(rng, injector);
        copy.tree = self.tree.clone();
        copy.files = self.files.clone();
        copy.seq = self.seq;
        copy.files.values_mut().for_each(Content::abandon_flushes);
        copy
    }

    /// The total number of bytes read.
    pub(super) fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    pub(super) fn set_space_limit(&mut self, limit: Option<u64>) {
        self.space_limit = limit;
    }

    pub(super) fn fail_next(&mut self, op: DiskOp, pattern: &str) {
        self.scripted.push(ScriptedFailure { op, pattern: pattern.to_owned() });
    }

    pub(super) fn files(&self) -> Vec<(PathBuf, u64)> {
        self.tree.files().into_iter().map(|(path, inode)| (path, self.size(inode))).collect()
    }

    /// The contents of a file by its path.
    pub(super) fn by_path(&mut self, path: &Path) -> io::Result<&mut Content> {
        match self.tree.find(path)? {
            Node::File(inode) => Ok(self.content(inode)),
            Node::Directory(_) => Err(io::ErrorKind::IsADirectory.into()),
        }
    }
}
