//! Parsers for flag values: offsets, settings, partitions, servers.

pub use flumen_admin::selectors::{OffsetSpec, pattern};

use clap::builder::{PathBufValueParser, TypedValueParser};
use flumen_admin::selectors::Time;
use flumen_client::Servers;
use flumen_config::{NATIVE_PORT, to_plain_number, unquoted};
use flumen_model::node::due_time;
use flumen_model::{Offset, PartitionNumber, units};
use std::net::Ipv6Addr;
use std::path::PathBuf;
use std::str::FromStr;

/// Parser for an input path. Expands a `~` that the shell left, unless a file with that exact name exists.
pub fn existing_path() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| match path.to_str() {
        Some(text) if !path.exists() => flumen_config::units::path(text),
        _ => Ok(path),
    })
}

/// Parses a comma-separated list of servers, each a host, a port or both.
pub fn servers(text: &str) -> flumen_model::Result<Servers> {
    let with_defaults = |one: &str| match one.trim() {
        one if one.parse::<Ipv6Addr>().is_ok() => format!("[{one}]:{NATIVE_PORT}"),
        one if one.trim_start_matches(':').parse::<u64>().is_ok() => {
            format!("127.0.0.1:{}", one.trim_start_matches(':'))
        }
        one if one.ends_with(']') || !one.contains(':') => format!("{one}:{NATIVE_PORT}"),
        one => one.to_owned(),
    };
    text.split(',').map(with_defaults).collect::<Vec<_>>().join(",").parse()
}

/// Replaces the escapes `\t`, `\n`, `\r`, `\0`, `\x1f` and `\\`. Any other backslash is kept.
pub fn unescaped(text: &str) -> String {
    let mut plain = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('\\') {
        let hex = after.strip_prefix('x').and_then(|digits| u8::from_str_radix(digits.get(..2)?, 16).ok());
        let (character, length) = match after.chars().next() {
            Some('t') => ('\t', 1),
            Some('n') => ('\n', 1),
            Some('r') => ('\r', 1),
            Some('0') => ('\0', 1),
            Some('\\') => ('\\', 1),
            _ => hex.filter(u8::is_ascii).map_or(('\\', 0), |byte| (byte.into(), 3)),
        };
        plain.push_str(before);
        plain.push(character);
        rest = &after[length..];
    }
    plain + rest
}

/// Parses seconds, or a duration with a unit, into milliseconds.
pub fn duration_ms(text: &str) -> Result<u64, String> {
    let seconds = text
        .trim()
        .trim_end_matches('.')
        .replace('_', "")
        .parse()
        .ok()
        .map(|seconds: u64| seconds.saturating_mul(1000));
    seconds
        .or(units::millis(text))
        .ok_or_else(|| "must be seconds, or a duration such as 500ms or 5m".to_owned())
}

/// Parses the time of `--at`.
pub fn due_time(text: &str) -> Result<flumen_model::UnixMillis, String> {
    const HELP: &str = "must be a time such as 17:30, 'next 02:00' or '2027-01-04 09:30', optionally with a \
        zone such as Z, +09:00 or [America/New_York]; for a duration use --delay";
    match text.trim().trim_start_matches('@').parse() {
        // A number such as 1730 would be a second in 1970, which the node refuses.
        Ok(Time::At(time) | Time::Local(time))
            if due_time::parse(time.0.to_string().as_bytes()).is_some() =>
        {
            Ok(time)
        }
        _ => Err(HELP.to_owned()),
    }
}

/// Parses a rate in bytes per second.
pub fn rate(text: &str) -> Result<u64, String> {
    units::bytes(text.trim_end_matches("/s"))
        .filter(|bytes| *bytes > 0)
        .ok_or_else(|| "must be bytes, such as 50MB".to_owned())
}

/// A `key=value` setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    /// The key, such as `retention.ms`.
    pub key: String,
    /// The value.
    pub value: String,
}

impl FromStr for KeyValue {
    type Err = String;

    fn from_str(text: &str) -> Result<KeyValue, String> {
        let invalid = || "must be key=value, such as retention.ms=86400000".to_owned();
        let text = unquoted(text);
        let (key, value) = text.split_once('=').ok_or_else(invalid)?;
        let key = unquoted(key.trim()).into_owned();
        if key.is_empty() {
            Err(invalid())
        } else {
            Ok(KeyValue { value: to_plain_number(&key, &unquoted(value.trim())), key })
        }
    }
}

/// One partition of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: PartitionNumber,
}

impl FromStr for TopicPartition {
    type Err = String;

    fn from_str(text: &str) -> Result<TopicPartition, String> {
        let parsed = text.rsplit_once('/').and_then(|(topic, number)| {
            let partition = PartitionNumber(number.parse().ok()?);
            (!topic.is_empty()).then(|| TopicPartition { topic: topic.to_owned(), partition })
        });
        parsed.ok_or_else(|| "must be TOPIC/PARTITION, such as orders/0".to_owned())
    }
}

/// Parses a partition number.
pub fn partition(text: &str) -> Result<PartitionNumber, String> {
    text.parse().map(PartitionNumber).map_err(|_| "must be a partition number, starting at 0".to_owned())
}

/// Parses an offset.
pub fn offset(text: &str) -> Result<Offset, String> {
    text.parse().map(Offset).map_err(|_| "must be an offset, starting at 0".to_owned())
}
