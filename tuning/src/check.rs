//! `tune check`: all findings for one machine and data directory. It only reads. Each submodule reads and
//! evaluates one part of the machine.

pub(crate) mod cpu;
mod disk;
mod filesystem;
mod kernel;
mod limits;
mod memory;
pub(crate) mod net;
pub(crate) mod pressure;
mod service;

use crate::device::{self, Mount};
use crate::item::{Item, Report, SCHEMA, Verdict};
use crate::profile::{self, Fingerprint};
use crate::root::Root;
use crate::service::{ExpectedMounts, ServiceNeeds, UnitFiles};
use flumen_model::node::shell::shell_word;
use std::path::{Path, PathBuf};

/// The free and total bytes of a filesystem, which are not available from `/proc` or `/sys`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// The bytes available to an unprivileged process.
    pub free: u64,
    /// The total size.
    pub total: u64,
}

impl Space {
    /// Queries the filesystem that contains `directory`.
    pub fn of(directory: &Path) -> std::io::Result<Space> {
        let stat = rustix::fs::statvfs(directory)?;
        Ok(Space { free: stat.f_bavail * stat.f_frsize, total: stat.f_blocks * stat.f_frsize })
    }
}

/// Facts that need a system call on the live machine, because `/proc` and `/sys` do not have them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveFacts {
    /// The space on the data directory's filesystem.
    pub space: Option<Space>,
    /// Whether io_uring is available, and otherwise how to enable it.
    pub io_uring: Option<Result<(), String>>,
}

impl LiveFacts {
    /// Queries this machine, if `root` is its real root.
    pub fn of(root: &Root, data: &Path) -> LiveFacts {
        if !root.is_system() {
            return LiveFacts::default();
        }
        LiveFacts {
            space: Space::of(&root.nearest_existing(data)).ok(),
            io_uring: Some(flumen_io::io_uring_unavailable_reason().map_or(Ok(()), Err)),
        }
    }
}

/// The free space that a node needs on each of its drives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpaceNeeds {
    /// With less free space, the node rejects records.
    pub least: u64,
    /// With less free space, the node warns.
    pub wanted: u64,
}

/// What the node's configuration adds to a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeFacts {
    /// Why the configuration, and so the data directory, is unknown.
    pub unreadable: Option<String>,
    /// The data directories after the first, which need no device profile.
    pub later_drives: Vec<PathBuf>,
    /// The device profile, if it is not in the data directory.
    pub profile: Option<PathBuf>,
    /// The CPUs in `cores`; empty for `auto`.
    pub cores: Vec<usize>,
    /// The node's own sizing for this machine, or why it would refuse its disk.
    pub space: Option<Result<SpaceNeeds, String>>,
    /// Set if this is the configuration of flumen.service.
    pub service: Option<ServiceNeeds>,
}

/// The findings for `data` on the machine below `root`.
pub fn check(root: &Root, data: &Path, live_facts: LiveFacts, node: &NodeFacts) -> Report {
    let unit = UnitFiles::read(root);
    let missing_mount = ExpectedMounts::read(root).missing(data);
    let mount = Mount::of(root, &root.nearest_existing(data));
    let has_failed =
        has_shut_down(root, data) || mount.as_ref().is_some_and(|mount| device::is_removed(root, mount));
    // Otherwise the findings would be those of the system disk, or of a drive that is gone.
    let is_drive_known = missing_mount.is_none() && node.unreadable.is_none() && !has_failed;
    let mount = mount.filter(|_| is_drive_known);
    let disks = mount.as_ref().map(|mount| device::disks(root, mount)).unwrap_or_default();
    let cpus = cpu::count(root);

    let mut items = service::items(root, &unit, node);
    items.extend(kernel::items(root, live_facts.io_uring, &unit));
    items.extend(limits::items(root, &unit));
    items.extend(missing_mount.as_deref().map(filesystem::not_mounted));
    items.extend(has_failed.then(filesystem::failed));
    items.extend(filesystem::items(mount.as_ref()));
    items.push(filesystem::free(live_facts.space.filter(|_| is_drive_known), node.space.as_ref(), cpus));
    for disk in &disks {
        items.extend(disk::items(root, disk));
    }
    items.extend(cpu::items(root, &disks, node));
    items.extend(memory::items(root, cpus, &unit));
    items.extend(net::items(root));
    items.extend(pressure::items(root));
    items.push(profile_item(root, data, Fingerprint::of(root, mount.as_ref(), &disks), node));
    Report {
        schema: SCHEMA,
        version: env!("CARGO_PKG_VERSION"),
        data: data.display().to_string(),
        devices: disks.into_iter().map(|disk| disk.name).collect(),
        items,
    }
}

/// Whether the filesystem of a directory fails every request.
fn has_shut_down(root: &Root, data: &Path) -> bool {
    let io_error = Some(rustix::io::Errno::IO.raw_os_error());
    root.is_system() && std::fs::read_dir(data).is_err_and(|error| error.raw_os_error() == io_error)
}

/// Checks that a device profile exists and matches the current disk.
fn profile_item(root: &Root, data: &Path, now: Fingerprint, node: &NodeFacts) -> Item {
    let item = Item::new(
        "profile",
        "Device profile",
        "measured on this device",
        "The profile tells a new node how many shards the device can serve.",
    );
    if node.later_drives.iter().any(|later| later == data) {
        return item.now("that of the first drive applies").verdict(Verdict::Absent);
    }
    let file = node.profile.clone().unwrap_or_else(|| data.join(profile::FILE_NAME));
    let remedy = format!("Run `flumen tune probe --data {}` while the machine is quiet.", shell_word(data));
    let Some(profile) = profile::load_profile_file(&root.path(std::path::absolute(&file).unwrap_or(file)))
    else {
        return item.now("none").verdict(Verdict::Absent).remedy(remedy);
    };
    match profile.mismatch(&now) {
        Some(difference) => item.now(difference).verdict(Verdict::Warn).remedy(remedy),
        None => item.now(profile.quality.name()).unless(profile.quality.is_stable(), Verdict::Warn, remedy),
    }
}
