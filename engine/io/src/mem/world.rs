//! The state that outlives a run of the simulated machine: disk, network and time. Tests use it to crash,
//! corrupt, fill and inspect the disk, between runs or during one.

use super::clock::{ReadSteps, WallClock};
use super::cluster::Attachment;
use super::disk::{Disk, DiskOp};
use super::exec::Outcome;
use super::faults::{Corruption, Faults};
use super::injector::{CorruptionHook, Fault, FaultCounts, FaultInjector};
use super::net::Net;
use super::process::ProcessId;
use super::trace::Trace;
use crate::rng::Rng;
use std::cell::{Cell, RefCell};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// Salts that give scheduler, disk, network and crashes their own RNG streams.
pub(super) const SCHEDULER_SALT: u64 = 1;
const DISK_SALT: u64 = 2;
const NET_SALT: u64 = 3;
const CRASH_SALT: u64 = 4;
/// The maximum offset of a cluster machine's monotonic clocks: one day.
const UPTIME_NANOS_MAX: u64 = 86_400_000_000_000;

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunReport {
    /// Why it ended.
    pub outcome: Outcome,
    /// The number of task polls.
    pub polls: u64,
    /// The number of polls plus fired events (disk completions, arriving bytes, timers).
    pub events: u64,
    /// Simulated time that passed.
    pub elapsed: Duration,
    /// A hash of all events in order. The same seed gives the same hash.
    pub trace: u64,
}

pub(super) struct Inner {
    pub(super) disk: RefCell<Disk>,
    pub(super) net: RefCell<Net>,
    pub(super) injector: Rc<FaultInjector>,
    pub(super) clock: Cell<u64>,
    pub(super) read_steps: ReadSteps,
    pub(super) yield_nanos: Cell<u64>,
    pub(super) wall: WallClock,
    /// The offset of the monotonic clocks from simulated time: each machine has its own origin.
    pub(super) uptime: Cell<u64>,
    /// The machine's attachment to a cluster, if it is in one.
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
    /// A world with an empty disk and no listeners.
    pub fn new() -> MemWorld {
        MemWorld::of(Rc::default(), None)
    }

    pub(super) fn of(injector: Rc<FaultInjector>, attachment: Option<Attachment>) -> MemWorld {
        MemWorld(Rc::new(Inner {
            disk: RefCell::new(Disk::new(Rng::with_salt(0, DISK_SALT), Rc::clone(&injector))),
            net: RefCell::new(Net::new(Rng::with_salt(0, NET_SALT), Rc::clone(&injector))),
            injector,
            clock: Cell::new(0),
            read_steps: ReadSteps::default(),
            yield_nanos: Cell::new(0),
            wall: WallClock::default(),
            uptime: Cell::new(0),
            attachment,
            last_run: RefCell::new(None),
        }))
    }

    pub(super) fn begin_run(&self, seed: u64, now: u64, trace: Rc<Trace>) {
        self.0.injector.begin_run(seed, now, trace);
        self.0.disk.borrow_mut().reseed(Rng::with_salt(seed, DISK_SALT));
        self.0.net.borrow_mut().reseed(Rng::with_salt(seed, NET_SALT));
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

    /// Simulates a power loss between two runs. Each sector and directory change that is not durable is kept
    /// or lost at random, from `seed`.
    pub fn crash(&self, seed: u64) {
        self.0.injector.begin_crash(seed);
        self.0.disk.borrow_mut().crash(&mut Rng::with_salt(seed, CRASH_SALT));
    }

    /// Powers a cluster machine on.
    pub(super) fn boot(&self) {
        self.0.uptime.set(self.0.injector.below(Fault::CoreClock, UPTIME_NANOS_MAX));
    }

    /// Simulates a power loss during a run, after the machine's processes have ended.
    pub(super) fn lose_power(&self) {
        let seed = self.0.injector.below(Fault::Crash, u64::MAX);
        self.0.disk.borrow_mut().crash(&mut Rng::with_salt(seed, CRASH_SALT));
    }

    /// Replaces the disk with an empty one, after the machine's processes have ended.
    pub(super) fn replace_disk(&self) {
        let seed = self.0.injector.below(Fault::Crash, u64::MAX);
        let mut disk = Disk::new(Rng::with_salt(seed, DISK_SALT), Rc::clone(&self.0.injector));
        disk.faults_changed();
        *self.0.disk.borrow_mut() = disk;
        self.0.injector.log_event(|| "has an empty disk");
    }

    /// Permanently frees the disk's contents. A killed process has dropped its tasks, but reference cycles in
    /// its memory remain and would keep the disk alive.
    pub fn release_memory(self) {
        *self.0.disk.borrow_mut() = Disk::new(Rng::with_salt(0, DISK_SALT), Rc::clone(&self.0.injector));
    }

    /// Replaces the fault settings, even during a run. Counts and limits carry over. Existing effects
    /// persist, except that cuts and black holes end if their rate is now zero. A core's clock changes only
    /// at the start of a run.
    pub fn set_faults(&self, faults: Faults) {
        self.0.injector.set_faults(faults);
        self.0.disk.borrow_mut().faults_changed();
        self.0.net.borrow_mut().faults_changed();
    }

    /// How often each fault has occurred since the world was created.
    pub fn fault_counts(&self) -> FaultCounts {
        self.0.injector.counts()
    }

    /// The permanent corruptions caused by faults, in order. It excludes corruption by the test itself and
    /// the normal losses of a power loss.
    pub fn corruptions(&self) -> Vec<Corruption> {
        self.0.injector.corruptions()
    }

    /// Calls `hook` before each permanent corruption, with file, position and length (the whole file for a
    /// vanishing name). If it returns false, the fault is skipped. `None` allows everything.
    pub fn set_corruption_hook(&self, hook: Option<CorruptionHook>) {
        self.0.injector.set_corruption_hook(hook);
    }

    /// Enables or disables the event log: the last 400 events as readable lines.
    pub fn set_event_log(&self, on: bool) {
        self.0.injector.event_log.set(on);
    }

    /// Takes the lines of the event log.
    pub fn take_event_log(&self) -> Vec<String> {
        self.0.injector.event_log.take()
    }

    /// The bytes read from the disk since the world was created.
    pub fn bytes_read(&self) -> u64 {
        self.0.disk.borrow().bytes_read()
    }

    /// Limits the disk's total size; beyond it, writes fail with `ENOSPC`.
    pub fn set_space_limit(&self, bytes: Option<u64>) {
        self.0.disk.borrow_mut().set_space_limit(bytes);
    }

    /// Makes a directory a filesystem of this size, or resizes it.
    pub fn mount(&self, path: impl Into<PathBuf>, bytes: u64) {
        self.0.disk.borrow_mut().mounts.insert(path.into(), bytes);
    }

    /// Leaves this many bytes free; beyond them, writes fail with `ENOSPC`. `None` removes the limit.
    pub fn set_free_space(&self, free: Option<u64>) {
        let mut disk = self.0.disk.borrow_mut();
        let limit = free.map(|free| disk.used().saturating_add(free));
        disk.set_space_limit(limit);
    }

    /// Makes every disk operation take this much longer.
    pub fn set_disk_lag(&self, lag: Duration) {
        self.0.disk.borrow_mut().lag = lag.as_nanos() as u64;
    }

    /// Moves a top-level directory durably, like a drive that is mounted elsewhere.
    pub fn remount(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
        let mut disk = self.0.disk.borrow_mut();
        disk.tree().rename(from.as_ref(), to.as_ref())?;
        disk.sync_dir(Path::new("/"))
    }

    /// Deletes all files under a directory durably.
    pub fn erase(&self, directory: impl AsRef<Path>) -> io::Result<()> {
        let mut disk = self.0.disk.borrow_mut();
        for (path, _) in disk.files().iter().filter(|(path, _)| path.starts_with(&directory)) {
            disk.tree().remove_file(path)?;
            path.parent().into_iter().try_for_each(|parent| disk.sync_dir(parent))?;
        }
        Ok(())
    }

    /// Hangs the disk: operations submitted from now on complete only after `time`.
    pub fn hang_disk(&self, time: Duration) {
        let until = self.0.injector.now().saturating_add(time.as_nanos() as u64);
        self.0.disk.borrow_mut().hangs_until = until;
        self.0.injector.log_event(|| format!("the disk hangs for {} ms", time.as_millis()));
    }

    /// Advances the monotonic clocks with each reading, as if the thread were preempted between any two.
    pub fn set_clock_step(&self, step: Duration) {
        self.0.read_steps.step_nanos.set(step.as_nanos() as u64);
    }

    /// Makes a task that yields wait this long, as on a core that is saturated with other tasks.
    pub fn set_yield_time(&self, time: Duration) {
        self.0.yield_nanos.set(time.as_nanos() as u64);
    }

    /// Advances the monotonic clocks once, after so many readings, as if the process were paused within a
    /// task.
    pub fn jump_clock_after(&self, readings: u32, jump: Duration) {
        self.0.read_steps.jump.set(Some((readings, jump.as_nanos() as u64)));
    }

    /// Whether the jump of [`MemWorld::jump_clock_after`] is still to come.
    pub fn is_clock_jump_pending(&self) -> bool {
        self.0.read_steps.jump.get().is_some()
    }

    /// Sets the wall clock's error in milliseconds and its drift in parts per million. For random jumps, see
    /// [`Faults`].
    pub fn set_wall_clock(&self, error_ms: i64, drift_ppm: i64) {
        self.0.wall.set(self.0.injector.now(), error_ms, drift_ppm);
        self.0
            .injector
            .log_event(|| format!("the wall clock is wrong by {error_ms} ms and drifts {drift_ppm} ppm"));
    }

    /// Makes the next operation of this kind on a file whose path contains `pattern` fail with `EIO`. A
    /// failed write has written some of its sectors; the data that a failed fsync should have covered never
    /// becomes durable.
    pub fn fail_next(&self, op: DiskOp, pattern: &str) {
        self.0.disk.borrow_mut().fail_next(op, pattern);
    }

    /// Flips the bits of `mask` in the byte at `position`, on the device.
    pub fn corrupt(&self, path: impl AsRef<Path>, position: u64, mask: u8) -> io::Result<()> {
        self.0.disk.borrow_mut().by_path(path.as_ref())?.corrupt(position, mask);
        Ok(())
    }

    /// Truncates a file to `len` bytes, durably.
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

    /// Whether these live bytes of a file, and its name, would survive any power loss. A fault may still
    /// corrupt them.
    pub fn is_durable(&self, path: impl AsRef<Path>, range: Range<u64>) -> io::Result<bool> {
        self.0.disk.borrow().is_durable(path.as_ref(), &range)
    }

    /// A separate fault-free world with a copy of this disk, without the operations in flight. It shows what
    /// recovery would find if the process died now.
    pub fn copy(&self) -> MemWorld {
        let copy = MemWorld::new();
        copy.0.clock.set(self.0.injector.now());
        let disk = self.0.disk.borrow().copy(Rng::with_salt(0, DISK_SALT), Rc::clone(&copy.0.injector));
        *copy.0.disk.borrow_mut() = disk;
        copy
    }

    /// The file and byte range of the last few hundred writes, newest first.
    pub fn written(&self) -> Vec<(PathBuf, Range<u64>)> {
        self.0.disk.borrow().written(usize::MAX)
    }

    /// The current total of writes, and the writes since the total was `seen`. For callers that poll.
    pub fn written_since(&self, seen: u64) -> (u64, Vec<(PathBuf, Range<u64>)>) {
        let disk = self.0.disk.borrow();
        (disk.writes(), disk.written(disk.writes().saturating_sub(seen) as usize))
    }

    /// Replaces the disk with a copy of another world's, before anything runs.
    pub fn copy_disk_from(&self, other: &MemWorld) {
        let copy = other.0.disk.borrow().copy(Rng::with_salt(0, DISK_SALT), Rc::clone(&self.0.injector));
        *self.0.disk.borrow_mut() = copy;
    }

    /// Every file with its size, sorted by path.
    pub fn files(&self) -> Vec<(PathBuf, u64)> {
        self.0.disk.borrow().files()
    }
}
