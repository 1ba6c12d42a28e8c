//! Evaluation of probe results: which durable write method is faster, and whether the results are stable. No
//! I/O.

use crate::profile::{DurableWrite, Profile, Quality, WriteResult};

/// Write plus fdatasync must be this much faster to justify its second operation, which costs CPU on a busy
/// core.
const FLUSH_GAIN_MIN: f64 = 1.1;
/// The maximum variation between repeats for the median case.
const VARIATION_MIDDLE_MAX: f64 = 0.10;
/// The maximum variation between repeats for any case.
const VARIATION_ANY_MAX: f64 = 0.30;
/// The maximum stall time before the probe, in percent.
const PRESSURE_PERCENT_MAX: f64 = 5.0;

/// The PSI `some avg10` values just before the probe, if the kernel reports them.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Pressure {
    /// CPU pressure, in percent.
    pub(crate) cpu: Option<f64>,
    /// I/O pressure, in percent.
    pub(crate) io: Option<f64>,
}

/// Sets a profile's quality and durable write method from its results.
pub(super) fn conclude(profile: &mut Profile, pressure: Pressure) {
    let (quality, reason) = quality(&profile.write, pressure);
    profile.quality = quality;
    profile.quality_reason = reason;
    let (method, reason) = method(profile);
    if quality.is_stable() {
        profile.set_durable_write(method, reason);
    } else {
        // Both methods are equally safe, so unstable results do not override the default.
        profile.set_durable_write(DurableWrite::Dsync, format!("the default, since unstable; {reason}"));
    }
}

/// The results at queue depth 1. They decide, because a journal has at most one write in flight.
fn at_depth_one(write: &[WriteResult], method: DurableWrite) -> impl Iterator<Item = &WriteResult> {
    write.iter().filter(move |result| result.method == method && result.depth == 1)
}

/// Chooses O_DSYNC unless write plus fdatasync was clearly faster. With FUA or without a volatile cache,
/// O_DSYNC needs no flush and is always chosen.
fn method(profile: &Profile) -> (DurableWrite, String) {
    if profile.fingerprint.needs_no_flush() {
        let reason = "the disks have FUA or no volatile cache, so O_DSYNC needs no flush";
        return (DurableWrite::Dsync, reason.to_owned());
    }
    let ratios: Vec<f64> = at_depth_one(&profile.write, DurableWrite::Dsync)
        .filter_map(|dsync| {
            let flush =
                at_depth_one(&profile.write, DurableWrite::Flush).find(|flush| flush.bytes == dsync.bytes)?;
            Some(dsync.latency.median.p50 / flush.latency.median.p50.max(f64::MIN_POSITIVE))
        })
        .filter(|ratio| ratio.is_finite() && *ratio > 0.0)
        .collect();
    if ratios.is_empty() {
        return (DurableWrite::Dsync, "nothing to compare".to_owned());
    }
    let ratio = (ratios.iter().map(|ratio| ratio.ln()).sum::<f64>() / ratios.len() as f64).exp();
    let results = format!(
        "with one write in flight, p50 of O_DSYNC is {ratio:.2} times that of write and flush (mean over {} \
         sizes)",
        ratios.len()
    );
    if ratio >= FLUSH_GAIN_MIN {
        (DurableWrite::Flush, results)
    } else {
        (DurableWrite::Dsync, format!("{results}, and it is one operation instead of two"))
    }
}

/// The advice that follows from the p50 of both methods on busy CPUs. Only the operator knows whether the
/// node shares them.
pub(super) fn on_busy_cpus(dsync: f64, flush: f64) -> String {
    let advice = if dsync > 2.0 * flush {
        ", so try durable_write = \"flush\" if the node shares its CPUs"
    } else {
        ""
    };
    format!(
        "; on busy CPUs, p50 of a 4 KiB write is {dsync:.0} µs with dsync and {flush:.0} µs with \
         flush{advice}"
    )
}

/// Whether the repeats agreed and the machine was idle.
fn quality(write: &[WriteResult], pressure: Pressure) -> (Quality, String) {
    let unstable = |reason: String| (Quality::Unstable, reason);
    for (what, percent) in [("the processor", pressure.cpu), ("the disk", pressure.io)] {
        if let Some(percent) = percent.filter(|percent| *percent > PRESSURE_PERCENT_MAX) {
            return unstable(format!(
                "others waited for {what} {percent:.1} % of the time before the probe began"
            ));
        }
    }
    let mut cases: Vec<&WriteResult> = write.iter().filter(|result| result.depth == 1).collect();
    cases.sort_by(|a, b| a.latency.variation.total_cmp(&b.latency.variation));
    let (Some(middle), Some(worst)) = (cases.get(cases.len() / 2), cases.last()) else {
        return unstable("nothing was measured".to_owned());
    };
    let percent = |case: &WriteResult| case.latency.variation * 100.0;
    let results = format!(
        "p50 varied by {:.0} % in the middle case and {:.0} % in the worst ({} KiB, {})",
        percent(middle),
        percent(worst),
        worst.bytes / 1024,
        worst.method.name()
    );
    if middle.latency.variation > VARIATION_MIDDLE_MAX || worst.latency.variation > VARIATION_ANY_MAX {
        unstable(results)
    } else {
        (Quality::Stable, results)
    }
}

#[cfg(test)]
#[path = "evaluate_tests.rs"]
mod tests;
