//! The placement of the network cards' interrupts. The kernel places those of NVMe and virtio disks itself.

use super::plan::Planner;
use crate::args::TuneProfile;
use crate::check::cpu::{CPUS, parse_list};
use std::collections::BTreeSet;

pub(super) fn plan(planner: &mut Planner<'_>) {
    let (root, args) = (planner.root, planner.args);
    if root
        .list("/proc")
        .iter()
        .any(|pid| root.text(format!("/proc/{pid}/comm")).as_deref() == Some("irqbalance"))
    {
        return planner.notes.push(
            "irqbalance would move the interrupts again; stop it to let this command place them".into(),
        );
    }
    let cpus = |path: String| root.text(path).and_then(|list| parse_list(&list)).unwrap_or_default();
    let mut usable = &cpus(format!("{CPUS}/online")) - &cpus(format!("{CPUS}/isolated"));
    let mut reason = "Each network queue interrupts one CPU, near its card if possible.";
    let shards = args.cores.as_ref().filter(|_| args.profile == TuneProfile::Latency);
    if let Some(spare) = shards.map(|shards| &usable - shards).filter(|spare| !spare.is_empty()) {
        (usable, reason) = (spare, "Network interrupts stay off the CPUs that run shards.");
    }
    let mut placed = BTreeSet::new();
    for card in root.list("/sys/class/net").iter().map(|name| format!("/sys/class/net/{name}")) {
        // A virtio card's interrupts belong to its parent.
        let is_virtio =
            root.text(format!("{card}/device/modalias")).is_some_and(|alias| alias.starts_with("virtio"));
        let device = format!("{card}/device{}", if is_virtio { "/.." } else { "" });
        let near = &usable & &cpus(format!("{device}/local_cpulist"));
        let targets = Vec::from_iter(if near.is_empty() { &usable } else { &near });
        let irqs: BTreeSet<u32> =
            root.list(format!("{device}/msi_irqs")).iter().filter_map(|irq| irq.parse().ok()).collect();
        for (irq, cpu) in (&irqs - &placed).into_iter().zip(targets.iter().cycle().skip(placed.len())) {
            planner.set(&format!("/proc/irq/{irq}/smp_affinity_list"), &cpu.to_string(), reason);
        }
        placed.extend(irqs);
    }
}
