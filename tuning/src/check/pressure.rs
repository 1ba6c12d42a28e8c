//! Checks of pressure stall information (PSI): whether tasks are currently waiting for CPU, disk or memory.

use crate::item::{Item, Verdict};
use crate::root::Root;

/// The stall time, in percent, above which contention distorts measurements.
const PERCENT_MAX: f64 = 10.0;

/// The pressure findings for CPU, disk and memory.
pub(super) fn items(root: &Root) -> Vec<Item> {
    [("pressure.cpu", "cpu"), ("pressure.io", "io"), ("pressure.memory", "memory")]
        .into_iter()
        .map(|(id, resource)| {
            let item = Item::new(
                id,
                "Pressure now",
                format!("some avg10 <= {PERCENT_MAX:.0} %"),
                "Contention for this resource raises latency and makes measurements unreliable.",
            );
            match some_avg10(root, resource) {
                Some(_) if resource == "io" && has_running_node(root) => {
                    item.now("not measurable: a node's idle cores count as iowait").verdict(Verdict::Absent)
                }
                Some(percent) => item.now(format!("{resource}: some avg10 {percent:.1} %")).unless(
                    percent <= PERCENT_MAX,
                    Verdict::Warn,
                    "Find the other workloads on this machine before benchmarking or going to production.",
                ),
                None => item.absent(),
            }
        })
        .collect()
}

/// Whether a node runs on this machine. Linux counts a thread that sleeps in io_uring as waiting for I/O.
fn has_running_node(root: &Root) -> bool {
    root.list("/proc").iter().any(|process| {
        root.text(format!("/proc/{process}/comm")).is_some_and(|name| name == "flumen")
            && root.text(format!("/proc/{process}/cmdline")).is_some_and(|line| line.contains("\0start"))
    })
}

/// The share of the last 10 seconds in which some task waited for `resource`, in percent.
pub(crate) fn some_avg10(root: &Root, resource: &str) -> Option<f64> {
    let text = root.text(format!("/proc/pressure/{resource}"))?;
    let line = text.lines().find(|line| line.starts_with("some "))?;
    line.split(' ').find_map(|field| field.strip_prefix("avg10="))?.parse().ok()
}
