//! The configuration file reader. It flattens TOML into entries of dotted key, value text and line number;
//! `keys.rs` gives them their meaning. No other module parses TOML.

use flumen_model::{Code, Error, Result};
use std::borrow::Cow;
use std::path::Path;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// The separator of data directories, whose names may contain commas.
pub const PATH_SEPARATOR: &str = "\0";

/// The text between the elements of a key's list.
fn separator(key: &str) -> &'static str {
    match key {
        "data" | "tiering.folders" => PATH_SEPARATOR,
        "tls_super_users" => ";",
        _ => ",",
    }
}

/// One value in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// The dotted key, such as `topic.retention.ms`.
    pub(super) path: String,
    /// The value as text. List elements are joined by [`separator`].
    pub(super) text: String,
    /// The key's line number, starting at 1.
    pub(super) line: usize,
}

/// Reads the file with `std::fs`, because no I/O backend exists yet.
pub(super) fn read(path: &Path) -> Result<String> {
    let name = path.display().to_string();
    let bytes = std::fs::read(path).map_err(|error| {
        Error::new(
            Code::InvalidSetting,
            format!("failed to read the configuration file {name}: {error}; check --config"),
        )
    })?;
    flumen_model::text::decode(&bytes)
        .map(String::from)
        .map_err(|invalid| Error::new(Code::InvalidSetting, format!("{name}: {invalid}")))
}

/// Finds a hard-to-see character, as pasted from a web page or word processor, on the line of a syntax error.
fn lookalike_character(text: &str, at: usize) -> Option<String> {
    let line = text.get(..at)?.matches('\n').count();
    let (found, what) = text.lines().nth(line)?.chars().find_map(|one| match one {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => Some((one, "a no-break space")),
        '\u{2000}'..='\u{200d}' | '\u{3000}' => Some((one, "a typographic space")),
        '\u{2018}'..='\u{201e}' => Some((one, "a typographic quote")),
        _ => None,
    })?;
    Some(format!("line {} has {what} (U+{:04X}); replace it with a plain one", line + 1, u32::from(found)))
}

/// Recognizes a line of `server.properties`. A syntax error would quote its value, which may be a password.
fn kafka_property(text: &str, at: usize) -> Option<String> {
    let line = text.get(..at)?.matches('\n').count();
    let name = text.lines().nth(line)?.split_once('=')?.0.trim();
    let advice = match crate::kafka_names::lookup(name) {
        Some((_, equivalent)) => equivalent.advice(),
        None if ["listener.", "sasl.", "ssl."].iter().any(|prefix| name.starts_with(prefix)) => {
            "remove it".to_owned()
        }
        None => return None,
    };
    Some(format!("line {} has a setting of Kafka; {advice}; see `flumen config import`", line + 1))
}

/// The error for a setting of the schema registry. The parser's own quotes the line, which may hold a password.
fn registry_line(text: &str, at: usize, cause: &str) -> Option<String> {
    let number = text.get(..at)?.matches('\n').count();
    let is_registry = text.lines().nth(number)?.contains("schema_registry");
    is_registry.then(|| format!("line {}: {cause}", number + 1))
}

/// Parses the text of a file. `file` is its name, for error messages.
pub(super) fn entries(file: &str, text: &str) -> Result<Vec<Entry>> {
    let invalid = |message: String| Error::new(Code::InvalidSetting, format!("{file}: {message}"));
    let table = DeTable::parse(text).map_err(|error| {
        let hidden = error.span().and_then(|span| {
            kafka_property(text, span.start)
                .or_else(|| registry_line(text, span.start, error.message()))
                .or_else(|| lookalike_character(text, span.start))
        });
        invalid(hidden.unwrap_or_else(|| error.to_string().trim_end().to_owned()))
    })?;
    let mut entries = Vec::new();
    flatten(text, "", table.get_ref(), &mut entries).map_err(invalid)?;
    entries.sort_by_key(|entry| entry.line);
    Ok(entries)
}

/// Removes TOML quotes and brackets that a shell, unit file or other file left on a value: `"0s"` becomes 0s,
/// and `["a", 'b']` becomes a,b. Other text is unchanged.
pub fn unquoted(text: &str) -> Cow<'_, str> {
    unquoted_for("", text)
}

/// [`unquoted`] for the value of a configuration key.
pub(super) fn unquoted_for<'a>(key: &str, text: &'a str) -> Cow<'a, str> {
    if !text.trim_start().starts_with(['"', '\'', '[']) {
        return text.into();
    }
    // Parse it as a list, since it may be several comma-separated values.
    let list = format!("[{text}]");
    let value = DeValue::parse(&list).ok().and_then(|value| scalar(value.get_ref(), separator(key)));
    value.map_or(text.into(), Cow::Owned)
}

fn flatten(
    text: &str,
    above: &str,
    table: &DeTable<'_>,
    entries: &mut Vec<Entry>,
) -> std::result::Result<(), String> {
    for (name, value) in table {
        let path =
            if above.is_empty() { name.get_ref().to_string() } else { format!("{above}.{}", name.get_ref()) };
        if let DeValue::Table(below) = value.get_ref() {
            flatten(text, &path, below, entries)?;
            continue;
        }
        let line = line_of(text, name);
        let value = scalar(value.get_ref(), separator(&path)).ok_or_else(|| {
            format!("line {line}: {path} must be text, a number, true or false, or a list of them")
        })?;
        entries.push(Entry { path, text: value, line });
    }
    Ok(())
}

fn line_of<T>(text: &str, spanned: &Spanned<T>) -> usize {
    1 + text.as_bytes()[..spanned.span().start.min(text.len())].iter().filter(|&&byte| byte == b'\n').count()
}

fn scalar(value: &DeValue<'_>, separator: &str) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) if number.radix() == 10 => Some(number.as_str().to_owned()),
        DeValue::Integer(number) => {
            i128::from_str_radix(number.as_str(), number.radix()).ok().map(|n| n.to_string())
        }
        DeValue::Boolean(switch) => Some(switch.to_string()),
        DeValue::Array(list) => {
            let parts: Option<Vec<String>> =
                list.iter().map(|part| scalar(part.get_ref(), separator)).collect();
            parts.map(|parts| parts.join(separator))
        }
        DeValue::Float(_) | DeValue::Datetime(_) | DeValue::Table(_) => None,
    }
}
