//! The device profile: the results of `tune probe`, the device that they apply to, and the recommended write
//! method. It is an advisory TOML file in the data directory: a node starts without one and ignores an
//! invalid one.

use crate::device::{self, Disk, Mount};
use crate::probe::stats::{Bandwidth, Series};
use crate::root::Root;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// The profile's name in the data directory.
pub const FILE_NAME: &str = "device-profile.toml";
/// The file name for an unstable result, which must not replace a stable one.
pub const UNSTABLE_FILE_NAME: &str = "device-profile.unstable.toml";
/// The file format version. Files of another version are ignored.
pub(crate) const FORMAT: u32 = 1;
/// The mount options that change the cost of a direct, durable write, without their values.
const WRITE_OPTIONS: [&str; 14] = [
    "barrier",
    "compress",
    "compress-force",
    "data",
    "dax",
    "dioread_lock",
    "dirsync",
    "discard",
    "journal_async_commit",
    "nobarrier",
    "nodatacow",
    "nodelalloc",
    "sync",
    "wsync",
];

/// The method for durable writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DurableWrite {
    /// One operation: a write with O_DSYNC.
    Dsync,
    /// Two operations: a write, then fdatasync.
    Flush,
}

impl DurableWrite {
    /// Both methods, in the order in which they are measured.
    pub const ALL: [DurableWrite; 2] = [DurableWrite::Dsync, DurableWrite::Flush];

    /// The method's name in files and flags.
    pub fn name(self) -> &'static str {
        match self {
            DurableWrite::Dsync => "dsync",
            DurableWrite::Flush => "flush",
        }
    }
}

/// Whether the repeats agreed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Quality {
    /// The repeats agreed on an idle machine, so the results describe the device.
    Stable,
    /// The repeats differed or the machine was busy, so the results are unreliable.
    Unstable,
}

impl Quality {
    /// Whether the results describe the device.
    pub fn is_stable(self) -> bool {
        self == Quality::Stable
    }

    /// The quality's name.
    pub fn name(self) -> &'static str {
        if self.is_stable() { "stable" } else { "unstable" }
    }
}

/// The system that was measured. [`Profile::mismatch`] says which changes void the results.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// The kernel's release.
    pub kernel: String,
    /// The filesystem's type.
    pub filesystem: String,
    /// The mount options, sorted.
    pub mount_options: Vec<String>,
    /// The leaf disks, sorted by name.
    pub disks: Vec<DiskFingerprint>,
}

/// The identity and settings of a disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskFingerprint {
    /// The kernel's device name.
    pub name: String,
    /// The model name; empty if unknown.
    pub model: String,
    /// The WWID or serial number; empty if unknown.
    pub serial: String,
    /// The size in 512-byte sectors.
    pub sectors: i64,
    /// `write back` or `write through`; empty if unknown.
    pub write_cache: String,
    /// Whether the disk supports FUA (force unit access) writes.
    pub fua: bool,
    /// The selected I/O scheduler, with its alternatives.
    pub scheduler: String,
}

impl Fingerprint {
    /// The fingerprint of a directory on this machine.
    pub fn of_directory(directory: &Path) -> Fingerprint {
        let root = Root::system();
        let mount = Mount::of(&root, &root.nearest_existing(directory));
        let disks = mount.as_ref().map(|mount| device::disks(&root, mount)).unwrap_or_default();
        Fingerprint::of(&root, mount.as_ref(), &disks)
    }

    /// The fingerprint of a mount and its disks.
    pub(crate) fn of(root: &Root, mount: Option<&Mount>, disks: &[Disk]) -> Fingerprint {
        let mut mount_options = mount.map(|mount| mount.options.clone()).unwrap_or_default();
        mount_options.sort();
        Fingerprint {
            kernel: root.text("/proc/sys/kernel/osrelease").unwrap_or_default(),
            filesystem: mount.map(|mount| mount.filesystem.clone()).unwrap_or_default(),
            mount_options,
            disks: disks.iter().map(|disk| DiskFingerprint::of(root, disk)).collect(),
        }
    }

    /// The disks' names, for a message.
    pub(crate) fn disk_names(&self) -> String {
        let names: Vec<&str> = self.disks.iter().map(|disk| disk.name.as_str()).collect();
        if names.is_empty() { "no disk".to_owned() } else { names.join(", ") }
    }

    /// The disks without their names, which can change at each boot, and without their schedulers.
    fn drives(&self) -> Vec<(&str, &str, i64, &str, bool)> {
        let drives = self
            .disks
            .iter()
            .map(|disk| (&*disk.serial, &*disk.model, disk.sectors, &*disk.write_cache, disk.fua));
        let mut drives = Vec::from_iter(drives);
        drives.sort_unstable();
        drives
    }

    /// The mount options that affect writes. A sandbox adds others, such as `nosuid`.
    fn write_options(&self) -> String {
        let affects_writes =
            |option: &&str| WRITE_OPTIONS.contains(&option.split('=').next().unwrap_or(option));
        let options = Vec::from_iter(self.mount_options.iter().map(String::as_str).filter(affects_writes));
        if options.is_empty() { "defaults".to_owned() } else { options.join(",") }
    }

    /// Whether every disk completes a durable write without a flush of its whole cache.
    pub fn needs_no_flush(&self) -> bool {
        !self.disks.is_empty()
            && self.disks.iter().all(|disk| disk.fua || disk.write_cache == "write through")
    }
}

impl DiskFingerprint {
    fn of(root: &Root, disk: &Disk) -> DiskFingerprint {
        let text = |file: &str| disk.text(root, file).unwrap_or_default();
        DiskFingerprint {
            name: disk.name.clone(),
            model: disk.model(root).unwrap_or_default(),
            serial: disk.serial(root).unwrap_or_default(),
            sectors: root.number(disk.path("size")).unwrap_or(0),
            write_cache: text("queue/write_cache"),
            fua: text("queue/fua") == "1",
            scheduler: text("queue/scheduler"),
        }
    }
}

/// The latency of durable writes for one size, method and queue depth.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WriteResult {
    /// The size of one write.
    pub bytes: usize,
    /// How the writes were made durable.
    pub method: DurableWrite,
    /// The queue depth.
    pub depth: usize,
    /// The latency.
    pub latency: Series,
}

/// Loopback TCP performance, an upper bound for clients on this machine.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Loopback {
    /// The round-trip latency of 64-byte messages.
    pub round_trip: Series,
    /// One-way throughput with 256 KiB writes.
    pub bandwidth: Bandwidth,
}

/// The results of a probe, the system measured, and the recommendation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Profile {
    /// The file format version, currently 1.
    pub format: u32,
    /// The Flumen version that ran the probe.
    pub version: String,
    /// The time of the probe, in milliseconds since the Unix epoch.
    pub measured_unix_ms: u64,
    /// Whether the repeats agreed.
    pub quality: Quality,
    /// The reason for `quality`, in one sentence.
    pub quality_reason: String,
    /// The system that was measured.
    pub fingerprint: Fingerprint,
    /// Large direct writes, four in flight, one flush at the end.
    pub sequential_write: Bandwidth,
    /// Large direct reads, four in flight.
    pub sequential_read: Bandwidth,
    /// The loopback TCP results.
    pub loopback: Loopback,
    /// The results for all durable write cases.
    pub write: Vec<WriteResult>,
}

impl Profile {
    /// The most durable writes per second of any case, unless the results are unstable.
    pub fn durable_writes_per_second(&self) -> Option<u64> {
        let rates = self.write.iter().map(|case| case.latency.median.per_second as u64);
        rates.max().filter(|_| self.quality.is_stable())
    }

    /// A profile with these results, not yet evaluated.
    pub(crate) fn from_results(
        fingerprint: Fingerprint,
        write: Vec<WriteResult>,
        sequential: (Bandwidth, Bandwidth),
        loopback: Loopback,
    ) -> Profile {
        Profile {
            format: FORMAT,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            measured_unix_ms: 0,
            quality: Quality::Unstable,
            quality_reason: String::new(),
            fingerprint,
            sequential_write: sequential.0,
            sequential_read: sequential.1,
            loopback,
            write,
        }
    }

    /// Describes in one sentence why the results do not apply to `now`; `None` if they do. A node logs it
    /// as a warning and continues.
    pub fn mismatch(&self, now: &Fingerprint) -> Option<String> {
        let then = &self.fingerprint;
        let changed =
            |what: &str, then: &str, now: &str| Some(format!("measured with {what} {then}, now {now}"));
        if then.drives() != now.drives() {
            Some(format!(
                "{} is not the measured disk, or its size or write cache has changed",
                now.disk_names()
            ))
        } else if then.filesystem != now.filesystem {
            changed("filesystem", &then.filesystem, &now.filesystem)
        } else if then.write_options() != now.write_options() {
            changed("mount options", &then.write_options(), &now.write_options())
        } else {
            None
        }
    }
}

/// Loads the profile in a data directory, if there is one that this version can read.
pub fn load_profile(directory: &Path) -> Option<Profile> {
    load_profile_file(&directory.join(FILE_NAME))
}

/// Loads the profile in a file, if this version can read it.
pub fn load_profile_file(file: &Path) -> Option<Profile> {
    parse(&fs::read_to_string(file).ok()?)
}

/// Parses a profile, if it is complete and has this format version.
pub(crate) fn parse(text: &str) -> Option<Profile> {
    toml::from_str::<Profile>(text).ok().filter(|profile| profile.format == FORMAT)
}

/// Saves a profile durably and returns its path. An unstable result is saved next to a stable one instead of
/// replacing it.
pub fn save_profile(directory: &Path, profile: &Profile) -> io::Result<PathBuf> {
    let keeps =
        !profile.quality.is_stable() && load_profile(directory).is_some_and(|old| old.quality.is_stable());
    let name = if keeps { UNSTABLE_FILE_NAME } else { FILE_NAME };
    let text = toml::to_string(profile).map_err(io::Error::other)?;
    let path = directory.join(name);
    let partial = directory.join(format!("{name}.partial"));
    let mut file = File::create(&partial)?;
    file.write_all(HEADER.as_bytes())?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&partial, &path)?;
    File::open(directory)?.sync_all()?;
    Ok(path)
}

const HEADER: &str = "# What `flumen tune probe` measured here. A new node sizes its shards by it.\n\
    # Times are microseconds; each figure is the median of its repeats.\n\n";

#[cfg(test)]
#[path = "profile_tests.rs"]
mod tests;
