//! What outlives a run of the simulated machine: disk, network and the running of time. Tests reach in here to
//! crash, damage, fill and look at the disk between runs or while one goes on.

use super::clock::WallClock;
use super::cluster::Attachment;
use super::disk::{Disk, DiskOp};
use super::exec::Outcome;
use super::faults::{Corruption, Faults};
use super::injector::{CorruptionHook, Fault, FaultCounts, FaultInjector};
use super::net::Net;
use super::process::ProcessId;
use super::rng::Rng;
use super::trace::Trace;
use std::cell::{Cell, RefCell};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// Salts: scheduler, disk, network and crashes draw from streams of their own.
pub(super) const SCHEDULER_SALT: u64 = 1;
const DISK_SALT: u64 = 2;
const NET_SALT: u64 = 3;
const CRASH_SALT: u64 = 4;
/// How far the monotonic clocks of a machine of a cluster are ahead at most: a day.
const UPTIME_NANOS_MAX: u64 = 86_400_000_000_000;

/// How the last run went.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunReport {
    /// Why it ended.
    pub outcome: Outcome,
    /// Polls of tasks.
    pub polls: u64,
    /// Polls, and events that came due: operations of the disk done, bytes arrived, timers.
    pub events: u64,
    /// Simulated time that passed.
    pub elapsed: Duration,
    /// A hash over everything that happened, in order. Same seed, same hash.
    pub trace: u64,
}

pub(super) struct Inner {
    pub(super) disk: RefCell<Disk>,
    pub(super) net: RefCell<Net>,
    pub(super) injector: Rc<FaultInjector>,
    pub(super) clock: Cell<u64>,
    pub(super) wall: WallClock,
    /// How far its monotonic clocks are ahead of the simulated time: each machine counts from a moment of its own.
    pub(super) uptime: Cell<u64>,
    /// Where it stands among others.
    pub(super) attachment: Option<Attachment>,
    last_run: RefCell<Option<RunReport>>,
}

/// Disk, network and clock of a simulated machine. Clones share it.
#[derive(Clone)]
pub struct MemWorld(pub(super) Rc<Inner>);

impl Default for MemWorld {
    fn default() -> Self {
        MemWorld::new()
    }
}

impl MemWorld {
    /// An empty disk, nobody on the network.
    pub fn new() -> MemWorld {
        MemWorld::of(Rc::default(), None)
    }

    pub(super) fn of(injector: Rc<FaultInjector>, attachment: Option<Attachment>) -> MemWorld {
        MemWorld(Rc::new(Inner {
            disk: RefCell::new(Disk::new(Rng::new(0, DISK_SALT), Rc::clone(&injector))),
            net: RefCell::new(Net::new(Rng::new(0, NET_SALT), Rc::clone(&injector))),
            injector,
            clock: Cell::new(0),
            wall: WallClock::default(),
            uptime: Cell::new(0),
            attachment,
            last_run: RefCell::new(None),
        }))
    }

    pub(super) fn begin_run(&self, seed: u64, now: u64, trace: Rc<Trace>) {
        self.0.injector.begin_run(seed, now, trace);
        self.0.disk.borrow_mut().reseed(Rng::new(seed, DISK_SALT));
        self.0.net.borrow_mut().reseed(Rng::new(seed, NET_SALT));
    }

    pub(super) fn end_run(&self, report: RunReport) {
        self.process_gone(0);
        *self.0.last_run.borrow_mut() = Some(report);
    }

    pub(super) fn process_gone(&self, process: ProcessId) {
        self.0.disk.borrow_mut().process_gone(process);
        let unaccepted = self.0.net.borrow_mut().process_gone(process);
        drop(unaccepted);
    }

    /// How the last run ended, with its trace.
    pub fn last_run(&self) -> Option<RunReport> {
        self.0.last_run.borrow().clone()
    }

    /// Power loss, between two runs: every sector and every change of names that is not durable is kept or
    /// lost, each by a chance of its own, from `seed`.
    pub fn crash(&self, seed: u64) {
        self.0.injector.begin_crash(seed);
        self.0.disk.borrow_mut().crash(&mut Rng::new(seed, CRASH_SALT));
    }

    /// A machine of a cluster is turned on.
    pub(super) fn boot(&self) {
        self.0.uptime.set(self.0.injector.below(Fault::CoreClock, UPTIME_NANOS_MAX));
    }

    /// Power loss in the middle of a run, when its processes are gone.
    pub(super) fn lose_power(&self) {
        let seed = self.0.injector.below(Fault::Crash, u64::MAX);
        self.0.disk.borrow_mut().crash(&mut Rng::new(seed, CRASH_SALT));
    }

    /// An empty disk takes the place of the old one, when its processes are gone.
    pub(super) fn replace_disk(&self) {
        let seed = self.0.injector.below(Fault::Crash, u64::MAX);
        let mut disk = Disk::new(Rng::new(seed, DISK_SALT), Rc::clone(&self.0.injector));
        disk.faults_changed();
        *self.0.disk.borrow_mut() = disk;
        self.0.injector.log_event(|| "has an empty disk");
    }

    /// Frees what is on the disk, for good. A killed process has dropped its tasks, but what points at each other in its
    /// memory stays, and would keep the disk with it.
    pub fn release_memory(self) {
        *self.0.disk.borrow_mut() = Disk::new(Rng::new(0, DISK_SALT), Rc::clone(&self.0.injector));
    }

    /// What may go wrong from now on, while a run goes on too. Counts and bounds go on; what is broken stays so,
    /// but for cut connections and black holes whose chance is zero now: they heal. A core's clock changes only
    /// when a run begins.
    pub fn set_faults(&self, faults: Faults) {
        self.0.injector.set_faults(faults);
        self.0.disk.borrow_mut().faults_changed();
        self.0.net.borrow_mut().faults_changed();
    }

    /// How often each fault happened since the world was made.
    pub fn fault_counts(&self) -> FaultCounts {
        self.0.injector.counts()
    }

    /// The lasting harm that faults have done to what is stored, in order. Harm that a test did itself, and what
    /// a power loss may forget, are not in it.
    pub fn corruptions(&self) -> Vec<Corruption> {
        self.0.injector.corruptions()
    }

    /// Asks `hook` before each lasting harm (file, position, length; for a name that would vanish the whole
    /// file): when it says no, nothing happens. `None` lets everything happen.
    pub fn set_corruption_hook(&self, hook: Option<CorruptionHook>) {
        self.0.injector.set_corruption_hook(hook);
    }

    /// Begins or ends to keep the story: the last 400 events as readable lines.
    pub fn set_event_log(&self, on: bool) {
        self.0.injector.event_log.set(on);
    }

    /// Takes the lines of the story.
    pub fn take_event_log(&self) -> Vec<String> {
        self.0.injector.event_log.take()
    }

    /// Bytes that were read from the disk since the world was made.
    pub fn bytes_read(&self) -> u64 {
        self.0.disk.borrow().bytes_read()
    }

    /// Bounds the disk to so many bytes in all; beyond it writes fail with `ENOSPC`.
    pub fn set_space_limit(&self, bytes: Option<u64>) {
        self.0.disk.borrow_mut().set_space_limit(bytes);
    }

    /// Leaves so many bytes free from now on; beyond them writes fail with `ENOSPC`. `None` is room for everything.
    pub fn set_free_space(&self, free: Option<u64>) {
        let mut disk = self.0.disk.borrow_mut();
        let limit = free.map(|free| disk.used().saturating_add(free));
        disk.set_space_limit(limit);
    }

    /// For so long, nothing that the disk is asked for from now on gets done; then all of it.
    pub fn hang_disk(&self, time: Duration) {
        let until = self.0.injector.now().saturating_add(time.as_nanos() as u64);
        self.0.disk.borrow_mut().hangs_until = until;
        self.0.injector.log_event(|| format!("the disk hangs for {} ms", time.as_millis()));
    }

    /// Sets the wall clock wrong by so many milliseconds; from then on it is faster or slower by so many parts in a
    /// million. [`Faults`] has its jumps by chance.
    pub fn set_wall_clock(&self, error_ms: i64, drift_ppm: i64) {
        self.0.wall.set(self.0.injector.now(), error_ms, drift_ppm);
        self.0
            .injector
            .log_event(|| format!("the wall clock is wrong by {error_ms} ms and drifts {drift_ppm} ppm"));
    }

    /// Makes the next operation of this kind on a file whose path contains `pattern` fail with `EIO`. A failed
    /// write has written some of its sectors; what a failed flush should have covered is never durable.
    pub fn fail_next(&self, op: DiskOp, pattern: &str) {
        self.0.disk.borrow_mut().fail_next(op, pattern);
    }

    /// Flips the bits of `mask` in the byte at `position`, on the device.
    pub fn corrupt(&self, path: impl AsRef<Path>, position: u64, mask: u8) -> io::Result<()> {
        self.0.disk.borrow_mut().by_path(path.as_ref())?.corrupt(position, mask);
        Ok(())
    }

    /// Cuts a file to `len` bytes, durably.
    pub fn cut(&self, path: impl AsRef<Path>, len: u64) -> io::Result<()> {
        self.0.disk.borrow_mut().by_path(path.as_ref())?.cut(len);
        Ok(())
    }

    /// The whole file, as a reader sees it.
    pub fn read_file(&self, path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
        let mut disk = self.0.disk.borrow_mut();
        let content = disk.by_path(path.as_ref())?;
        Ok(content.read(0, content.size() as usize))
    }

    /// Bytes of a file, as a reader sees them; fewer only at its end.
    pub fn read_range(&self, path: impl AsRef<Path>, range: Range<u64>) -> io::Result<Vec<u8>> {
        let mut disk = self.0.disk.borrow_mut();
        Ok(disk.by_path(path.as_ref())?.read(range.start, (range.end - range.start) as usize))
    }

    /// Whether these bytes of a file, as a reader sees them now, and its name are there after any power loss. A fault
    /// may harm them all the same.
    pub fn is_durable(&self, path: impl AsRef<Path>, range: Range<u64>) -> io::Result<bool> {
        self.0.disk.borrow().is_durable(path.as_ref(), &range)
    }

    /// A machine of its own, without faults, with a copy of this disk as it is now: for whoever wants to know what would
    /// be found if this one died here. What is in flight is not on it.
    pub fn copy(&self) -> MemWorld {
        let copy = MemWorld::new();
        copy.0.clock.set(self.0.injector.now());
        let disk = self.0.disk.borrow().copy(Rng::new(0, DISK_SALT), Rc::clone(&copy.0.injector));
        *copy.0.disk.borrow_mut() = disk;
        copy
    }

    /// Where the last few hundred writes went, the newest first: file and bytes.
    pub fn written(&self) -> Vec<(PathBuf, Range<u64>)> {
        self.0.disk.borrow().written(usize::MAX)
    }

    /// The same since there were `seen` writes in all, and how many there are now: for whoever looks again and again.
    pub fn written_since(&self, seen: u64) -> (u64, Vec<(PathBuf, Range<u64>)>) {
        let disk = self.0.disk.borrow();
        (disk.writes(), disk.written(disk.writes().saturating_sub(seen) as usize))
    }

    /// Puts a copy of another machine's disk in the place of its own, before anything runs.
    pub fn copy_disk_from(&self, other: &MemWorld) {
        let copy = other.0.disk.borrow().copy(Rng::new(0, DISK_SALT), Rc::clone(&self.0.injector));
        *self.0.disk.borrow_mut() = copy;
    }

    /// Every file with its size, sorted by path.
    pub fn files(&self) -> Vec<(PathBuf, u64)> {
        self.0.disk.borrow().files()
    }
}
