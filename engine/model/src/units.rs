//! Parsers for human-readable sizes and durations: `64MiB`, `10GB`, `1.5 GiB`, `7d`, `1h30m`.

use jiff::SpanRelativeTo;
use jiff::fmt::friendly::SpanParser;

/// The units in which sizes are printed.
pub const SIZES: [(&str, u64); 5] =
    [("B", 1), ("KiB", 1 << 10), ("MiB", 1 << 20), ("GiB", 1 << 30), ("TiB", 1 << 40)];
/// The units of durations, with their lengths in milliseconds.
pub const DURATIONS_MS: [(&str, u64); 6] =
    [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000), ("w", 604_800_000)];

fn is_numeric(one: char) -> bool {
    one.is_ascii_digit() || one == '_' || one == '.'
}

/// Splits off the first number and its unit, and returns them with the rest.
fn term(text: &str) -> (&str, &str, &str) {
    let (number, rest) = text.split_at(text.find(|one| !is_numeric(one)).unwrap_or(text.len()));
    let (unit, rest) = rest.split_at(rest.find(is_numeric).unwrap_or(rest.len()));
    (number, unit.trim(), rest)
}

/// Multiplies a decimal number by `factor`. Three decimal places are rejected, because in many locales 1.000
/// means a thousand.
fn scale(number: &str, factor: u64) -> Option<u64> {
    let number = number.replace('_', "");
    let (whole, part) = number.split_once('.').unwrap_or((&number, ""));
    let digits: u64 = format!("{whole}{part}")
        .parse()
        .ok()
        .filter(|_| part.is_empty() || (part.len() < 3 && factor > 1))?;
    (u128::from(digits) * u128::from(factor) / 10_u128.pow(part.len() as u32)).try_into().ok()
}

/// Parses a size into bytes. `GB` is a power of ten; `GiB`, `Gi` and `G` are powers of two. A number without
/// a unit is in bytes.
pub fn bytes(text: &str) -> Option<u64> {
    let (number, unit, "") = term(text.trim()) else { return None };
    let unit = unit.to_ascii_lowercase();
    let power = |letter: &u8| b"kmgt".iter().position(|one| one == letter).map(|at| at as u32 + 1);
    scale(
        number,
        match unit.as_bytes() {
            [] | [b'b'] => 1,
            [letter, b'b'] => 1000_u64.pow(power(letter)?),
            [letter] | [letter, b'i'] | [letter, b'i', b'b'] => 1024_u64.pow(power(letter)?),
            _ => return None,
        },
    )
}

/// Parses a size into MiB, rounded up. A number without a unit is in MiB.
pub fn mib(text: &str) -> Option<u64> {
    text.parse().ok().or_else(|| Some(bytes(text)?.div_ceil(1 << 20)))
}

/// Parses a duration into milliseconds. A number without a unit is in milliseconds.
pub fn millis(text: &str) -> Option<u64> {
    let text = text.trim();
    // One number with a short unit is the form in configuration files, and may exceed the 20,000 years of a
    // `Span`.
    if let (number, unit, "") = term(text)
        && let Some((_, factor)) = DURATIONS_MS.iter().chain(&[("", 1)]).find(|(name, _)| *name == unit)
    {
        return scale(number, *factor);
    }
    // The library reads a comma as a decimal point, which would make `1,000ms` one millisecond.
    let span = SpanParser::new().parse_span(text).ok().filter(|_| !text.contains(','))?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    // Rounding would turn `500us` into 0, which disables many settings.
    u64::try_from(duration.as_millis()).ok().filter(|_| duration.subsec_nanos() % 1_000_000 == 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn human_readable_sizes_and_durations_are_parsed() {
        for (text, expected) in [
            ("10GB", 10_000_000_000),
            ("10 gb", 10_000_000_000),
            ("1.5KiB", 1536),
            ("2Mi", 2 << 20),
            ("1G", 1 << 30),
            ("1_000", 1000),
        ] {
            assert_eq!(bytes(text), Some(expected), "{text}");
        }
        for (text, expected) in [
            ("1h30m", 5_400_000),
            ("1.5h", 5_400_000),
            ("7 days", 604_800_000),
            ("2min 1s", 121_000),
            ("1w 2d", 777_600_000),
            ("1.5d", 129_600_000),
            ("5", 5),
            ("1_000", 1000),
            ("9223372036854775807ms", i64::MAX as u64),
        ] {
            assert_eq!(millis(text), Some(expected), "{text}");
        }
    }

    #[test]
    fn ambiguous_input_is_rejected() {
        for text in ["", "1.5", "1.000MB", "1,5GB", "-1", "GB", "1GB2", "99999999TiB"] {
            assert_eq!(bytes(text), None, "{text}");
        }
        for text in ["", "1M", "1 month", "1h30", "1 000", "h", "1.2.3s", "1,000ms", "500us", "-5m", "5m ago"]
        {
            assert_eq!(millis(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn input_without_a_digit_is_rejected(text in "[0-9._ a-zµ]{0,30}") {
            prop_assert!(bytes(&text).or(millis(&text)).is_none() || text.contains(char::is_numeric));
        }
    }
}
