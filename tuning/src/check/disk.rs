//! Checks for one leaf disk: I/O scheduler, request merging, write cache, and whether its flushes can be
//! trusted.

use super::memory::chosen;
use crate::device::{Disk, DiskKind};
use crate::item::{Item, Verdict};
use crate::root::Root;
use std::collections::BTreeSet;

/// A udev rule would name the disk, whose name can change at each boot.
const TUNE: &str = "As root: flumen tune apply; to repeat it at each boot: systemctl enable flumen-tune";

/// The findings for one disk.
pub(super) fn items(root: &Root, disk: &Disk) -> Vec<Item> {
    vec![
        identity(root, disk),
        scheduler(root, disk),
        nomerges(root, disk),
        write_cache(root, disk),
        trust(root, disk),
    ]
}

fn id(what: &str, disk: &Disk) -> String {
    format!("disk.{what}:{}", disk.name)
}

fn identity(root: &Root, disk: &Disk) -> Item {
    let item = Item::new(
        id("model", disk),
        "Disk",
        "solid state",
        "A node constantly issues small durable writes, each of which takes milliseconds on a rotating disk.",
    );
    let rotating = disk.is_rotating(root);
    let blocks = format!(
        "blocks {}/{}",
        disk.text(root, "queue/logical_block_size").unwrap_or_else(|| "?".into()),
        disk.text(root, "queue/physical_block_size").unwrap_or_else(|| "?".into()),
    );
    let model = disk.model(root).unwrap_or_else(|| "no model".into());
    let now = format!("{model}, {blocks}{}", if rotating { ", rotating" } else { "" });
    item.now(now).unless(!rotating, Verdict::Warn, "Put the data directory on a solid-state disk.")
}

fn scheduler(root: &Root, disk: &Disk) -> Item {
    let item = Item::new(
        id("scheduler", disk),
        "I/O scheduler",
        "none",
        "A node orders its own writes, so a scheduler only adds latency and CPU time.",
    );
    let Some(chosen) = queue_setting(root, disk, "scheduler") else { return item.absent() };
    // The tuner leaves a rotating disk alone, because it needs both the scheduler and merging.
    let fine = matches!(chosen.as_str(), "none" | "noop") || disk.is_rotating(root);
    item.now(chosen).unless(fine, Verdict::Warn, TUNE)
}

fn nomerges(root: &Root, disk: &Disk) -> Item {
    let item = Item::new(
        id("nomerges", disk),
        "Request merging",
        "2 (off)",
        "A node already batches its writes, so searching for requests to merge only costs CPU time.",
    );
    let Some(now) = queue_setting(root, disk, "nomerges") else { return item.absent() };
    let fine = now == "2" || disk.is_rotating(root);
    item.now(now).unless(fine, Verdict::Warn, TUNE)
}

/// The distinct values of a setting in the disk's request queues.
fn queue_setting(root: &Root, disk: &Disk, name: &str) -> Option<String> {
    let texts =
        disk.queue_owners(root).into_iter().filter_map(|owner| owner.text(root, &format!("queue/{name}")));
    let values = BTreeSet::from_iter(texts.map(|text| chosen(&text).to_owned()));
    (!values.is_empty()).then(|| Vec::from_iter(values).join(", "))
}

fn write_cache(root: &Root, disk: &Disk) -> Item {
    let item = Item::new(
        id("write_cache", disk),
        "Write cache",
        "known",
        "It determines the cost of a durable write: nothing extra without a volatile cache, one operation \
         with FUA, otherwise a flush of the whole device.",
    );
    let Some(cache) = disk.text(root, "queue/write_cache") else { return item.absent() };
    let fua = disk.text(root, "queue/fua").as_deref() == Some("1");
    let meaning = match (cache.as_str(), fua) {
        ("write through", _) => "no volatile cache: the kernel sends no flushes",
        ("write back", true) => "FUA: a durable write is one operation",
        ("write back", false) => "no FUA: a durable write is a write and a flush",
        _ => "cannot be determined",
    };
    item.now(format!("{cache}; {meaning}"))
}

/// Whether a completed flush on this disk means stable storage.
fn trust(root: &Root, disk: &Disk) -> Item {
    let item = Item::new(
        id("flush_trust", disk),
        "Flush is durable",
        "the drive itself answers",
        "An ack is durable only if the disk honors flushes, and some layers complete a flush without \
         performing it.",
    );
    let through = disk.text(root, "queue/write_cache").as_deref() == Some("write through");
    match disk.kind() {
        DiskKind::Real if through && !disk.name.starts_with("nvme") => item
            .unknown("write through: the drive reports no volatile cache, or the setting was overridden")
            .remedy(format!(
                "Make sure that the drive or its controller has power-loss protection; if not, as root: echo \
                 'write back' > /sys/block/{}/queue/write_cache",
                disk.name
            )),
        DiskKind::Real => item.now("yes: a physical drive"),
        DiskKind::Virtual => item.unknown("virtual disk: the hypervisor decides what a flush does").remedy(
            "Check the disk's cache mode in the hypervisor: none, directsync and writethrough are durable; \
             unsafe is not.",
        ),
        DiskKind::Network => item
            .unknown("network disk: another machine decides what a flush does")
            .remedy("Ask the storage operator whether a flush reaches stable storage before it completes."),
        DiskKind::Loop => {
            let backing = disk.text(root, "loop/backing_file").unwrap_or_else(|| "a file".into());
            item.now(format!("loop device over {backing}")).verdict(Verdict::Warn).remedy(
                "Fine for testing. For production use the underlying disk, and check it with `flumen tune \
                 check --data` on the backing file's directory.",
            )
        }
        DiskKind::Memory => item
            .now("memory: all data is lost on power loss")
            .verdict(Verdict::Fail)
            .remedy("Put the data directory on a disk."),
    }
}
