//! Memory checks: size, transparent huge pages and swap.

use crate::item::{Item, Verdict};
use crate::root::Root;
use crate::service::UnitFiles;

/// What the kernel leaves of 2 GiB. The node sizes its caches to any larger amount.
const BYTES_WANTED: u64 = 1792 << 20;

/// The memory findings.
pub(super) fn items(root: &Root, cpus: usize, unit: &UnitFiles) -> Vec<Item> {
    vec![size(root, cpus), huge_pages(root), huge_page_defrag(root), swap(root, unit)]
}

fn size(root: &Root, cpus: usize) -> Item {
    let item = Item::new(
        "memory.size",
        "Memory",
        ">= 2 GiB",
        "Each core has its own caches and buffers; with too little memory, even tail reads go to disk.",
    );
    let Some(bytes) = root.memory_bytes() else { return item.unknown("cannot be read") };
    let gib = bytes as f64 / f64::from(1 << 30);
    let now = format!("{gib:.1} GiB, {:.1} GiB per CPU", gib / cpus as f64);
    item.now(now).unless(bytes >= BYTES_WANTED, Verdict::Warn, "Give the machine more memory.")
}

/// The selected value in a list such as `always [madvise] never`.
pub(super) fn chosen(text: &str) -> &str {
    text.split_whitespace().find_map(|word| word.strip_prefix('[')?.strip_suffix(']')).unwrap_or(text)
}

fn huge_pages(root: &Root) -> Item {
    let item = Item::new(
        "memory.thp",
        "Transparent huge pages",
        "any; madvise or always is faster",
        "Disk I/O is faster from huge pages, which the node requests for its buffers.",
    );
    let Some(text) = root.text("/sys/kernel/mm/transparent_hugepage/enabled") else { return item.absent() };
    item.now(chosen(&text))
}

fn huge_page_defrag(root: &Root) -> Item {
    let item = Item::new(
        "memory.thp_defrag",
        "Huge page compaction",
        "madvise, defer or never",
        "With `always` a page fault may compact memory before it returns.",
    );
    let Some(text) = root.text("/sys/kernel/mm/transparent_hugepage/defrag") else { return item.absent() };
    let now = chosen(&text).to_owned();
    let fine = now != "always";
    let remedy = "As root: echo madvise > /sys/kernel/mm/transparent_hugepage/defrag";
    item.now(now).unless(fine, Verdict::Warn, remedy)
}

fn swap(root: &Root, unit: &UnitFiles) -> Item {
    let item = Item::new(
        "memory.swap",
        "Swap",
        "none",
        "A swapped-out cache or buffer page costs a disk read in the middle of a request.",
    );
    let Some(table) = root.text("/proc/swaps") else { return item.absent() };
    let areas: Vec<&str> = table.lines().skip(1).filter_map(|line| line.split_whitespace().next()).collect();
    let fine = areas.is_empty();
    if !fine && unit.value("MemorySwapMax").as_deref() == Some("0") {
        return item.now("none for flumen.service");
    }
    let now = if fine { "none".to_owned() } else { areas.join(", ") };
    item.now(now).unless(
        fine,
        Verdict::Warn,
        "In the unit: MemorySwapMax=0 (the packaged unit has it); or as root: swapoff -a, and a lower \
         vm.swappiness.",
    )
}
