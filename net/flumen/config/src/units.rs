//! Value types of configuration keys, such as `64MiB`, `7d`, `50us`, `true` and `0-3,6`. Each type parses
//! from text and prints as a TOML literal that parses back to the same value.

use super::ConsoleChoice;
use crate::StoreCredentials;
use crate::{BackendChoice, Cores, CpuProfile, DurableChoice, LogFormat};
use flumen_model::node::address_limits::AddressLimits;
use flumen_model::units::{DURATIONS_MS, SIZES, bytes, millis};
use flumen_node::{Advertised, DataPaths};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// A value type: its name, parser and printer. `T` is the type of the field in `Config`.
pub(super) trait ValueType<T> {
    /// The type's name, as shown to users.
    const NAME: &'static str;
    /// Parses a value. The error describes the expected form.
    fn parse(text: &str) -> Result<T, String>;
    /// The value as a TOML literal, which parses to the same value.
    fn literal(value: &T) -> String;
}

/// A TOML string.
pub(super) fn quoted(text: &str) -> String {
    toml::Value::String(text.to_owned()).to_string()
}

pub(super) fn invalid_value(text: &str, expected: &str) -> String {
    let text: String = text.chars().take(64).collect();
    format!("cannot be {text:?}; it must be {expected}")
}

/// Formats a value with the largest unit that divides it.
fn in_units(value: u64, units: &[(&str, u64)]) -> Option<String> {
    let (name, factor) =
        units.iter().rev().find(|(_, factor)| value >= *factor && value.is_multiple_of(*factor))?;
    Some(format!("{}{name}", value / factor))
}

/// Bytes.
pub(super) struct Size;

impl ValueType<u64> for Size {
    const NAME: &'static str = "size";
    fn parse(text: &str) -> Result<u64, String> {
        bytes(text).ok_or_else(|| invalid_value(text, "bytes, such as 65536, 64KiB, 16MiB or 10GB"))
    }
    fn literal(value: &u64) -> String {
        quoted(&in_units(*value, &SIZES).unwrap_or_else(|| "0B".to_owned()))
    }
}

impl ValueType<usize> for Size {
    const NAME: &'static str = "size";
    fn parse(text: &str) -> Result<usize, String> {
        let bytes: u64 = Size::parse(text)?;
        usize::try_from(bytes).map_err(|_| invalid_value(text, "a size that fits in memory"))
    }
    fn literal(value: &usize) -> String {
        <Size as ValueType<u64>>::literal(&(*value as u64))
    }
}

/// Milliseconds.
pub(super) struct Duration;

impl ValueType<i32> for Duration {
    const NAME: &'static str = "duration";
    fn parse(text: &str) -> Result<i32, String> {
        let short = millis(text).and_then(|ms| i32::try_from(ms).ok());
        short.ok_or_else(|| invalid_value(text, "a duration up to 24 days, such as 6s or 30m"))
    }
    fn literal(value: &i32) -> String {
        <Duration as ValueType<u64>>::literal(&u64::try_from(*value).unwrap_or(0))
    }
}

impl ValueType<u32> for Duration {
    const NAME: &'static str = "duration";
    fn parse(text: &str) -> Result<u32, String> {
        <Duration as ValueType<i32>>::parse(text).map(i32::unsigned_abs)
    }
    fn literal(value: &u32) -> String {
        <Duration as ValueType<u64>>::literal(&u64::from(*value))
    }
}

impl ValueType<u64> for Duration {
    const NAME: &'static str = "duration";
    fn parse(text: &str) -> Result<u64, String> {
        millis(text).ok_or_else(|| {
            invalid_value(text, "a duration, such as 10ms, 30s, 7d or 1h30m, with the largest unit first")
        })
    }
    fn literal(value: &u64) -> String {
        quoted(&in_units(*value, &DURATIONS_MS).unwrap_or_else(|| "0ms".to_owned()))
    }
}

/// Microseconds.
pub(super) struct Micros;

impl ValueType<u64> for Micros {
    const NAME: &'static str = "microseconds";
    fn parse(text: &str) -> Result<u64, String> {
        let digits = text.trim().trim_end_matches("us").trim_end_matches("µs").trim().replace('_', "");
        let micros = digits.parse().ok().or_else(|| millis(text)?.checked_mul(1000));
        micros.ok_or_else(|| invalid_value(text, "microseconds, such as 50"))
    }
    fn literal(value: &u64) -> String {
        value.to_string()
    }
}

/// A count.
pub(super) struct Count;

impl ValueType<u32> for Count {
    const NAME: &'static str = "number";
    fn parse(text: &str) -> Result<u32, String> {
        text.trim().replace('_', "").parse().map_err(|_| invalid_value(text, "a whole number"))
    }
    fn literal(value: &u32) -> String {
        value.to_string()
    }
}

impl ValueType<usize> for Count {
    const NAME: &'static str = "number";
    fn parse(text: &str) -> Result<usize, String> {
        text.trim().replace('_', "").parse().map_err(|_| invalid_value(text, "a whole number"))
    }
    fn literal(value: &usize) -> String {
        value.to_string()
    }
}

/// Addresses, each with a count.
pub(super) struct AddressCounts;

impl ValueType<AddressLimits> for AddressCounts {
    const NAME: &'static str = "list";
    fn parse(text: &str) -> Result<AddressLimits, String> {
        text.parse().map_err(|expected: String| invalid_value(text, &expected))
    }
    fn literal(value: &AddressLimits) -> String {
        quoted(&value.to_string())
    }
}

/// A boolean.
pub(super) struct Switch;

impl ValueType<bool> for Switch {
    const NAME: &'static str = "true or false";
    fn parse(text: &str) -> Result<bool, String> {
        text.trim().parse().map_err(|_| invalid_value(text, "true or false"))
    }
    fn literal(value: &bool) -> String {
        value.to_string()
    }
}

/// Parses a path, and expands a `~` that the shell left.
pub fn path(text: &str) -> Result<PathBuf, String> {
    let home = std::env::home_dir().filter(|home| home.is_absolute());
    match (Path::new(text).strip_prefix("~"), home) {
        // An earlier release treated `~` as a directory name. If that directory exists, starting a new node
        // elsewhere would look like data loss.
        (Ok(below), Some(home)) if !Path::new(text).exists() => Ok(home.join(below)),
        _ if text.starts_with('~') => {
            Err(invalid_value(text, "a path without ~, or one that starts with ./"))
        }
        _ if text.is_empty() => Err(invalid_value(text, "a path")),
        _ => Ok(text.into()),
    }
}

/// A path.
pub(super) struct Directory;

impl ValueType<PathBuf> for Directory {
    const NAME: &'static str = "path";
    fn parse(text: &str) -> Result<PathBuf, String> {
        path(text)
    }
    fn literal(value: &PathBuf) -> String {
        quoted(&value.display().to_string())
    }
}

/// A path, or a list of them.
pub(super) struct Directories;

impl ValueType<DataPaths> for Directories {
    const NAME: &'static str = "path or list of paths";
    fn parse(text: &str) -> Result<DataPaths, String> {
        let paths = text.split(super::PATH_SEPARATOR).map(path).collect::<Result<Vec<_>, _>>()?;
        DataPaths::new(super::split_directories(&paths))
            .map_err(|error| format!("is invalid: {}", error.message))
    }
    fn literal(value: &DataPaths) -> String {
        match value.all() {
            [only] => Directory::literal(only),
            all => format!("[{}]", Vec::from_iter(all.iter().map(Directory::literal)).join(", ")),
        }
    }
}

/// A list of paths, which may be empty.
pub(super) struct Folders;

impl ValueType<Vec<PathBuf>> for Folders {
    const NAME: &'static str = "list of paths";
    fn parse(text: &str) -> Result<Vec<PathBuf>, String> {
        let texts = text.split(super::PATH_SEPARATOR).filter(|text| !text.is_empty());
        texts
            .map(|text| {
                if text.contains("://") {
                    Err(invalid_value(text, "a path, such as /mnt/archive"))
                } else {
                    path(text)
                }
            })
            .collect()
    }
    fn literal(value: &Vec<PathBuf>) -> String {
        format!("[{}]", Vec::from_iter(value.iter().map(Directory::literal)).join(", "))
    }
}

/// A path, or `auto`.
pub(super) struct PathOrAuto;

impl ValueType<Option<PathBuf>> for PathOrAuto {
    const NAME: &'static str = "path or \"auto\"";
    fn parse(text: &str) -> Result<Option<PathBuf>, String> {
        if text == "auto" { Ok(None) } else { Directory::parse(text).map(Some) }
    }
    fn literal(value: &Option<PathBuf>) -> String {
        value.as_ref().map_or_else(|| quoted("auto"), Directory::literal)
    }
}

/// Parses a listen address for a flag.
pub fn address(text: &str) -> Result<SocketAddr, String> {
    Address::parse(text)
}

/// A listen address.
pub(super) struct Address;

impl ValueType<SocketAddr> for Address {
    const NAME: &'static str = "address";
    fn parse(text: &str) -> Result<SocketAddr, String> {
        let numeric = text
            .strip_prefix("localhost:")
            .or(text.parse::<u16>().ok().map(|_| text))
            .map(|port| format!("127.0.0.1:{port}"));
        numeric.as_deref().unwrap_or(text).parse().map_err(|_| {
            invalid_value(text, "a numeric address and a port, such as 127.0.0.1:9644 or [::1]:9644")
        })
    }
    fn literal(value: &SocketAddr) -> String {
        quoted(&value.to_string())
    }
}

/// A listen address, or `off`.
pub(super) struct AddressOrOff;

impl ValueType<Option<SocketAddr>> for AddressOrOff {
    const NAME: &'static str = "address or \"off\"";
    fn parse(text: &str) -> Result<Option<SocketAddr>, String> {
        if text.trim() == "off" { Ok(None) } else { Address::parse(text).map(Some) }
    }
    fn literal(value: &Option<SocketAddr>) -> String {
        value.as_ref().map_or_else(|| quoted("off"), Address::literal)
    }
}

/// Parses a comma-separated list.
pub(super) fn list<T, K: ValueType<T>>(text: &str) -> Result<Vec<T>, String> {
    text.split(',').map(|part| K::parse(part.trim())).collect()
}

pub(super) fn list_literal<T, K: ValueType<T>>(values: &[T]) -> String {
    match values {
        [value] => K::literal(value),
        values => format!("[{}]", values.iter().map(K::literal).collect::<Vec<_>>().join(", ")),
    }
}

/// One or more listen addresses, or `off`.
pub(super) struct Addresses;

impl ValueType<Vec<SocketAddr>> for Addresses {
    const NAME: &'static str = "address, list of them, or \"off\"";
    fn parse(text: &str) -> Result<Vec<SocketAddr>, String> {
        if text.trim() == "off" { Ok(Vec::new()) } else { list::<_, Address>(text) }
    }
    fn literal(value: &Vec<SocketAddr>) -> String {
        if value.is_empty() { quoted("off") } else { list_literal::<_, Address>(value) }
    }
}

/// The advertised address for each listen address.
pub(super) struct AdvertisedList;

impl ValueType<Vec<Option<Advertised>>> for AdvertisedList {
    const NAME: &'static str = "host, host and port, \"auto\", or a list of them";
    fn parse(text: &str) -> Result<Vec<Option<Advertised>>, String> {
        list::<_, AdvertisedOrAuto>(text)
    }
    fn literal(value: &Vec<Option<Advertised>>) -> String {
        list_literal::<_, AdvertisedOrAuto>(value)
    }
}

/// A host with or without a port, or `auto`.
pub(super) struct AdvertisedOrAuto;

impl ValueType<Option<Advertised>> for AdvertisedOrAuto {
    const NAME: &'static str = "host, host and port, or \"auto\"";
    fn parse(text: &str) -> Result<Option<Advertised>, String> {
        let text = text.trim();
        let invalid_value =
            || invalid_value(text, "auto, a host, or a host and a port, such as logs.example.net:9092");
        let (host, port) = match text.rsplit_once(':') {
            // An IPv6 address without brackets contains colons but no port.
            Some((host, port)) if !host.contains(':') || host.ends_with(']') => {
                (host, Some(port.parse().ok().filter(|&port| port > 0).ok_or_else(invalid_value)?))
            }
            _ => (text, None),
        };
        let host = host.trim_start_matches('[').trim_end_matches(']');
        if host.is_empty() || host.len() > HOST_BYTES_MAX || host.contains(char::is_whitespace) {
            return Err(invalid_value());
        }
        Ok((text != "auto").then(|| Advertised { host: host.to_owned(), port }))
    }
    fn literal(value: &Option<Advertised>) -> String {
        match value {
            None => quoted("auto"),
            Some(Advertised { host, port: None }) => quoted(host),
            Some(Advertised { host, port: Some(port) }) if host.contains(':') => {
                quoted(&format!("[{host}]:{port}"))
            }
            Some(Advertised { host, port: Some(port) }) => quoted(&format!("{host}:{port}")),
        }
    }
}

/// Maximum length of a host name (RFC 1035).
const HOST_BYTES_MAX: usize = 253;

/// A log filter.
pub(super) struct Filter;

impl ValueType<String> for Filter {
    const NAME: &'static str = "level";
    fn parse(text: &str) -> Result<String, String> {
        let is_level = |part: &str| part.parse::<tracing::level_filters::LevelFilter>().is_ok();
        let normalized = |part: &str| {
            let (before, level) = part.split_at(part.rfind('=').map_or(0, |at| at + 1));
            format!("{before}{}", if level.eq_ignore_ascii_case("warning") { "warn" } else { level })
        };
        let mut parts: Vec<_> =
            text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(normalized).collect();
        // Any other word would be taken as a module name, which silences everything else.
        let is_known = |part: &String| match part.split([':', '[', '=']).next().unwrap_or_default() {
            name if name.starts_with("flumen") => crate::log_targets::is_crate_prefix(name),
            _ => is_level(part) || part.contains('='),
        };
        let are_known = !parts.is_empty() && parts.iter().all(is_known);
        if !parts.iter().any(|part| is_level(part)) {
            parts.insert(0, "error".to_owned());
        }
        let filter = parts.join(",");
        if are_known && tracing_subscriber::EnvFilter::builder().parse(&filter).is_ok() {
            Ok(filter)
        } else {
            Err(invalid_value(
                text,
                "error, warn, info, debug or trace, or a list such as info,flumen_log=debug",
            ))
        }
    }
    fn literal(value: &String) -> String {
        quoted(value)
    }
}

/// The CPUs that run the shards.
pub(super) struct CoreList;

impl ValueType<Cores> for CoreList {
    const NAME: &'static str = "list or \"auto\"";
    fn parse(text: &str) -> Result<Cores, String> {
        if text.trim() == "auto" {
            return Ok(Cores::Auto);
        }
        let invalid_value = || {
            invalid_value(text, "\"auto\", or a list of CPUs without duplicates, such as [2, 3] or \"0-3,6\"")
        };
        let mut list = Vec::new();
        for part in text.split(',') {
            let (from, to) = part.split_once('-').unwrap_or((part, part));
            let from: usize = from.trim().parse().map_err(|_| invalid_value())?;
            let to: usize = to.trim().parse().map_err(|_| invalid_value())?;
            if from > to || to >= PROCESSORS_MAX {
                return Err(invalid_value());
            }
            list.extend(from..=to);
        }
        let mut sorted = list.clone();
        sorted.sort_unstable();
        sorted.dedup();
        if sorted.len() == list.len() { Ok(Cores::List(list)) } else { Err(invalid_value()) }
    }
    fn literal(value: &Cores) -> String {
        match value {
            Cores::Auto => quoted("auto"),
            Cores::List(list) => {
                let numbers: Vec<String> = list.iter().map(usize::to_string).collect();
                format!("[{}]", numbers.join(", "))
            }
        }
    }
}

/// The size of the kernel's CPU mask. A larger CPU number is a typo.
const PROCESSORS_MAX: usize = 8192;

/// The number of shards in a new data directory.
pub(super) struct Shards;

impl ValueType<Option<u16>> for Shards {
    const NAME: &'static str = "number or \"auto\"";
    fn parse(text: &str) -> Result<Option<u16>, String> {
        if text.trim() == "auto" {
            return Ok(None);
        }
        let number = text.trim().parse().ok().filter(|&n| n > 0);
        number.map(Some).ok_or_else(|| invalid_value(text, "\"auto\" or a number from 1 to 65535"))
    }
    fn literal(value: &Option<u16>) -> String {
        value.map_or_else(|| quoted("auto"), |number| number.to_string())
    }
}

/// A type whose values are written as keywords.
pub(super) trait Enumerated: Copy + PartialEq + Sized + 'static {
    /// The list of keywords, as shown to users.
    const NAME: &'static str;
    /// Each keyword with its value.
    const ALL: &'static [(&'static str, Self)];
}

impl Enumerated for CpuProfile {
    const NAME: &'static str = "balanced or latency";
    const ALL: &'static [(&'static str, Self)] =
        &[("balanced", CpuProfile::Balanced), ("latency", CpuProfile::Latency)];
}

impl Enumerated for ConsoleChoice {
    const NAME: &'static str = "auto, on or off";
    const ALL: &'static [(&'static str, Self)] = &[
        ("auto", Self::Auto),
        ("on", Self::On),
        ("off", Self::Off),
        ("true", Self::On),
        ("false", Self::Off),
    ];
}

impl Enumerated for StoreCredentials {
    const NAME: &'static str = "auto, instance or container";
    const ALL: &'static [(&'static str, Self)] =
        &[("auto", Self::Auto), ("instance", Self::Instance), ("container", Self::Container)];
}

impl Enumerated for LogFormat {
    const NAME: &'static str = "text or json";
    const ALL: &'static [(&'static str, Self)] = &[("text", LogFormat::Text), ("json", LogFormat::Json)];
}

impl Enumerated for BackendChoice {
    const NAME: &'static str = "auto, ring, glommio or plain";
    const ALL: &'static [(&'static str, Self)] = &[
        ("auto", BackendChoice::Auto),
        ("ring", BackendChoice::Ring),
        ("glommio", BackendChoice::Glommio),
        ("plain", BackendChoice::Plain),
    ];
}

impl Enumerated for DurableChoice {
    const NAME: &'static str = "auto, dsync or flush";
    const ALL: &'static [(&'static str, Self)] =
        &[("auto", DurableChoice::Auto), ("dsync", DurableChoice::Dsync), ("flush", DurableChoice::Flush)];
}

/// One of a fixed set of keywords.
pub(super) struct OneOf;

impl<T: Enumerated> ValueType<T> for OneOf {
    const NAME: &'static str = T::NAME;
    fn parse(text: &str) -> Result<T, String> {
        let found = T::ALL.iter().find(|(word, _)| *word == text.trim());
        found.map(|(_, value)| *value).ok_or_else(|| invalid_value(text, T::NAME))
    }
    fn literal(value: &T) -> String {
        let (word, _) =
            T::ALL.iter().find(|(_, candidate)| candidate == value).expect("every value has a keyword");
        quoted(word)
    }
}
