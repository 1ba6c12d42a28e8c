//! The placement of the network cards' interrupts. The kernel places those of NVMe and virtio disks itself.

#[cfg(test)]
mod tests;

use super::housekeeping::{self, listed};
use super::plan::Planner;
use crate::args::TuneProfile;
use crate::check::cpu::CPUS;
use crate::root::Root;
use crate::topology::Topology;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn plan(planner: &mut Planner<'_>) {
    let root = planner.root;
    if root
        .list("/proc")
        .iter()
        .any(|pid| root.text(format!("/proc/{pid}/comm")).as_deref() == Some("irqbalance"))
    {
        return planner.notes.push(
            "irqbalance would move the interrupts again; stop it to let this command place them".into(),
        );
    }
    let (usable, reason) = match usable_cpus(planner) {
        Ok(found) => found,
        Err(cause) => return planner.notes.push(format!("network interrupts are not tuned: {cause}")),
    };
    let mut placed = BTreeSet::new();
    let mut queues_placed = 0;
    let table = root.text("/proc/interrupts").unwrap_or_default();
    for card in root.list("/sys/class/net") {
        let mut device = format!("/sys/class/net/{card}/device");
        // A virtio card's interrupts belong to its parent.
        if root.text(format!("{device}/modalias")).is_some_and(|alias| alias.starts_with("virtio")) {
            device.push_str("/..");
        }
        let near = &usable & &listed(root, &format!("{device}/local_cpulist"));
        let targets = if near.is_empty() { &usable } else { &near };
        let irqs = root.list(format!("{device}/msi_irqs"));
        let irqs = irqs.iter().filter_map(|irq| irq.parse::<u32>().ok()).filter(|irq| placed.insert(*irq));
        let roles = by_role(irqs.map(|irq| (irq, name_of(root, &table, irq))));
        for (irq, cpu) in
            roles.iter().flat_map(|irqs| irqs.iter().zip(targets.iter().cycle().skip(queues_placed)))
        {
            planner.set(&format!("/proc/irq/{irq}/smp_affinity_list"), &cpu.to_string(), reason);
        }
        let queues = roles.iter().map(Vec::len).max().unwrap_or(0);
        if queues > 1 && targets.len() == 1 {
            planner.notes.push(format!(
                "the {queues} queues of {card} share one CPU, which limits their throughput; leave more CPUs \
                 free, or use --skip irq"
            ));
        }
        queues_placed += queues;
    }
}

/// The CPUs for interrupts, and the reason that the plan gives.
fn usable_cpus(planner: &mut Planner<'_>) -> Result<(BTreeSet<u16>, &'static str), String> {
    let usable = housekeeping::cpus(planner.root)?;
    if planner.args.profile == TuneProfile::Latency {
        let online = listed(planner.root, &format!("{CPUS}/online"));
        let shards = planner.args.cores.as_ref().unwrap_or(&online);
        if let Some(cpu) = shards.difference(&online).next() {
            let cause = format!("CPU {cpu} is not online on this machine; correct `cores`");
            if shards.is_disjoint(&online) {
                return Err(cause);
            }
            planner.notes.push(cause);
        }
        let list = |cpus: &BTreeSet<u16>| Vec::from_iter(cpus.iter().copied().map(usize::from));
        let apart = Topology::read(planner.root).apart_from(&list(shards), &list(&usable));
        if !apart.is_empty() {
            let apart = usable.into_iter().filter(|cpu| apart.contains(&usize::from(*cpu))).collect();
            return Ok((apart, "Network interrupts stay off the CPUs that run shards."));
        }
        planner.notes.push(
            "network interrupts may share CPUs with shards; leave some CPUs out of `cores`, or pass \
             --cores"
                .into(),
        );
    }
    Ok((usable, "Each network queue interrupts one CPU, near its card if possible."))
}

/// `table` is `/proc/interrupts`. An unused interrupt has no name.
fn name_of(root: &Root, table: &str, irq: u32) -> String {
    root.text(format!("/sys/kernel/irq/{irq}/actions")).unwrap_or_else(|| {
        let label = format!("{irq}:");
        let row = table.lines().find_map(|row| row.trim_start().strip_prefix(&label));
        row.and_then(|row| row.split_whitespace().next_back()).unwrap_or_default().to_owned()
    })
}

/// Groups a card's interrupts by role (receive, transmit, control), each in queue order. The names of one
/// role differ only in their numbers: `virtio0-input.3`, `eth0-TxRx-3`, `mlx5_comp3@pci:0000:3b:00.0`.
fn by_role(named: impl Iterator<Item = (u32, String)>) -> Vec<Vec<u32>> {
    let mut roles: BTreeMap<String, BTreeSet<(Vec<u32>, u32)>> = BTreeMap::new();
    for (irq, name) in named {
        let numbers = name.split(|char: char| !char.is_numeric()).filter_map(|number| number.parse().ok());
        roles.entry(name.replace(char::is_numeric, "")).or_default().insert((numbers.collect(), irq));
    }
    roles.into_values().map(|queues| queues.into_iter().map(|(_, irq)| irq).collect()).collect()
}
