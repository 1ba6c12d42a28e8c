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

use crate::device::{self, Disk, Mount};
use crate::item::{Item, Report, SCHEMA, Verdict};
use crate::profile::{self, Fingerprint};
use crate::root::Root;
use flumen_model::node::shell::shell_word;
use std::path::Path;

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

/// The findings for `data` on the machine below `root`.
pub fn check(root: &Root, data: &Path, live_facts: LiveFacts) -> Report {
    let directory = root.nearest_existing(data);
    let mount = Mount::of(root, &directory);
    let disks = mount.as_ref().map(|mount| device::disks(root, mount)).unwrap_or_default();
    let cpus = cpu::count(root);

    let mut items = kernel::items(root, live_facts.io_uring);
    items.extend(limits::items(root));
    items.extend(filesystem::items(mount.as_ref(), live_facts.space, cpus));
    for disk in &disks {
        items.extend(disk::items(root, disk));
    }
    items.extend(cpu::items(root, &disks));
    items.extend(memory::items(root, cpus));
    items.extend(net::items(root));
    items.extend(pressure::items(root));
    items.push(profile_item(root, data, mount.as_ref(), &disks));
    Report {
        schema: SCHEMA,
        version: env!("CARGO_PKG_VERSION"),
        data: data.display().to_string(),
        devices: disks.into_iter().map(|disk| disk.name).collect(),
        items,
    }
}

/// Checks that a device profile exists and matches the current disk.
fn profile_item(root: &Root, data: &Path, mount: Option<&Mount>, disks: &[Disk]) -> Item {
    let item = Item::new(
        "profile",
        "Device profile",
        "measured on this device",
        "The profile tells the node which durable write method is faster on this device, and its normal \
         latency.",
    );
    let remedy = format!("Run `flumen tune probe --data {}` while the machine is quiet.", shell_word(data));
    let Some(profile) = profile::load_profile(&root.path(data)) else {
        return item.now("none").verdict(Verdict::Absent).remedy(remedy);
    };
    let now = Fingerprint::of(root, mount, disks);
    match profile.mismatch(&now) {
        Some(difference) => item.now(difference).verdict(Verdict::Warn).remedy(remedy),
        None => item
            .now(format!("{}, durable_write = {}", profile.quality.name(), profile.durable_write().name()))
            .unless(profile.quality.is_stable(), Verdict::Warn, remedy),
    }
}
