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

/// The share of the last 10 seconds in which some task waited for `resource`, in percent.
pub(crate) fn some_avg10(root: &Root, resource: &str) -> Option<f64> {
    let text = root.text(format!("/proc/pressure/{resource}"))?;
    let line = text.lines().find(|line| line.starts_with("some "))?;
    line.split(' ').find_map(|field| field.strip_prefix("avg10="))?.parse().ok()
}
