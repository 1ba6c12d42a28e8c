//! Evaluation of probe results: whether they are stable. No I/O.

use crate::profile::{Profile, Quality, WriteResult};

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

/// Sets a profile's quality from its results.
pub(super) fn conclude(profile: &mut Profile, pressure: Pressure) {
    let (quality, reason) = quality(&profile.write, pressure);
    profile.quality = quality;
    profile.quality_reason = reason;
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
