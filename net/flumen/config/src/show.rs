//! Output of the key table: the effective configuration and the sample file. Both are TOML that parses back
//! to the same values.

use super::keys::{Key, keys};
use super::{Config, LoadedConfig, Source};
use serde::Serialize;
use std::fmt::Write as _;

/// Maximum line length of the sample file.
const COLUMNS: usize = 100;

/// The output of `flumen config`: a TOML file with every key, and a comment with each value's source and
/// description.
pub fn effective_text(loaded: &LoadedConfig) -> String {
    let keys = keys();
    let rows: Vec<(String, String, &Key)> = keys
        .iter()
        .map(|key| {
            let value = format!("{} = {}", key.name, key.literal(&loaded.config));
            (value, source_name(&loaded.source(&key.path())), key)
        })
        .collect();
    let values = rows.iter().map(|(value, ..)| value.chars().count()).max().unwrap_or(0);
    let sources = rows.iter().map(|(_, source, _)| source.chars().count()).max().unwrap_or(0);
    let mut out = String::new();
    let mut table = "";
    for (value, source, key) in rows {
        if key.table != table {
            table = key.table;
            let _ = writeln!(out, "\n[{table}]");
        }
        let _ = writeln!(out, "{value:values$}  # {source:sources$}  {}", key.meaning);
    }
    out
}

fn source_name(source: &Source) -> String {
    match source {
        Source::Default => "default".to_owned(),
        Source::File(line) => format!("line {line}"),
        Source::Flag(flag) => flag.clone(),
    }
}

/// The keys whose values differ, with the values from `now`: `key = value, key = value`.
pub fn differences(before: &Config, now: &Config) -> String {
    let keys = keys();
    let changed = keys.iter().filter(|key| key.literal(before) != key.literal(now));
    changed.map(|key| format!("{} = {}", key.path(), key.literal(now))).collect::<Vec<_>>().join(", ")
}

/// One key of `flumen --json config`.
#[derive(Serialize)]
struct Row<'a> {
    name: String,
    value: serde_json::Value,
    source: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    line: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    flag: Option<String>,
    #[serde(rename = "type")]
    kind: &'a str,
    default: serde_json::Value,
    meaning: &'a str,
}

/// The output of `flumen --json config`: each key with its value, source, type, default and description.
pub fn effective_json(loaded: &LoadedConfig) -> String {
    let defaults = Config::default();
    let keys = keys();
    let rows: Vec<Row<'_>> = keys
        .iter()
        .map(|key| {
            let source = loaded.source(&key.path());
            Row {
                name: key.path(),
                value: json(&key.literal(&loaded.config)),
                source: match source {
                    Source::Default => "default",
                    Source::File(_) => "file",
                    Source::Flag(_) => "flag",
                },
                line: if let Source::File(line) = source { Some(line) } else { None },
                flag: if let Source::Flag(flag) = source { Some(flag) } else { None },
                kind: key.kind,
                default: json(&key.literal(&defaults)),
                meaning: key.meaning,
            }
        })
        .collect();
    let mut text = serde_json::to_string_pretty(&rows).expect("plain values serialize as JSON");
    text.push('\n');
    text
}

/// A TOML literal as JSON.
fn json(literal: &str) -> serde_json::Value {
    let parsed: Result<toml::Table, _> = toml::from_str(&format!("value = {literal}"));
    let value = parsed.ok().and_then(|table| serde_json::to_value(&table["value"]).ok());
    value.unwrap_or_else(|| literal.into())
}

/// The sample file: every key with its description and its default. Defaults are commented out with a `#`
/// that no space follows.
pub fn sample() -> String {
    let defaults = Config::default();
    let mut out = String::from(
        "# The configuration of a Flumen node. Every key is listed with its default, commented out; \
         uncomment\n\
         # a key to change it. Flags of `flumen start` override this file. Sizes take B, KiB, MiB, GiB and \
         TiB;\n\
         # durations take ms, s, m, h, d and w. `flumen config --config FILE` prints the effective values\n\
         # and their sources.\n",
    );
    let mut table = "";
    for key in keys() {
        if key.table != table {
            table = key.table;
            let about = match table {
                "tiering" => "Tiered storage. `flumen tiering set URL` sets the object store.",
                "topic" => {
                    "Defaults for topic settings. A topic can override them (`flumen topic create --set`)."
                }
                _ => {
                    "Limits of this node. Unset limits are lowered to fit the machine; the log shows \
                     the result."
                }
            };
            let _ = write!(out, "\n# {about}\n[{table}]\n");
        }
        out.push('\n');
        for line in wrapped(key.meaning, COLUMNS - 2) {
            let _ = writeln!(out, "# {line}");
        }
        let _ = writeln!(out, "# Type: {}.", key.kind);
        let _ = writeln!(out, "#{} = {}", key.name, key.literal(&defaults));
    }
    out
}

/// Wraps text into lines of at most `columns` characters.
fn wrapped(text: &str, columns: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count() + 1 + word.chars().count() <= columns => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}
