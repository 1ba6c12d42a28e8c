//! Human-readable formatting of counts, sizes, durations and times.

use flumen_model::UnixMillis;
use std::time::Duration;

/// Shown for a value that could not be determined.
pub const UNKNOWN: &str = "?";

/// A value as text if it is known.
pub fn if_known(is_known: bool, text: String) -> String {
    if is_known { text } else { UNKNOWN.to_owned() }
}

/// A number of records that is a difference of offsets. It is unknown where it includes the gap that follows
/// a data loss: that is at least 5 * 10^11 offsets without any bytes.
pub fn record_count(offsets: u64, bytes: u64) -> String {
    if_known(offsets < 500_000_000_000 || offsets <= bytes, count(offsets))
}

/// `a, b, c, d, e and 295 more`, given the first names of `total`.
pub fn names(first: &[String], total: u64) -> String {
    const SHOWN_MAX: usize = 5;
    let shown = &first[..first.len().min(SHOWN_MAX)];
    match total.max(first.len() as u64) - shown.len() as u64 {
        0 => shown.join(", "),
        more if shown.is_empty() => format!("{} not shown", count(more)),
        more => format!("{} and {} more", shown.join(", "), count(more)),
    }
}

/// `1,234,567`
pub fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// `1 line`, `2 lines`
pub fn counted(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", count(number), if number == 1 { "" } else { "s" })
}

const SIZES: [(&str, f64); 5] = [
    ("KiB", 1024.0),
    ("MiB", 1048576.0),
    ("GiB", 1073741824.0),
    ("TiB", 1099511627776.0),
    ("PiB", 1125899906842624.0),
];

/// `512 B`, `1.5 KiB`, `20.0 MiB`
pub fn bytes(number: u64) -> String {
    let number_f = number as f64;
    // A value that would round to 1024.0 of a unit is 1.0 of the next.
    let unit = SIZES.iter().rev().find(|(_, factor)| number_f >= factor * 0.99995);
    match unit {
        Some((unit, factor)) => format!("{:.1} {unit}", number_f / factor),
        None => format!("{number} B"),
    }
}

/// `85 µs`, `1.24 ms`, `3.50 s`, `2 min 5 s`, `3 h 7 min`, `2 d 5 h`
pub fn duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    match seconds {
        0 if duration.as_micros() < 1_000 => format!("{} µs", duration.as_micros()),
        0 => format!("{:.2} ms", duration.as_secs_f64() * 1e3),
        1..60 => format!("{:.2} s", duration.as_secs_f64()),
        60..3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        3600..86_400 => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
        _ => format!("{} d {} h", seconds / 86_400, seconds / 3600 % 24),
    }
}

/// `2026-03-01T12:00:00.25Z`, or the raw milliseconds if they are outside the calendar's range.
#[inline]
pub fn time(time: UnixMillis) -> String {
    match jiff::Timestamp::from_millisecond(time.0) {
        Ok(timestamp) => timestamp.to_string(),
        Err(_) => time.0.to_string(),
    }
}

/// A rate per second; 0 if no time has passed.
pub fn per_second(number: u64, took: Duration) -> u64 {
    let seconds = took.as_secs_f64();
    if seconds > 0.0 { (number as f64 / seconds) as u64 } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_count_across_an_offset_gap_is_unknown() {
        assert_eq!(record_count(1_000_000_000_150, 1 << 30), UNKNOWN);
        assert_eq!(record_count(1_000_000_000_150, 1 << 47), "1,000,000,000,150");
        assert_eq!(record_count(50_000, 900), "50,000", "compressed records");
    }

    #[test]
    fn counts_have_a_comma_at_every_thousand() {
        for (number, text) in [
            (0, "0"),
            (999, "999"),
            (1000, "1,000"),
            (123456, "123,456"),
            (u64::MAX, "18,446,744,073,709,551,615"),
        ] {
            assert_eq!(count(number), text);
        }
        assert_eq!((counted(1, "line").as_str(), counted(0, "line").as_str()), ("1 line", "0 lines"));
    }

    #[test]
    fn bytes_never_show_1024_of_a_unit() {
        for (number, text) in [
            (0, "0 B"),
            (1023, "1023 B"),
            (1024, "1.0 KiB"),
            (1536, "1.5 KiB"),
            (1048575, "1.0 MiB"),
            (20 << 20, "20.0 MiB"),
            (u64::MAX, "16384.0 PiB"),
        ] {
            assert_eq!(bytes(number), text);
        }
    }

    #[test]
    fn durations_of_any_length_are_short() {
        for (micros, text) in [
            (0, "0 µs"),
            (85, "85 µs"),
            (1_240, "1.24 ms"),
            (3_500_000, "3.50 s"),
            (125_000_000, "2 min 5 s"),
            (11_220_000_000, "3 h 7 min"),
            (190_800_000_000, "2 d 5 h"),
        ] {
            assert_eq!(duration(Duration::from_micros(micros)), text);
        }
    }

    #[test]
    fn times_are_rfc_3339_in_utc() {
        assert_eq!(time(UnixMillis(1_772_366_400_250)), "2026-03-01T12:00:00.25Z");
        assert_eq!(time(UnixMillis(i64::MAX)), i64::MAX.to_string());
    }

    #[test]
    fn the_rate_over_no_time_is_zero() {
        assert_eq!(per_second(5, Duration::ZERO), 0);
        assert_eq!(per_second(5, Duration::from_millis(500)), 10);
    }
}
