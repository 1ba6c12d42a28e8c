//! Positions in a partition and patterns of topic names, as an operator types them. A time without a zone is
//! local time, except in the console. A command that commits offsets refuses it.

use flumen_model::{Code, Error, Offset, UnixMillis, units};
use jiff::civil::Date;
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use regex::bytes::{Regex, RegexBuilder};
use std::ops::RangeInclusive;
use std::str::FromStr;

/// A position in a partition, as given on the command line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    #[default]
    Start,
    /// The high watermark.
    End,
    /// An exact offset.
    Offset(Offset),
    /// The first record with this timestamp or a later one.
    Time(Time),
}

/// An absolute or relative time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Time {
    /// An absolute time.
    At(UnixMillis),
    /// A time without a zone, read in a local zone that differs from UTC or is unknown.
    Local(UnixMillis),
    /// This many milliseconds before now.
    Ago(u64),
}

impl Time {
    /// The absolute time, given the current time. It is never before 1970, because negative timestamps have
    /// special meanings in a lookup.
    pub fn resolve(self, now: UnixMillis) -> UnixMillis {
        let time = match self {
            Time::At(time) | Time::Local(time) => time.0,
            Time::Ago(millis) => now.0.saturating_sub_unsigned(millis),
        };
        UnixMillis(time.max(0))
    }
}

impl FromStr for OffsetSpec {
    type Err = String;

    fn from_str(text: &str) -> Result<OffsetSpec, String> {
        OffsetSpec::parse_with(text, str::parse)
    }
}

impl OffsetSpec {
    /// Parses a position in which a time without a zone is in UTC.
    pub fn parse_in_utc(text: &str) -> Result<OffsetSpec, String> {
        OffsetSpec::parse_with(text, |time| {
            Time::parse_at(time, &Timestamp::now().to_zoned_datetime(TimeZone::UTC))
        })
    }

    /// Refuses a time that may have been meant in UTC or in the local zone. The wrong one would skip records.
    pub fn require_zone(self) -> Result<OffsetSpec, String> {
        match self {
            OffsetSpec::Time(Time::Local(_)) => Err("a time that sets committed offsets needs a zone, because \
                the local zone is not UTC; add Z or an offset, as in 2026-03-01T12:00Z, 2026-03-01T12:00-08:00 or \
                'yesterday UTC'"
                .to_owned()),
            position => Ok(position),
        }
    }

    fn parse_with(text: &str, parse_time: fn(&str) -> Result<Time, String>) -> Result<OffsetSpec, String> {
        match text {
            "start" | "earliest" | "beginning" | "oldest" => return Ok(OffsetSpec::Start),
            "end" | "latest" | "newest" => return Ok(OffsetSpec::End),
            _ => {}
        }
        if let Some(time) = text.strip_prefix('@') {
            return parse_time(time).map(OffsetSpec::Time);
        }
        if text.parse::<f64>().is_err()
            && let Ok(time) = parse_time(text)
        {
            return Ok(OffsetSpec::Time(time));
        }
        text.parse().map(|offset| OffsetSpec::Offset(Offset(offset))).map_err(|_| {
            "must be start, end, an offset such as 1500, or a time such as @2026-03-01T12:00:00Z or \
             @-5m; for the last ten records use --last 10"
                .to_owned()
        })
    }
}

impl FromStr for Time {
    type Err = String;

    fn from_str(text: &str) -> Result<Time, String> {
        let now = Timestamp::now();
        let parse_in = |zone| Time::parse_at(text, &now.to_zoned_datetime(zone));
        // An unknown zone is read as UTC, so only another one shows whether the text depends on it.
        let other =
            if is_local_zone_unknown() { TimeZone::fixed(jiff::tz::offset(1)) } else { TimeZone::UTC };
        Ok(match parse_in(TimeZone::system())? {
            Time::At(time) if parse_in(other) != Ok(Time::At(time)) => Time::Local(time),
            time => time,
        })
    }
}

impl Time {
    /// A time without a zone is in that of `now`.
    fn parse_at(text: &str, now: &ZonedDateTime) -> Result<Time, String> {
        if let Some(ago) = text.strip_prefix('-').and_then(units::millis) {
            return Ok(Time::Ago(ago));
        }
        if is_bare_date(text) {
            return Err("this looks like a date: write it as 2026-12-21, or '2026-12-21 03:00'".to_owned());
        }
        /// Smaller numbers are seconds. This value is in 1973 as milliseconds, and after the year 5000 as
        /// seconds.
        const SECONDS_BELOW: i64 = 100_000_000_000;
        let millis = match text.parse() {
            Ok(seconds @ 0..SECONDS_BELOW) => Some(seconds * 1000),
            Ok(millis) => Timestamp::from_millisecond(millis).ok().map(|_| millis),
            Err(_) => {
                with_fraction(text).or_else(|| parse_date_time(text, now)).map(Timestamp::as_millisecond)
            }
        };
        millis.map(|millis| Time::At(UnixMillis(millis))).ok_or_else(|| {
            "the time after @ must be a date (2026-03-01, 2026-03-01 12:00, 2026-03-01T12:00:00Z), \
             today, yesterday, seconds or milliseconds since 1970, or a duration before now (-5m, \
             -1h30m, -7d)"
                .to_owned()
        })
    }
}

/// Whether the variable `TZ` is misspelled, so that local times are in UTC.
pub fn is_local_zone_unknown() -> bool {
    std::env::var_os("TZ").is_some() && TimeZone::try_system().is_err()
}

/// Whether the text looks like a date without separators: 2026, 202612, 20261221, optionally with minutes or
/// seconds. Ten digits are a current Unix time in seconds.
fn is_bare_date(text: &str) -> bool {
    let fits = |at: usize, range: RangeInclusive<u32>| {
        text.get(at..at + 2).is_none_or(|two| two.parse().is_ok_and(|number| range.contains(&number)))
    };
    matches!(text.len(), 4 | 6 | 8 | 12 | 14)
        && text.bytes().all(|byte| byte.is_ascii_digit())
        && ("1970".."2100").contains(&&text[..4])
        && fits(4, 1..=12)
        && fits(6, 1..=31)
}

/// Seconds as `date +%s.%N` prints them.
fn with_fraction(text: &str) -> Option<Timestamp> {
    let (seconds, fraction) = text.split_once('.')?;
    let nanos = format!("{fraction:0<9}")
        .parse()
        .ok()
        .filter(|_| fraction.len() <= 9 && !text.contains(['+', '-']))?;
    Timestamp::new(seconds.parse().ok()?, nanos).ok()
}

/// Parses a date, a time of day or both. The hour may have one digit, and a zone may follow.
fn parse_date_time(text: &str, now: &ZonedDateTime) -> Option<Timestamp> {
    let mut text = text.trim().to_owned();
    if let Some(hour) = text.find(':').and_then(|colon| colon.checked_sub(1))
        && let Some(before) = text.get(..hour)
        && !before.ends_with(|one: char| one.is_ascii_digit())
    {
        text.insert(hour, '0');
    }
    text.parse().ok().or_else(|| {
        let (bare, zone) = split_zone(&text, now.time_zone())?;
        in_zone(bare.trim_end(), &now.with_time_zone(zone))
    })
}

/// Splits off `UTC`, an offset such as `+09:00`, or a name in brackets. The parsers of civil times would
/// ignore those.
fn split_zone<'a>(text: &'a str, default: &TimeZone) -> Option<(&'a str, TimeZone)> {
    if let Some((bare, name)) = text.strip_suffix(']').and_then(|text| text.split_once('[')) {
        return split_zone(bare, &DateTimeParser::new().parse_time_zone(name).ok()?);
    }
    if let Some(bare) = ["UTC", "GMT", "utc", "Z"].iter().find_map(|zone| text.strip_suffix(zone)) {
        return Some((bare, TimeZone::UTC));
    }
    match text.find(':').and_then(|colon| Some(colon + text[colon..].find(['+', '-'])?)) {
        Some(sign) => Some((&text[..sign], DateTimeParser::new().parse_time_zone(&text[sign..]).ok()?)),
        None => Some((text, default.clone())),
    }
}

fn in_zone(text: &str, now: &ZonedDateTime) -> Option<Timestamp> {
    let on = |date: Date, time: &str| {
        let time = if time.is_empty() { "00:00" } else { time.trim_start() };
        now.time_zone().to_timestamp(date.to_datetime(time.parse().ok().filter(|_| time.contains(':'))?)).ok()
    };
    let today = now.date();
    match text.split_once(' ').unwrap_or((text, "")) {
        ("" | "next", "") => None,
        ("now", "") => Some(now.timestamp()),
        ("today", time) => on(today, time),
        ("yesterday", time) => on(today.yesterday().ok()?, time),
        ("tomorrow", time) => on(today.tomorrow().ok()?, time),
        ("next", time) => {
            on(today, time).filter(|at| *at > now.timestamp()).or(on(today.tomorrow().ok()?, time))
        }
        _ if text.contains('-') => now.time_zone().to_timestamp(text.parse().ok()?).ok(),
        _ => on(today, text),
    }
}

/// Compiles a pattern for whole topic names: a glob with `*` and `?`, or a regular expression. `None` for a
/// plain name.
pub fn pattern(text: &str, is_regex: bool) -> flumen_model::Result<Option<Regex>> {
    let pattern = match is_regex {
        true => text.to_owned(),
        false if text.contains(['*', '?']) => regex::escape(text).replace(r"\*", ".*").replace(r"\?", "."),
        false => return Ok(None),
    };
    let regex = RegexBuilder::new(&format!("^(?:{pattern})$")).unicode(false).build();
    regex
        .map(Some)
        .map_err(|error| Error::new(Code::InvalidPattern, format!("invalid pattern {text:?}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typed_time_keeps_its_zone_and_next_is_never_in_the_past() {
        let now: ZonedDateTime = "2027-01-04T22:00+01:00[+01:00]".parse().unwrap();
        for (text, expected) in [
            ("02:00", "2027-01-04T01:00Z"),
            ("next 2:00", "2027-01-05T01:00Z"),
            ("next 23:00", "2027-01-04T22:00Z"),
            ("next 21:30 UTC", "2027-01-04T21:30Z"),
            ("tomorrow 9:15", "2027-01-05T08:15Z"),
            ("23:30+09:00", "2027-01-05T14:30Z"),
            ("23:30 -05:00", "2027-01-05T04:30Z"),
            ("2027-01-06T12:00[-05:00]", "2027-01-06T17:00Z"),
            ("2027-01-06 12:00", "2027-01-06T11:00Z"),
        ] {
            assert_eq!(parse_date_time(text, &now), Some(expected.parse().unwrap()), "{text}");
        }
        for text in ["", "next", "next week", "2027-01-06T12:00[No/Where]"] {
            assert_eq!(parse_date_time(text, &now), None, "{text}");
        }
    }
}
