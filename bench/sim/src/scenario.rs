//! The single-node scenarios: named mixes of faults, bounded so that a node can survive them. An incarnation
//! ends in a restart, never in a lost disk, and data that is corrupted at rest was acked long before.

use crate::rng;
use std::fmt;
use std::str::FromStr;

/// A fault that a scenario can enable. Shrinking disables them one by one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fault {
    /// The process is killed at a random poll; the kernel keeps its writes.
    Kill,
    /// The power fails at a random poll; data that is not durable is lost sector by sector.
    PowerLoss,
    /// The node is killed again during recovery.
    KillInRecovery,
    /// Disk operations take milliseconds to seconds.
    SlowDisk,
    /// Reads, writes and fsyncs fail.
    DiskErrors,
    /// The disk is full for a while.
    FullDisk,
    /// Connections are reset, stall, or go silent.
    Network,
    /// Wall clocks jump, timers fire late, cores stall, messages between cores are late.
    Clock,
    /// Bits flip on disk between two incarnations.
    BitRot,
    /// Acknowledged writes are lost or misdirected, sectors become unreadable, durable directory entries
    /// vanish, and bits flip while the node runs.
    LyingDisk,
}

/// All faults, by name.
pub const FAULTS: [(Fault, &str); 10] = [
    (Fault::Kill, "kill"),
    (Fault::PowerLoss, "power-loss"),
    (Fault::KillInRecovery, "kill-in-recovery"),
    (Fault::SlowDisk, "slow-disk"),
    (Fault::DiskErrors, "disk-errors"),
    (Fault::FullDisk, "full-disk"),
    (Fault::Network, "network"),
    (Fault::Clock, "clock"),
    (Fault::BitRot, "rot"),
    (Fault::LyingDisk, "lies"),
];

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = FAULTS.iter().find(|(fault, _)| fault == self);
        f.write_str(named.expect("every fault has its line in FAULTS").1)
    }
}

/// A named mix of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scenario {
    /// Its name on the command line.
    pub name: &'static str,
    /// A one-sentence description, with the bound that keeps the scenario survivable.
    pub about: &'static str,
    /// Its faults.
    pub faults: &'static [Fault],
}

/// All scenarios.
pub const SCENARIOS: &[Scenario] = &[
    Scenario { name: "calm", about: "No faults; the node is restarted cleanly.", faults: &[] },
    Scenario {
        name: "crashes",
        about: "The process is killed at any poll, during formatting, recovery or service; the kernel \
             keeps its writes.",
        faults: &[Fault::Kill, Fault::KillInRecovery],
    },
    Scenario {
        name: "power",
        about: "The power fails at any poll; each sector and directory entry that is not durable is kept \
             or lost at random.",
        faults: &[Fault::PowerLoss, Fault::KillInRecovery],
    },
    Scenario {
        name: "torn",
        about: "Power losses in quick succession, most of them during recovery or the first writes after it.",
        faults: &[Fault::Kill, Fault::PowerLoss, Fault::KillInRecovery],
    },
    Scenario {
        name: "slow-disk",
        about: "Disk operations take up to a second now and then; power fails meanwhile.",
        faults: &[Fault::SlowDisk, Fault::PowerLoss],
    },
    Scenario {
        name: "disk-errors",
        about: "A read, a write or an fsync fails a few times per incarnation; the node exits and is \
            restarted.",
        faults: &[Fault::DiskErrors, Fault::Kill],
    },
    Scenario {
        name: "full-disk",
        about: "The disk is full for a while, at least once per incarnation, and then has enough free space \
            again.",
        faults: &[Fault::FullDisk, Fault::Kill],
    },
    Scenario {
        name: "network",
        about: "Connections are reset, stall and go silent; every client can always retry.",
        faults: &[Fault::Network, Fault::Kill],
    },
    Scenario {
        name: "clock",
        about: "Wall clocks jump by up to hours, timers fire late, cores stall for up to a second.",
        faults: &[Fault::Clock, Fault::PowerLoss],
    },
    Scenario {
        name: "rot",
        about: "Single bits flip in journal and segments between two incarnations, never together with a \
            crash.",
        faults: &[Fault::BitRot],
    },
    Scenario {
        name: "lies",
        about: "The disk loses or misdirects acknowledged writes, loses files and gets bad sectors, a few \
             times per seed.",
        faults: &[Fault::LyingDisk, Fault::Kill, Fault::PowerLoss],
    },
    Scenario {
        name: "everything",
        about: "All faults except bit rot and the lying disk, each at its own rate.",
        faults: &[
            Fault::Kill,
            Fault::PowerLoss,
            Fault::KillInRecovery,
            Fault::SlowDisk,
            Fault::DiskErrors,
            Fault::FullDisk,
            Fault::Network,
            Fault::Clock,
        ],
    },
];

impl Scenario {
    /// The scenario that a seed draws.
    pub fn drawn(seed: u64) -> &'static Scenario {
        let mut rng = rng::stream(seed, 0x5ce);
        rng.pick(SCENARIOS).expect("there are scenarios")
    }
}

impl FromStr for &'static Scenario {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        SCENARIOS.iter().find(|scenario| scenario.name == name).ok_or_else(|| {
            let names: Vec<_> = SCENARIOS.iter().map(|scenario| scenario.name).collect();
            format!("unknown scenario {name}; the scenarios are {}", names.join(", "))
        })
    }
}
