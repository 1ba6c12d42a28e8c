//! The lines of `flumen status` that say on which CPUs the shards run.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

/// One shard's placement, as its status reports it.
struct Placement {
    shard: u64,
    cpu: u64,
    physical_core: u64,
    numa_node: u64,
    drive_numa_node: Option<u64>,
}

impl Placement {
    fn of(status: &Value) -> Option<Placement> {
        let number = |name| status["placement"][name].as_u64();
        Some(Placement {
            shard: status["shard"].as_u64()?,
            cpu: number("cpu")?,
            physical_core: number("physical_core")?,
            numa_node: number("numa_node")?,
            drive_numa_node: number("drive_numa_node"),
        })
    }
}

/// One line for each NUMA node with shards. Empty for a release that reports no placement.
pub(super) fn text(shards: &[Value]) -> String {
    let mut by_node = BTreeMap::<u64, Vec<Placement>>::new();
    for placement in shards.iter().filter_map(Placement::of) {
        by_node.entry(placement.numa_node).or_default().push(placement);
    }
    let mut text = String::from(if by_node.is_empty() { "" } else { "\n" });
    for (node, all) in &by_node {
        let shards = list("shard", all.iter().map(|one| one.shard));
        let cpus = list("CPU", all.iter().map(|one| one.cpu));
        let cores = BTreeSet::from_iter(all.iter().map(|one| one.physical_core)).len();
        let cores = crate::print::units::counted(cores as u64, "physical core");
        let _ = write!(text, "NUMA node {node}: {shards} on {cpus} ({cores})");
        let mut remote =
            all.iter().filter(|one| one.drive_numa_node.is_some_and(|near| near != *node)).peekable();
        if remote.peek().is_some() {
            let remote = list("shard", remote.map(|one| one.shard));
            let _ = write!(text, "; the drive of {remote} is on another NUMA node");
        }
        text.push('\n');
    }
    text
}

/// `shard 3`, or `shards 0,1`.
fn list(noun: &str, numbers: impl Iterator<Item = u64>) -> String {
    let numbers = Vec::from_iter(numbers.map(|number| number.to_string()));
    format!("{noun}{} {}", if numbers.len() == 1 { "" } else { "s" }, numbers.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn shared_cores_and_remote_drives_show() {
        let shards = [(0, 2, 2, 0), (1, 3, 2, 0), (2, 4, 4, 1)].map(|(shard, cpu, core, node)| {
            let placement =
                json!({ "cpu": cpu, "physical_core": core, "numa_node": node, "drive_numa_node": 0 });
            json!({ "shard": shard, "placement": placement })
        });
        assert_eq!(
            text(&shards),
            "\nNUMA node 0: shards 0,1 on CPUs 2,3 (1 physical core)\n\
             NUMA node 1: shard 2 on CPU 4 (1 physical core); the drive of shard 2 is on another NUMA node\n"
        );
        assert_eq!(text(&[json!({ "shard": 0 })]), "");
    }
}
