//! The CPU topology of a machine: the physical core and the NUMA node of each CPU.

use crate::check::cpu::{CPUS, parse_list};
use crate::root::Root;
use std::collections::{BTreeMap, BTreeSet};

const NODES: &str = "/sys/devices/system/node";
/// The efficiency cores of Intel's hybrid processors.
const ATOM_CPUS: &str = "/sys/devices/cpu_atom/cpus";

/// One hardware thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cpu {
    /// The kernel's number.
    pub id: usize,
    /// The lowest CPU of the same physical core.
    pub physical_core: usize,
    /// Its NUMA node.
    pub numa_node: usize,
    /// Whether it is one of the slow cores of a hybrid processor.
    pub is_efficiency_core: bool,
}

/// The CPUs of a machine. One that it does not list is a physical core of its own, on NUMA node 0.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    cpus: BTreeMap<usize, Cpu>,
    isolated: BTreeSet<usize>,
}

impl Topology {
    /// Reads the online CPUs from sysfs.
    pub fn read(root: &Root) -> Topology {
        let mut numa_nodes = BTreeMap::new();
        for name in root.list(NODES) {
            let Some(node) = name.strip_prefix("node").and_then(|number| number.parse().ok()) else {
                continue;
            };
            numa_nodes
                .extend(listed(root, &format!("{NODES}/{name}/cpulist")).into_iter().map(|cpu| (cpu, node)));
        }
        let online = listed(root, &format!("{CPUS}/online"));
        let slow = efficiency_cores(root, &online);
        let cpus = online.into_iter().map(|id| {
            let siblings = listed(root, &format!("{CPUS}/cpu{id}/topology/thread_siblings_list"));
            let physical_core = siblings.first().copied().unwrap_or(id);
            let numa_node = numa_nodes.get(&id).copied().unwrap_or(0);
            (id, Cpu { id, physical_core, numa_node, is_efficiency_core: slow.contains(&id) })
        });
        Topology { cpus: cpus.collect(), isolated: listed(root, &format!("{CPUS}/isolated")) }
    }

    /// The place of a CPU.
    pub fn cpu(&self, id: usize) -> Cpu {
        self.cpus.get(&id).copied().unwrap_or(Cpu {
            id,
            physical_core: id,
            numa_node: 0,
            is_efficiency_core: false,
        })
    }

    /// Whether the kernel parameter `isolcpus` keeps the scheduler off a CPU.
    pub fn is_isolated(&self, id: usize) -> bool {
        self.isolated.contains(&id)
    }

    /// The `candidates` that compete least with shards on the CPUs `shards`: those of other physical cores, or else
    /// the shards' siblings. Empty if every candidate runs a shard.
    pub fn apart_from(&self, shards: &[usize], candidates: &[usize]) -> Vec<usize> {
        let busy = BTreeSet::from_iter(shards.iter().map(|id| self.cpu(*id).physical_core));
        let free = candidates.iter().copied().filter(|id| !shards.contains(id));
        let (siblings, others): (Vec<_>, Vec<_>) =
            free.partition(|id| busy.contains(&self.cpu(*id).physical_core));
        if others.is_empty() { siblings } else { others }
    }
}

/// Other processors than Intel's report a capacity for each CPU. Fast cores also differ in it, by their turbo limits.
fn efficiency_cores(root: &Root, online: &BTreeSet<usize>) -> BTreeSet<usize> {
    let capacity = |id: usize| root.text(format!("{CPUS}/cpu{id}/cpu_capacity"))?.parse::<u32>().ok();
    let capacities = Vec::from_iter(online.iter().filter_map(|id| Some((*id, capacity(*id)?))));
    let highest = capacities.iter().map(|(_, capacity)| *capacity).max().unwrap_or(0);
    let slow = capacities.into_iter().filter(|(_, capacity)| *capacity < highest / 4 * 3);
    slow.map(|(id, _)| id).chain(listed(root, ATOM_CPUS)).collect()
}

/// The CPUs that a file lists; none if it is missing.
fn listed(root: &Root, path: &str) -> BTreeSet<usize> {
    let cpus = root.text(path).and_then(|list| parse_list(&list)).unwrap_or_default();
    cpus.into_iter().map(usize::from).collect()
}
