//! The results of one part, and their ratios to the baselines. Other programs read these names and units in
//! the JSON report, so their meaning must never change.

use super::histogram::round;
use super::server::ServerFigures;
use serde::{Deserialize, Serialize};

/// The results of one part. Latencies are 0 for a part that has none, such as a byte stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Figures {
    /// Median latency in microseconds.
    pub p50_us: f64,
    /// 99th percentile in microseconds.
    pub p99_us: f64,
    /// 99.9th percentile in microseconds.
    pub p999_us: f64,
    /// 99.99th percentile in microseconds.
    pub p9999_us: f64,
    /// Maximum latency in microseconds.
    pub max_us: f64,
    /// Records (or operations) per second.
    pub records_per_s: f64,
    /// Payload bytes per second.
    pub bytes_per_s: f64,
    /// Number of latency samples.
    pub n: u64,
    /// The server's resource use.
    #[serde(default)]
    pub server: ServerFigures,
}

/// A result relative to the baselines of the same run. Each value is the median of the per-round ratios, or 0
/// if either side lacks the metric.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Ratios {
    /// p50 relative to the blocking baseline.
    pub baseline_p50: f64,
    /// p99 relative to the blocking baseline.
    pub baseline_p99: f64,
    /// p99.9 relative to the blocking baseline.
    pub baseline_p999: f64,
    /// p50 relative to the backend baseline.
    pub backend_baseline_p50: f64,
    /// p99 relative to the backend baseline.
    pub backend_baseline_p99: f64,
}

/// A metric by which parts are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Figure {
    /// [`Figures::p50_us`].
    P50,
    /// [`Figures::p99_us`].
    P99,
    /// [`Figures::p999_us`].
    P999,
    /// [`Figures::records_per_s`].
    Records,
    /// [`Figures::bytes_per_s`].
    Bytes,
    /// [`ServerFigures::cpu_us_per_ack`].
    ServerCpu,
    /// [`ServerFigures::enters_per_ack`].
    Enters,
    /// [`ServerFigures::cpu_percent`].
    CpuPercent,
    /// [`ServerFigures::connection_bytes`].
    ConnectionBytes,
}

impl Figure {
    /// Whether lower is better. For such a metric, 0 means that nothing was measured.
    pub fn is_cost(self) -> bool {
        !matches!(self, Figure::Records | Figure::Bytes)
    }

    /// The metric's name in a target, and its unit for absolute targets.
    pub fn text(self) -> (&'static str, &'static str) {
        match self {
            Figure::P50 => ("p50", " in µs"),
            Figure::P99 => ("p99", " in µs"),
            Figure::P999 => ("p99.9", " in µs"),
            Figure::Records => ("records/s", ""),
            Figure::Bytes => ("bytes/s", ""),
            Figure::ServerCpu => ("server's CPU an ack", " in µs"),
            Figure::Enters => ("io_uring_enter calls an ack", ""),
            Figure::CpuPercent => ("CPU", " in % of a core"),
            Figure::ConnectionBytes => ("memory a connection", " in bytes"),
        }
    }
}

impl Figures {
    /// The value of one metric.
    pub fn get(&self, figure: Figure) -> f64 {
        match figure {
            Figure::P50 => self.p50_us,
            Figure::P99 => self.p99_us,
            Figure::P999 => self.p999_us,
            Figure::Records => self.records_per_s,
            Figure::Bytes => self.bytes_per_s,
            Figure::ServerCpu => self.server.cpu_us_per_ack,
            Figure::Enters => self.server.enters_per_ack,
            Figure::CpuPercent => self.server.cpu_percent,
            Figure::ConnectionBytes => self.server.connection_bytes,
        }
    }

    /// Whether this part has latencies at all.
    pub fn has_latency(&self) -> bool {
        self.n > 0
    }

    /// The results rounded to the precision of the measurement.
    pub(crate) fn rounded(self) -> Figures {
        Figures {
            p50_us: round(self.p50_us, 1e3),
            p99_us: round(self.p99_us, 1e3),
            p999_us: round(self.p999_us, 1e3),
            p9999_us: round(self.p9999_us, 1e3),
            max_us: round(self.max_us, 1e3),
            records_per_s: round(self.records_per_s, 10.0),
            bytes_per_s: self.bytes_per_s.round(),
            n: self.n,
            server: self.server,
        }
    }
}
