//! The fault injector: it draws a simulated machine's faults from the seed, with one RNG stream per kind,
//! counts them, and writes the event log. The disk, network, clocks and cores apply the effects.

use super::event_log::EventLog;
use super::faults::{Corruption, Faults, Frequency, Rate};
use super::trace::{EventKind, Trace};
use crate::rng::Rng;
use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

/// How often each fault has occurred since the world was created, by name, including zero counts.
pub type FaultCounts = BTreeMap<&'static str, u64>;

/// Decides whether `len` bytes of a file at a position may be permanently corrupted.
pub type CorruptionHook = Box<dyn FnMut(&Path, u64, u64) -> bool>;

/// The minimum duration of a heavy-tailed draw.
const TAIL_FROM_NANOS: u64 = 1_000_000;
/// Fault streams are salted with this and the number of the fault.
const FAULT_SALT: u64 = 100;

/// The kinds of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(usize)]
pub(super) enum Fault {
    Crash,
    TornWrite,
    CrashReordered,
    CrashOldVersion,
    CrashLostName,
    VanishedName,
    MisdirectedWrite,
    LostWrite,
    BitRot,
    ReadError,
    BadSectors,
    BadSectorRead,
    WriteError,
    FlushError,
    DirFlushError,
    Slow,
    Squeeze,
    NoSpace,
    HitConnection,
    RefusedConnect,
    LostConnect,
    NetStall,
    Reset,
    HalfClose,
    OneWayCut,
    BlackHole,
    Dead,
    WallJump,
    CoreClock,
    LateTimer,
    CoreStall,
    LateMessage,
    ExhaustedOpen,
    BrokenSend,
}

const NAMES: [&str; 34] = [
    "crash",
    "torn_write",
    "crash_reordered",
    "crash_old_version",
    "crash_lost_name",
    "vanished_name",
    "misdirected_write",
    "lost_write",
    "rot",
    "read_error",
    "bad_sectors",
    "bad_sector_read",
    "write_error",
    "flush_error",
    "dir_flush_error",
    "slow",
    "squeeze",
    "no_space",
    "hit_connection",
    "refused_connect",
    "lost_connect",
    "net_stall",
    "reset",
    "half_close",
    "one_way_cut",
    "black_hole",
    "dead",
    "wall_jump",
    "core_clock",
    "late_timer",
    "core_stall",
    "late_message",
    "exhausted_open",
    "broken_send",
];

impl Fault {
    pub(super) fn name(self) -> &'static str {
        NAMES[self as usize]
    }
}

/// A fault's RNG stream, its count and, for time-driven faults, when it is next due.
#[derive(Debug)]
struct FaultStream {
    rng: Rng,
    occurrences: u64,
    due: Option<u64>,
}

/// The fault injector of one world, shared by its disk, network, cores and backends.
pub(super) struct FaultInjector {
    faults: RefCell<Faults>,
    streams: RefCell<Vec<FaultStream>>,
    corruptions: RefCell<Vec<Corruption>>,
    may_corrupt: RefCell<Option<CorruptionHook>>,
    trace: RefCell<Rc<Trace>>,
    /// The simulated time, shared by all machines of a run.
    now: Rc<Cell<u64>>,
    /// The origin for time-driven faults: the start of the run or of the current settings.
    since: Cell<u64>,
    pub(super) event_log: Rc<EventLog>,
    /// The process and core of the running task; `None` for the machine itself.
    acting: RefCell<Option<(Rc<str>, usize)>>,
    /// The machine's index and name for the trace and the event log; 0 and empty for a single machine.
    machine: (u64, String),
}

impl Default for FaultInjector {
    fn default() -> FaultInjector {
        FaultInjector::of_machine((0, String::new()), Rc::default(), Rc::default())
    }
}

impl std::fmt::Debug for FaultInjector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Fate({:?})", self.faults.borrow())
    }
}

impl FaultInjector {
    /// The injector of a machine that shares time and the event log with others.
    pub(super) fn of_machine(
        machine: (u64, String),
        now: Rc<Cell<u64>>,
        event_log: Rc<EventLog>,
    ) -> FaultInjector {
        let streams = NAMES
            .iter()
            .map(|_| FaultStream { rng: Rng::with_salt(0, 0), occurrences: 0, due: None })
            .collect();
        let injector = FaultInjector {
            faults: RefCell::default(),
            streams: RefCell::new(streams),
            corruptions: RefCell::default(),
            may_corrupt: RefCell::default(),
            trace: RefCell::default(),
            now,
            since: Cell::new(0),
            event_log,
            acting: RefCell::new(None),
            machine,
        };
        injector.reseed(0);
        injector
    }

    fn reseed(&self, seed: u64) {
        for (number, stream) in self.streams.borrow_mut().iter_mut().enumerate() {
            stream.rng = Rng::with_salt(seed, FAULT_SALT + number as u64);
            stream.due = None;
        }
    }

    /// Starts a run at time `now`, with its seed and its trace.
    pub(super) fn begin_run(&self, seed: u64, now: u64, trace: Rc<Trace>) {
        self.reseed(seed);
        self.now.set(now);
        self.since.set(now);
        *self.trace.borrow_mut() = trace;
    }

    /// Reseeds for a power loss, which has its own seed.
    pub(super) fn begin_crash(&self, seed: u64) {
        self.reseed(seed);
    }

    pub(super) fn set_faults(&self, faults: Faults) {
        *self.faults.borrow_mut() = faults;
        self.since.set(self.now());
        self.streams.borrow_mut().iter_mut().for_each(|stream| stream.due = None);
    }

    pub(super) fn faults(&self) -> Ref<'_, Faults> {
        self.faults.borrow()
    }

    /// The simulated time, as the executor last set it.
    pub(super) fn now(&self) -> u64 {
        self.now.get()
    }

    pub(super) fn time(&self) -> Rc<Cell<u64>> {
        Rc::clone(&self.now)
    }

    pub(super) fn set_corruption_hook(&self, hook: Option<CorruptionHook>) {
        *self.may_corrupt.borrow_mut() = hook;
    }

    /// Draws whether an operation hits this fault. It records nothing: see [`FaultInjector::record`].
    pub(super) fn draws(&self, fault: Fault, rate: Rate) -> bool {
        if rate.per_million == 0 {
            return false;
        }
        let stream = &mut self.streams.borrow_mut()[fault as usize];
        stream.rng.below(1_000_000) < u64::from(rate.per_million)
            && rate.max.is_none_or(|max| stream.occurrences < max)
    }

    /// Whether a time-driven fault is due. Missed occurrences are skipped.
    pub(super) fn is_due(&self, fault: Fault, frequency: Frequency) -> bool {
        let is_due = self.times_due(fault, frequency, 1) == 1;
        if is_due && let Some(due) = &mut self.streams.borrow_mut()[fault as usize].due {
            *due = (*due).max(self.now());
        }
        is_due
    }

    /// How many occurrences of a time-driven fault are due, up to `max`. The rest stay due.
    pub(super) fn times_due(&self, fault: Fault, frequency: Frequency, max: u64) -> u64 {
        if frequency.every.is_zero() {
            return 0;
        }
        let twice = 2 * frequency.every.as_nanos().min(u128::from(u64::MAX / 4)) as u64;
        let stream = &mut self.streams.borrow_mut()[fault as usize];
        let max = max.min(frequency.max.map_or(u64::MAX, |bound| bound.saturating_sub(stream.occurrences)));
        let mut due =
            stream.due.unwrap_or_else(|| self.since.get().saturating_add(1 + stream.rng.below(twice)));
        let mut times = 0;
        while times < max && due <= self.now() {
            due = due.saturating_add(1 + stream.rng.below(twice));
            times += 1;
        }
        stream.due = Some(due);
        times
    }

    /// A number below `end` from the fault's own stream.
    pub(super) fn below(&self, fault: Fault, end: u64) -> u64 {
        self.streams.borrow_mut()[fault as usize].rng.below(end)
    }

    /// A random boolean from the fault's own stream.
    pub(super) fn coin(&self, fault: Fault) -> bool {
        self.below(fault, 2) == 1
    }

    /// A heavy-tailed duration in nanoseconds: each doubling from 1 ms to `max` is equally likely.
    pub(super) fn tail_nanos(&self, fault: Fault, max: Duration) -> u64 {
        let max = max.as_nanos().min(u128::from(u64::MAX / 4)) as u64;
        if max <= TAIL_FROM_NANOS {
            return max;
        }
        let doublings = u64::from((max / TAIL_FROM_NANOS).ilog2());
        let low = TAIL_FROM_NANOS << self.below(fault, doublings + 1);
        low + self.below(fault, (max - low).min(low) + 1)
    }

    /// Records a fault in the counts, the trace and the event log.
    pub(super) fn record<T: Display>(&self, fault: Fault, detail: u64, what: impl FnOnce() -> T) {
        self.streams.borrow_mut()[fault as usize].occurrences += 1;
        self.trace.borrow().event(EventKind::Fault, self.machine.0 << 32 | fault as u64, detail);
        self.log_event(|| format!("FAULT {}: {}", fault.name(), what()));
    }

    /// Counts an effect that was not drawn as a fault, but that any power loss or kill may have.
    pub(super) fn count(&self, fault: Fault, times: u64) {
        self.streams.borrow_mut()[fault as usize].occurrences += times;
    }

    /// Adds a line to the event log, if that is enabled.
    pub(super) fn log_event<T: Display>(&self, what: impl FnOnce() -> T) {
        if self.event_log.is_on() {
            self.event_log.add(self.now.get(), self.actor(), what());
        }
    }

    /// Sets the process and core of the running task.
    pub(super) fn set_acting(&self, acting: Option<(&Rc<str>, usize)>) {
        *self.acting.borrow_mut() = acting.map(|(process, core)| (Rc::clone(process), core));
    }

    pub(super) fn machine_name(&self) -> &str {
        &self.machine.1
    }

    fn actor(&self) -> String {
        match &*self.acting.borrow() {
            Some((process, core)) => core_name(process, *core),
            None if self.machine.1.is_empty() => "machine".to_owned(),
            None => self.machine.1.clone(),
        }
    }

    /// Whether the corruption hook allows these bytes to be permanently corrupted.
    pub(super) fn may_corrupt(&self, path: &Path, position: u64, len: u64) -> bool {
        self.may_corrupt.borrow_mut().as_mut().is_none_or(|hook| hook(path, position, len))
    }

    /// Records a permanent corruption.
    pub(super) fn record_corruption(&self, fault: Fault, path: PathBuf, position: u64, len: u64) {
        self.corruptions.borrow_mut().push(Corruption { fault: fault.name(), path, position, len });
    }

    pub(super) fn corruptions(&self) -> Vec<Corruption> {
        self.corruptions.borrow().clone()
    }

    pub(super) fn counts(&self) -> FaultCounts {
        NAMES.iter().copied().zip(self.streams.borrow().iter().map(|stream| stream.occurrences)).collect()
    }
}

/// A readable name for a core of a process.
pub(super) fn core_name(process: &str, core: usize) -> String {
    if process.is_empty() { format!("core {core}") } else { format!("{process} core {core}") }
}

/// Whether `path` contains one of `paths`. An empty list matches every path.
pub(super) fn matches_any(path: &Path, paths: &[String]) -> bool {
    if paths.is_empty() {
        return true;
    }
    let path = path.to_string_lossy();
    paths.iter().any(|part| path.contains(part))
}
