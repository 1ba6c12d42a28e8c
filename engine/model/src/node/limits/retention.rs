//! Limits that protect records from a wrong clock or a wrong default.

use std::time::Duration;

/// How long the records that a lowered default would delete are kept, for an operator to correct a mistake.
pub const RETENTION_HOLD_MS: i64 = 3_600_000;
/// A clock that differs from the cluster's by more than this is reported. Far above NTP's error and a slow
/// response.
pub const CLOCK_SKEW_MS_MAX: i64 = 10_000;
/// How long a reading of another node's clock is used.
pub const CLOCK_SAMPLE_AGE_MAX: Duration = Duration::from_secs(20);
/// The default of `message.timestamp.after.max.ms`, as in Kafka. Stored records that are further ahead are
/// reported.
pub const FUTURE_TIMESTAMP_MS: i64 = 3_600_000;
