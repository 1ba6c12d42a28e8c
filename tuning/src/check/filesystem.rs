//! Checks for the data directory's filesystem: type, mount options and free space.

use super::{Space, SpaceNeeds};
use crate::device::Mount;
use crate::item::{Item, Verdict};
use flumen_model::node::limits::{DEFAULT_JOURNALS_BYTES_MAX, Limits};
use flumen_model::node::shell::shell_word;
use std::path::Path;

/// Tested filesystems on which a direct, durable overwrite is a single operation.
const PROVEN: [&str; 2] = ["ext4", "xfs"];
/// Filesystems that are volatile or read-only.
const IMPOSSIBLE: [&str; 3] = ["tmpfs", "ramfs", "squashfs"];

/// The filesystem findings.
pub(super) fn items(mount: Option<&Mount>) -> Vec<Item> {
    match mount {
        Some(mount) => vec![kind(mount), writable(mount), barriers(mount), discard(mount)],
        None => vec![
            Item::new("fs.type", "Filesystem", "ext4 or xfs", "It determines the cost of a durable write.")
                .unknown("the mount is unknown"),
        ],
    }
}

/// The finding for a drive that should be mounted at `point`.
pub(super) fn not_mounted(point: &Path) -> Item {
    Item::new(
        "fs.mounted",
        "Drive mounted",
        "mounted",
        "The node does not put its data on the system disk instead.",
    )
    .now(format!("nothing at {}", point.display()))
    .verdict(Verdict::Fail)
    .remedy(format!("As root: mount {}", shell_word(point)))
}

/// The finding for a drive that was removed, or whose filesystem has shut down.
pub(super) fn failed() -> Item {
    Item::new("fs.drive", "Drive present", "working", "The node cannot use the partitions on it.")
        .now("removed, or its filesystem has shut down")
        .verdict(Verdict::Fail)
        .remedy("See the kernel's log, and \"Replace a failed drive\" in docs/recovery.md.")
}

fn kind(mount: &Mount) -> Item {
    let name = mount.filesystem.as_str();
    let item = Item::new(
        "fs.type",
        "Filesystem",
        "ext4 or xfs",
        "A node overwrites blocks with direct, durable writes. That takes one operation on ext4 and xfs \
         and several on copy-on-write and network filesystems; some filesystems are not persistent.",
    )
    .now(format!("{name} at {}", mount.point.display()));
    let remedy = "Put the data directory on ext4 or xfs.";
    if PROVEN.contains(&name) {
        item
    } else if IMPOSSIBLE.contains(&name) {
        item.verdict(Verdict::Fail).remedy(remedy)
    } else {
        item.verdict(Verdict::Warn).remedy(remedy)
    }
}

fn writable(mount: &Mount) -> Item {
    Item::new(
        "fs.writable",
        "Mounted for writing",
        "rw",
        "A filesystem remounts itself read-only after an error.",
    )
    .now(if mount.has("ro") { "ro" } else { "rw" })
    .unless(
        !mount.has("ro"),
        Verdict::Fail,
        "See the kernel's log for the reason, repair the filesystem, and mount it with rw.",
    )
}

fn barriers(mount: &Mount) -> Item {
    let off = mount.options.iter().find(|option| matches!(option.as_str(), "nobarrier" | "barrier=0"));
    Item::new(
        "fs.barriers",
        "Write barriers",
        "on",
        "Without barriers the filesystem sends no flushes, and acked records can be lost in a power cut.",
    )
    .now(off.map_or("on", String::as_str))
    .unless(
        off.is_none(),
        Verdict::Fail,
        "Remove the option from the mount (in /etc/fstab, then remount).",
    )
}

fn discard(mount: &Mount) -> Item {
    let on = mount.options.iter().any(|option| option == "discard" || option.starts_with("discard="));
    Item::new(
        "fs.discard",
        "Online discard",
        "off (weekly fstrim instead)",
        "With online discard, deleting a segment sends discards to the disk, which delay writes.",
    )
    .now(if on { "discard" } else { "off" })
    .unless(!on, Verdict::Warn, "Remove `discard` from the mount options and enable fstrim.timer.")
}

/// The needs of a new node with the default thresholds.
fn default_needs(cpus: usize) -> SpaceNeeds {
    let limits = Limits::production();
    let journals = (limits.journal_bytes * cpus as u64).min(DEFAULT_JOURNALS_BYTES_MAX);
    SpaceNeeds {
        least: limits.disk_refuse_bytes + limits.disk_reserve_bytes,
        wanted: limits.disk_warn_bytes + limits.disk_reserve_bytes + journals,
    }
}

/// Compares the free space with what the node needs after it has sized itself to the disk.
pub(super) fn free(space: Option<Space>, sized: Option<&Result<SpaceNeeds, String>>, cpus: usize) -> Item {
    let SpaceNeeds { least, wanted } =
        sized.and_then(|sized| sized.clone().ok()).unwrap_or(default_needs(cpus));
    let item = Item::new(
        "fs.space",
        "Free space",
        format!(">= {}", gib(wanted)),
        "A node preallocates its journals at startup, and warns and then rejects records before the disk \
         is full.",
    );
    let Some(space) = space else { return item.unknown("cannot be determined") };
    let item = item.now(format!("{} of {}", gib(space.free), gib(space.total)));
    if let Some(Err(refusal)) = sized {
        return item.verdict(Verdict::Fail).remedy(refusal);
    }
    let verdict = if space.free < least { Verdict::Fail } else { Verdict::Warn };
    item.unless(
        space.free >= wanted,
        verdict,
        "Free some space, use a larger disk, or lower journal_bytes and the [limits] disk_* thresholds.",
    )
}

fn gib(bytes: u64) -> String {
    format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30))
}
