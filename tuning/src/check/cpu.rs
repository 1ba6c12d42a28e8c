//! CPU checks: affinity, frequency governor, sleep states and NUMA placement.

use super::NodeFacts;
use crate::device::Disk;
use crate::item::{Item, Verdict};
use crate::root::Root;
use crate::topology::Topology;
use std::collections::BTreeSet;

/// A longer exit latency is significant compared with a durable write of about 100 µs.
pub(crate) const EXIT_LATENCY_US_MAX: i64 = 20;
pub(crate) const CPUS: &str = "/sys/devices/system/cpu";

/// The number of CPUs in this process's affinity mask, which a cgroup or `taskset` may have restricted.
pub(crate) fn count(root: &Root) -> usize {
    allowed(root).or_else(|| online(root)).unwrap_or(1).max(1)
}

fn online(root: &Root) -> Option<usize> {
    list_len(&root.text(format!("{CPUS}/online"))?)
}

fn allowed(root: &Root) -> Option<usize> {
    let status = root.text("/proc/self/status")?;
    list_len(status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?.trim())
}

fn list_len(list: &str) -> Option<usize> {
    parse_list(list).map(|cpus| cpus.len())
}

/// Parses a list of CPUs such as `0-3,8`.
pub(crate) fn parse_list(list: &str) -> Option<BTreeSet<u16>> {
    let mut cpus = BTreeSet::new();
    for part in list.split(',').filter(|part| !part.is_empty()) {
        let (from, to) = part.split_once('-').unwrap_or((part, part));
        let (from, to): (u16, u16) = (from.trim().parse().ok()?, to.trim().parse().ok()?);
        cpus.extend((from <= to).then_some(from..=to)?);
    }
    Some(cpus)
}

/// The CPU findings.
pub(super) fn items(root: &Root, disks: &[Disk], node: &NodeFacts) -> Vec<Item> {
    vec![cores(root), governor(root), sleep(root), numa(root, disks, &node.cores), balancing(root)]
}

fn cores(root: &Root) -> Item {
    let item = Item::new(
        "cpu.allowed",
        "Processors allowed",
        ">= 2",
        "Each shard runs on its own core, and the kernel needs CPU time for its I/O too.",
    );
    let Some(allowed) = allowed(root) else { return item.unknown("cannot be read") };
    let now = match online(root) {
        Some(online) => format!("{allowed} of {online}"),
        None => allowed.to_string(),
    };
    item.now(now).unless(allowed >= 2, Verdict::Warn, "Give the node at least two processors.")
}

/// Whether this is a virtual machine.
fn virtual_machine(root: &Root) -> bool {
    let text = root.text("/proc/cpuinfo").unwrap_or_default();
    text.lines()
        .any(|line| line.starts_with("flags") && line.split_whitespace().any(|flag| flag == "hypervisor"))
}

/// The finding for a missing setting: managed by the hypervisor in a virtual machine, absent otherwise.
fn managed_or_absent(root: &Root, item: Item) -> Item {
    if virtual_machine(root) {
        item.now("kept by the hypervisor").verdict(Verdict::Managed)
    } else {
        item.absent()
    }
}

fn governor(root: &Root) -> Item {
    let directory = format!("{CPUS}/cpufreq");
    let item = Item::new(
        "cpu.governor",
        "Frequency governor",
        "performance",
        "Frequency scaling adds latency to the first request after an idle period.",
    );
    let mut governors: Vec<String> = root
        .list(&directory)
        .iter()
        .filter(|name| name.starts_with("policy"))
        .filter_map(|policy| root.text(format!("{directory}/{policy}/scaling_governor")))
        .collect();
    governors.sort();
    governors.dedup();
    if governors.is_empty() {
        return managed_or_absent(root, item);
    }
    let fine = governors == ["performance"];
    item.now(governors.join(", ")).unless(
        fine,
        Verdict::Warn,
        "As root: cpupower frequency-set -g performance (costs power while idle).",
    )
}

fn sleep(root: &Root) -> Item {
    let item = Item::new(
        "cpu.sleep",
        "Sleep states",
        format!("exit latency <= {EXIT_LATENCY_US_MAX} us"),
        "Waking from a deep sleep state adds tens to hundreds of microseconds to each I/O completion.",
    );
    let directory = format!("{CPUS}/cpu0/cpuidle");
    let deepest = root
        .list(&directory)
        .iter()
        .filter(|state| root.number(format!("{directory}/{state}/disable")).unwrap_or(0) == 0)
        .filter_map(|state| {
            let latency = root.number(format!("{directory}/{state}/latency"))?;
            Some((latency, root.text(format!("{directory}/{state}/name")).unwrap_or_else(|| state.clone())))
        })
        .max_by_key(|(latency, _)| *latency);
    let Some((latency, name)) = deepest else { return managed_or_absent(root, item) };
    let driver =
        root.text(format!("{CPUS}/cpuidle/current_driver")).unwrap_or_else(|| "unknown driver".into());
    item.now(format!("{name} ({latency} us), {driver}")).unless(
        latency <= EXIT_LATENCY_US_MAX,
        Verdict::Warn,
        "For the lowest latency, as root: flumen tune apply --profile latency (costs power while idle).",
    )
}

/// `cores` is empty for `auto`, with which the node places its shards near their drives.
fn numa(root: &Root, disks: &[Disk], cores: &[usize]) -> Item {
    let item = Item::new(
        "cpu.numa",
        "Memory nodes",
        "shards beside their disk",
        "Access to memory or a disk on another NUMA node has higher latency.",
    );
    let nodes = root
        .list("/sys/devices/system/node")
        .iter()
        .filter(|name| name.strip_prefix("node").is_some_and(|n| n.parse::<u32>().is_ok()))
        .count();
    if nodes <= 1 {
        return item.now("1 node");
    }
    let known = Vec::from_iter(disks.iter().filter_map(|disk| Some((&disk.name, disk.numa_node(root)?))));
    let places = Vec::from_iter(known.iter().map(|(name, node)| format!("{name} on node {node}")));
    let places = if places.is_empty() { "disks on no known node".to_owned() } else { places.join(", ") };
    let topology = Topology::read(root);
    let is_near = |cpu: &usize| known.iter().any(|(_, node)| topology.cpu(*cpu).numa_node == *node);
    item.now(format!("{nodes} nodes; {places}")).unless(
        cores.is_empty() || known.is_empty() || cores.iter().any(is_near),
        Verdict::Warn,
        "Set `cores` to auto, or to processors of the disk's node (see /sys/devices/system/node/node*/cpulist).",
    )
}

fn balancing(root: &Root) -> Item {
    let item = Item::new(
        "cpu.numa_balancing",
        "Automatic NUMA balancing",
        "0 (off)",
        "It unmaps pages to sample their use, which causes page faults on pinned cores.",
    );
    let Some(now) = root.text("/proc/sys/kernel/numa_balancing") else { return item.absent() };
    let fine = now == "0";
    item.now(now).unless(fine, Verdict::Warn, "As root: sysctl -w kernel.numa_balancing=0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_processor_list_is_counted() {
        assert_eq!(list_len("0-3,8"), Some(5));
        assert_eq!(list_len("1"), Some(1));
        assert_eq!(list_len("3-1"), None);
        assert_eq!(list_len("x"), None);
    }
}
