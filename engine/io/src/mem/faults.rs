//! What may go wrong in a simulated machine, and how often: plain data, all off by default. Every draw comes from
//! the seed of the run, in streams that nothing else draws from, so that a fault that is off changes nothing.
//! Decides nothing itself.

use std::time::Duration;

/// How often something befalls an operation, and how often at most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rate {
    /// Of a million operations, so many are hit. Zero is never, a million always.
    pub per_million: u32,
    /// At most so many in the life of the world; `None` is no bound.
    pub max: Option<u64>,
}

impl Rate {
    /// Hits so many of a million, without a bound.
    pub fn per_million(per_million: u32) -> Rate {
        Rate { per_million, max: None }
    }

    /// Hits at most so many in the life of the world.
    pub fn at_most(self, max: u64) -> Rate {
        Rate { max: Some(max), ..self }
    }

    /// Hits only files whose path contains one of these.
    pub fn on(self, paths: &[&str]) -> FileRate {
        FileRate { rate: self, paths: paths.iter().map(|path| (*path).to_owned()).collect() }
    }
}

/// How often something befalls an operation on files, and on which.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileRate {
    /// How often, counted over the operations on the files that `paths` names.
    pub rate: Rate,
    /// Hits only files whose path contains one of these; empty is every file.
    pub paths: Vec<String>,
}

impl From<Rate> for FileRate {
    fn from(rate: Rate) -> FileRate {
        FileRate { rate, paths: Vec::new() }
    }
}

/// How often something happens as simulated time goes by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Frequency {
    /// The mean time between two; zero is never. Each wait is drawn from nothing to twice as long.
    pub every: Duration,
    /// At most so many in the life of the world; `None` is no bound.
    pub max: Option<u64>,
}

impl Frequency {
    /// Once in `every` on average, without a bound.
    pub fn every(every: Duration) -> Frequency {
        Frequency { every, max: None }
    }

    /// At most so many in the life of the world.
    pub fn at_most(self, max: u64) -> Frequency {
        Frequency { max: Some(max), ..self }
    }
}

/// Everything that may go wrong. [`Faults::default`] is a machine without faults; given to
/// [`super::MemWorld::set_faults`] while a run goes on, it begins the healing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// Of the disk.
    pub disk: DiskFaults,
    /// Of the network.
    pub net: NetFaults,
    /// Of the clocks.
    pub clock: ClockFaults,
    /// Of the cores.
    pub cores: CoreFaults,
}

/// What may go wrong with the disk. What a power loss may do by itself, tearing at sectors and forgetting what
/// was not flushed, needs no fault.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskFaults {
    /// Each power loss draws its own shape: every sector by itself (as without this), whole writes kept or lost
    /// in any order, everything up to some write and nothing after, all, nothing. And a sector that was written
    /// several times while not durable may come back in any of its versions.
    pub shaped_crashes: bool,
    /// A power loss forgets a durable name of a file. Counted over the names at each power loss. Lasting.
    pub vanished_name: FileRate,
    /// A write is acknowledged and lands whole at another block of the same file, or of another file in the same
    /// directory; what it should have written stays as it was. Never grows a file. Lasting.
    pub misdirected_write: FileRate,
    /// A write is acknowledged and never happens. Lasting.
    pub lost_write: FileRate,
    /// Bits of durable sectors flip, one at a time. Lasting.
    pub bit_rot: Frequency,
    /// Rot hits only files whose path contains one of these; empty is every file.
    pub bit_rot_paths: Vec<String>,
    /// A read fails with `EIO`; the next may succeed.
    pub read_error: FileRate,
    /// Up to 8 sectors under a read go bad: every read that touches them fails with `EIO` until they are written
    /// again. Lasting.
    pub bad_sectors: FileRate,
    /// A write fails with `EIO` after some of its sectors were written, none of them durable.
    pub write_error: FileRate,
    /// The filesystem has no direct I/O, so a durable write that fails is a failed flush: all of it stays readable until
    /// [`crate::File::drop_cache`], and no later flush makes it durable.
    pub page_cache: bool,
    /// A flush of a file fails with `EIO`. What it should have covered is never sure to be durable, though a later
    /// flush may succeed and lies (Linux marks the pages clean).
    pub flush_error: FileRate,
    /// A file cannot be opened, nor a directory listed or flushed, for want of a descriptor (`EMFILE`). Nothing was changed,
    /// and the next try may succeed.
    pub exhausted_open: FileRate,
    /// A flush of a directory fails with `EIO`: its names are not sure before a later one succeeds.
    pub dir_flush_error: FileRate,
    /// An operation takes much longer.
    pub slow: FileRate,
    /// How much longer at most; the time is drawn with a heavy tail from 1 ms on.
    pub slow_max: Duration,
    /// The free space changes: by turns it shrinks to at most [`DiskFaults::squeeze_free_most`] and comes back.
    pub squeeze: Frequency,
    /// How many bytes stay free at most when the space shrinks; drawn from zero to this.
    pub squeeze_free_max: u64,
}

/// What may go wrong with connections. Each connection draws its luck when it is made: only those that are hit
/// can meet any of these later, so that a run is never all dead.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetFaults {
    /// Of a million connections, so many can be hit.
    pub hit_per_million: u32,
    /// Hits only connections to these ports; empty is every port.
    pub ports: Vec<u16>,
    /// A connect that can be hit is refused.
    pub refused_connect: Rate,
    /// A connect that can be hit ends with `TimedOut` after [`NetFaults::connect_timeout`].
    pub lost_connect: Rate,
    /// How long a connect that nobody answers takes to fail; zero is 5 s.
    pub connect_timeout: Duration,
    /// A send arrives late, and so does everything behind it in the same direction.
    pub stall: Rate,
    /// How late at most; drawn with a heavy tail from 1 ms on.
    pub stall_max: Duration,
    /// At a send, both ends are reset, and the bytes on their way are lost.
    pub reset: Rate,
    /// In the middle of a send, both ends are reset: its beginning arrives, the rest never does.
    pub broken_send: Rate,
    /// At a send, the direction ends behind it: the peer reads the end, the sender can write no more, the other
    /// direction goes on.
    pub half_close: Rate,
    /// From a send on, one direction brings nothing: neither bytes nor the end nor a reset. The sender can write
    /// until the buffers are full. Ends when this is set to zero: then what was held arrives.
    pub one_way_cut: Rate,
    /// Like a cut, of both directions.
    pub black_hole: Rate,
    /// Like a black hole, for ever: no healing ends it.
    pub dead: Rate,
}

/// What may go wrong with clocks and timers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockFaults {
    /// The wall clock jumps, forward or back.
    pub wall_jump: Frequency,
    /// How far the wall clock is wrong at most, and so the longest jump is twice that; drawn with a heavy tail
    /// from 1 ms on.
    pub wall_error_max: Duration,
    /// Each core's own monotonic clock is ahead by a constant that is drawn from zero to this when a run begins.
    /// Kinder machines have one clock for all cores ([`crate::Mono`]): use it to find who counts on that.
    pub core_ahead_max: Duration,
    /// Each core's own monotonic clock, and its timers with it, is faster or slower by a constant that is drawn up
    /// to so many parts in a million when a run begins; at most 500,000.
    pub core_drift_ppm_max: u32,
    /// A timer fires late.
    pub late_timer: Rate,
    /// How late at most; drawn with a heavy tail from 1 ms on.
    pub late_timer_max: Duration,
}

/// What may go wrong with cores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CoreFaults {
    /// Before a poll, its core stalls: none of its tasks runs while the others go on. Counted over polls.
    pub stall: Rate,
    /// For how long at most; drawn with a heavy tail from 1 ms on.
    pub stall_max: Duration,
    /// A message to another core arrives late, and so does everything behind it in the same channel.
    pub late_message: Rate,
    /// How late at most; drawn with a heavy tail from 1 ms on.
    pub late_message_max: Duration,
}

/// Lasting harm that a fault did to what is stored: whoever checks a run may excuse what was lost by this, and
/// nothing else.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Corruption {
    /// Which fault did it, by its name in [`super::FaultCounts`].
    pub fault: &'static str,
    /// The file, by the name that it had at that time.
    pub path: std::path::PathBuf,
    /// The first byte that was hit.
    pub position: u64,
    /// How many bytes were hit.
    pub len: u64,
}
