//! The fault settings of a simulated machine: plain data, all off by default. Each fault draws from its own
//! stream of the run's seed, so a disabled fault does not affect the run.

use std::time::Duration;

/// The probability that an operation hits a fault, and a limit on the total.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rate {
    /// Faults per million operations. Zero is never, a million is always.
    pub per_million: u32,
    /// The maximum number of faults over the world's lifetime; `None` is unlimited.
    pub max: Option<u64>,
}

impl Rate {
    /// A rate per million operations, without a limit.
    pub fn per_million(per_million: u32) -> Rate {
        Rate { per_million, max: None }
    }

    /// Limits the number of faults over the world's lifetime.
    pub fn at_most(self, max: u64) -> Rate {
        Rate { max: Some(max), ..self }
    }

    /// Restricts the fault to files whose path contains one of these.
    pub fn on(self, paths: &[&str]) -> FileRate {
        FileRate { rate: self, paths: paths.iter().map(|path| (*path).to_owned()).collect() }
    }
}

/// A fault rate for file operations, and the files that it applies to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileRate {
    /// The rate, over the operations on matching files.
    pub rate: Rate,
    /// Only files whose path contains one of these are affected; empty matches all files.
    pub paths: Vec<String>,
}

impl From<Rate> for FileRate {
    fn from(rate: Rate) -> FileRate {
        FileRate { rate, paths: Vec::new() }
    }
}

/// The frequency of a time-driven fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Frequency {
    /// The mean interval; zero is never. Each interval is drawn uniformly between zero and twice the mean.
    pub every: Duration,
    /// The maximum number of faults over the world's lifetime; `None` is unlimited.
    pub max: Option<u64>,
}

impl Frequency {
    /// Once per `every` on average, without a limit.
    pub fn every(every: Duration) -> Frequency {
        Frequency { every, max: None }
    }

    /// Limits the number of faults over the world's lifetime.
    pub fn at_most(self, max: u64) -> Frequency {
        Frequency { max: Some(max), ..self }
    }
}

/// All fault settings. [`Faults::default`] has no faults; passing it to [`super::MemWorld::set_faults`]
/// during a run ends them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// Disk faults.
    pub disk: DiskFaults,
    /// Network faults.
    pub net: NetFaults,
    /// Clock faults.
    pub clock: ClockFaults,
    /// Core faults.
    pub cores: CoreFaults,
}

/// Disk faults. A power loss always may tear writes at sector boundaries and lose unflushed data; that needs
/// no setting.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskFaults {
    /// Each power loss draws what it keeps: each sector independently (the default), whole writes in any
    /// order, a prefix of the writes, everything, or nothing. A sector that was written several times without
    /// a flush may come back in any of its versions.
    pub shaped_crashes: bool,
    /// A power loss drops a durable directory entry of a file. Drawn per file at each power loss. Permanent.
    pub vanished_name: FileRate,
    /// A write is acknowledged but lands whole at another block of the same file, or of another file in the
    /// same directory; its target stays unchanged. It never grows a file. Permanent.
    pub misdirected_write: FileRate,
    /// A write is acknowledged but never performed. Permanent.
    pub lost_write: FileRate,
    /// Single bits in durable sectors flip. Permanent.
    pub bit_rot: Frequency,
    /// Bit rot affects only files whose path contains one of these; empty matches all files.
    pub bit_rot_paths: Vec<String>,
    /// A read fails with `EIO`; the next may succeed.
    pub read_error: FileRate,
    /// Up to 8 sectors under a read go bad: every read of them fails with `EIO` until they are rewritten.
    /// Permanent.
    pub bad_sectors: FileRate,
    /// A write fails with `EIO` after some of its sectors were written, none of them durably.
    pub write_error: FileRate,
    /// The filesystem has no direct I/O, so a failed durable write is a failed fsync: its data stays readable
    /// until [`crate::File::drop_cache`], and no later fsync makes it durable.
    pub page_cache: bool,
    /// A file's fsync fails with `EIO`. The data that it should have covered is never guaranteed to be
    /// durable, even if a later fsync succeeds (Linux marks the pages clean).
    pub flush_error: FileRate,
    /// Opening a file, or listing or syncing a directory, fails with `EMFILE`. Nothing changes, and a retry
    /// may succeed.
    pub exhausted_open: FileRate,
    /// A directory's fsync fails with `EIO`. Its entries are not durable until a later one succeeds.
    pub dir_flush_error: FileRate,
    /// An operation has high latency.
    pub slow: FileRate,
    /// The maximum extra latency, drawn with a heavy tail from 1 ms up.
    pub slow_max: Duration,
    /// The free space alternately shrinks to at most [`DiskFaults::squeeze_free_max`] and returns.
    pub squeeze: Frequency,
    /// The free space while it is shrunk is drawn between zero and this many bytes.
    pub squeeze_free_max: u64,
}

/// Network faults. Each connection draws at creation whether it is exposed to faults at all, so that some
/// connections always work.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NetFaults {
    /// Exposed connections per million.
    pub hit_per_million: u32,
    /// Only connections to these ports are exposed; empty matches all ports.
    pub ports: Vec<u16>,
    /// An exposed connect is refused.
    pub refused_connect: Rate,
    /// An exposed connect fails with `TimedOut` after [`NetFaults::connect_timeout`].
    pub lost_connect: Rate,
    /// The timeout of an unanswered connect; zero means 5 s.
    pub connect_timeout: Duration,
    /// A send is delayed, and with it everything after it in the same direction.
    pub stall: Rate,
    /// The maximum delay, drawn with a heavy tail from 1 ms up.
    pub stall_max: Duration,
    /// At a send, both ends are reset and the bytes in flight are lost.
    pub reset: Rate,
    /// Both ends are reset in the middle of a send: only a prefix of it arrives.
    pub broken_send: Rate,
    /// One direction closes after a send: the peer reads EOF and the sender can no longer write. The other
    /// direction stays open.
    pub half_close: Rate,
    /// From a send on, one direction delivers nothing: no bytes, EOF or reset. The sender can write until the
    /// buffers are full. Setting the rate to zero ends the cut, and the held data arrives.
    pub one_way_cut: Rate,
    /// Like `one_way_cut`, in both directions.
    pub black_hole: Rate,
    /// Like `black_hole`, but permanent: clearing the faults does not end it.
    pub dead: Rate,
}

/// Clock and timer faults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockFaults {
    /// The wall clock jumps, forward or back.
    pub wall_jump: Frequency,
    /// The maximum wall clock error, drawn with a heavy tail from 1 ms up. The longest jump is twice that.
    pub wall_error_max: Duration,
    /// Each core's monotonic clock is ahead by a constant between zero and this, drawn at the start of a run.
    /// Real machines usually have one clock for all cores ([`crate::Mono`]); this finds code that relies on
    /// that.
    pub core_ahead_max: Duration,
    /// Each core's monotonic clock and timers drift by up to this many parts per million (at most 500,000),
    /// drawn at the start of a run.
    pub core_drift_ppm_max: u32,
    /// A timer fires late.
    pub late_timer: Rate,
    /// The maximum delay, drawn with a heavy tail from 1 ms up.
    pub late_timer_max: Duration,
}

/// Core faults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CoreFaults {
    /// A core stalls before a poll: none of its tasks runs while the other cores continue. Drawn per poll.
    pub stall: Rate,
    /// The maximum stall, drawn with a heavy tail from 1 ms up.
    pub stall_max: Duration,
    /// A message to another core is delayed, and with it everything after it in the same channel.
    pub late_message: Rate,
    /// The maximum delay, drawn with a heavy tail from 1 ms up.
    pub late_message_max: Duration,
}

/// Permanent corruption of stored data by a fault. A checker may excuse losses in this range, and no others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Corruption {
    /// The fault's name in [`super::FaultCounts`].
    pub fault: &'static str,
    /// The file's path at the time of the fault.
    pub path: std::path::PathBuf,
    /// The first affected byte.
    pub position: u64,
    /// The number of affected bytes.
    pub len: u64,
}
