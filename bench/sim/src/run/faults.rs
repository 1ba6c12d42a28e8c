//! The rates of a plan's faults. All are bounded so that a node survives them, and each incarnation draws its
//! own severity.

use crate::plan::Plan;
use crate::rng::Rng;
use crate::scenario::Fault;
use flumen_io::mem::{
    ClockFaults, CoreFaults, DiskFaults, FaultCounts, Faults, FileRate, Frequency, NetFaults, Rate,
};
use std::time::Duration;

/// The counters that each fault of a plan is expected to raise, by the simulated machine's names.
pub const FIRES: [(Fault, &[&str]); 10] = [
    (Fault::Kill, &["kill"]),
    (Fault::PowerLoss, &["power loss"]),
    (Fault::KillInRecovery, &["kill before the node was ready"]),
    (Fault::SlowDisk, &["slow"]),
    (Fault::DiskErrors, &["read_error", "write_error", "flush_error", "dir_flush_error"]),
    (Fault::FullDisk, &["no_space"]),
    (
        Fault::Network,
        &[
            "refused_connect",
            "lost_connect",
            "net_stall",
            "reset",
            "half_close",
            "one_way_cut",
            "black_hole",
            "dead",
        ],
    ),
    (Fault::Clock, &["wall_jump", "late_timer", "core_stall", "late_message"]),
    (Fault::BitRot, &["bit rot between incarnations"]),
    (Fault::LyingDisk, &["lost_write", "misdirected_write", "vanished_name", "bad_sectors", "rot"]),
];

/// The maximum number of occurrences per seed of each lying-disk fault.
const LYING_DISK_FAULTS_MAX: u64 = 3;

/// The fault settings of one incarnation.
pub fn of(plan: &Plan, rng: &mut Rng) -> Faults {
    // Drawn whether or not a fault is enabled, so that shrinking changes one thing at a time.
    let severity = [1, 3, 10][rng.below(3) as usize];
    let slow_on = [None, Some("/journal/"), Some("/t/")][rng.below(3) as usize];
    Faults {
        disk: disk(plan, severity, slow_on),
        net: if plan.has(Fault::Network) { net(severity) } else { NetFaults::default() },
        clock: if plan.has(Fault::Clock) { clock(severity) } else { ClockFaults::default() },
        cores: if plan.has(Fault::Clock) { cores(severity) } else { CoreFaults::default() },
    }
}

fn when(on: bool, rate: Rate) -> FileRate {
    if on { rate.into() } else { FileRate::default() }
}

/// Slow operations: either a few on all files, or many on one kind of file, so that whatever waits for those
/// lags while everything else proceeds.
fn slow(severity: u32, slow_on: Option<&str>) -> FileRate {
    match slow_on {
        None => Rate::per_million(4_000 * severity).into(),
        Some(path) => Rate::per_million(20_000 * severity).on(&[path]),
    }
}

fn disk(plan: &Plan, severity: u32, slow_on: Option<&str>) -> DiskFaults {
    let errors = plan.has(Fault::DiskErrors);
    let full = plan.has(Fault::FullDisk);
    let lies = plan.has(Fault::LyingDisk);
    DiskFaults {
        shaped_crashes: plan.has(Fault::PowerLoss),
        // An incarnation ends at the first failed write or fsync, so the rates are low enough that most serve
        // requests first.
        read_error: when(errors, Rate::per_million(1_000 * severity)),
        write_error: when(errors, Rate::per_million(300 * severity)),
        page_cache: plan.seed % 2 == 1,
        flush_error: when(errors, Rate::per_million(2_000 * severity)),
        dir_flush_error: when(errors, Rate::per_million(20_000 * severity)),
        slow: if plan.has(Fault::SlowDisk) { slow(severity, slow_on) } else { FileRate::default() },
        slow_max: Duration::from_secs(1),
        // Running out of file descriptors must only slow the log down.
        exhausted_open: match plan.has(Fault::SlowDisk) {
            true => Rate::per_million(20_000 * severity).on(&["/t/", "/trash"]),
            false => FileRate::default(),
        },
        // Incarnations are short, and most should see the disk fill up and free up again.
        squeeze: if full {
            Frequency::every(Duration::from_millis(800) / severity)
        } else {
            Frequency::default()
        },
        squeeze_free_max: 1 << 20,
        lost_write: when(lies, Rate::per_million(300 * severity).at_most(LYING_DISK_FAULTS_MAX)),
        misdirected_write: when(lies, Rate::per_million(300 * severity).at_most(LYING_DISK_FAULTS_MAX)),
        bad_sectors: when(lies, Rate::per_million(500 * severity).at_most(LYING_DISK_FAULTS_MAX)),
        vanished_name: when(lies, Rate::per_million(15_000 * severity).at_most(LYING_DISK_FAULTS_MAX)),
        bit_rot: if lies {
            Frequency::every(Duration::from_secs(5) / severity).at_most(LYING_DISK_FAULTS_MAX)
        } else {
            Frequency::default()
        },
        ..DiskFaults::default()
    }
}

fn net(severity: u32) -> NetFaults {
    NetFaults {
        hit_per_million: 600_000,
        refused_connect: Rate::per_million(30_000 * severity),
        lost_connect: Rate::per_million(10_000 * severity),
        connect_timeout: Duration::from_secs(3),
        stall: Rate::per_million(5_000 * severity),
        stall_max: Duration::from_secs(3),
        reset: Rate::per_million(1_000 * severity),
        half_close: Rate::per_million(500 * severity),
        one_way_cut: Rate::per_million(200 * severity),
        black_hole: Rate::per_million(200 * severity),
        dead: Rate::per_million(200 * severity),
        ..NetFaults::default()
    }
}

fn clock(severity: u32) -> ClockFaults {
    ClockFaults {
        wall_jump: Frequency::every(Duration::from_secs(4) / severity),
        wall_error_max: Duration::from_secs(3 * 3600),
        core_drift_ppm_max: 300,
        late_timer: Rate::per_million(1_000 * severity),
        late_timer_max: Duration::from_secs(1),
        ..ClockFaults::default()
    }
}

fn cores(severity: u32) -> CoreFaults {
    CoreFaults {
        stall: Rate::per_million(60 * severity),
        stall_max: Duration::from_secs(1),
        late_message: Rate::per_million(50_000 * severity),
        late_message_max: Duration::from_millis(500),
    }
}

/// The fault counts by name.
pub fn counts(fired: &FaultCounts) -> impl Iterator<Item = (&'static str, u64)> + '_ {
    fired.iter().map(|(name, times)| (*name, *times))
}
