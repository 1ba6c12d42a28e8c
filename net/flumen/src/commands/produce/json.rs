//! The input of `flumen produce --format json`: one object per line, as `flumen consume --json` prints it.

use bytes::Bytes;
use flumen_client::{Header, NewRecord};
use flumen_model::node::limits::ORDINARY_BATCH_BYTES_MAX;
use flumen_model::{Code, Error, HEX, PartitionNumber, Result, UnixMillis};
use serde::de::{self, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt;

/// JSON takes six bytes for a control character, and some more for the topic and the field names.
pub(super) const LINE_BYTES_MAX: usize = 6 * ORDINARY_BATCH_BYTES_MAX + 1024;
/// A record of 64 MiB, the most that `flumen consume` decompresses, in hexadecimal.
pub(super) const COMPRESSED_LINE_BYTES_MAX: usize = 2 * 16 * ORDINARY_BATCH_BYTES_MAX + 1024;
/// The parser's errors quote the input, which can be megabytes.
const CAUSE_CHARS_MAX: usize = 200;

/// Unknown fields and a missing value are refused. Otherwise any other JSON would become tombstones.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    #[serde(default, rename = "topic")]
    _topic: IgnoredAny,
    #[serde(default, rename = "offset")]
    _offset: IgnoredAny,
    partition: Option<u32>,
    timestamp: Option<i64>,
    key: Option<Text>,
    // Naming the function makes the field required, although it may be null.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<Text>,
    headers: Option<Vec<HeaderLine>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HeaderLine {
    key: Text,
    value: Option<Text>,
}

/// Bytes from a JSON string, or from `{"hex": "…"}`.
struct Text(Bytes);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Text, D::Error> {
        deserializer.deserialize_any(TextVisitor)
    }
}

struct TextVisitor;

impl<'de> Visitor<'de> for TextVisitor {
    type Value = Text;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(r#"a string, or bytes such as {"hex": "ff00"}"#)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> std::result::Result<Text, E> {
        Ok(Text(Bytes::copy_from_slice(text.as_bytes())))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> std::result::Result<Text, A::Error> {
        if map.next_key::<String>()?.as_deref() == Some("hex")
            && let Ok(bytes) = HEX.decode(map.next_value::<String>()?.as_bytes())
            && map.next_key::<IgnoredAny>()?.is_none()
        {
            return Ok(Text(bytes.into()));
        }
        Err(de::Error::invalid_value(de::Unexpected::Other("object"), &self))
    }
}

/// Parses a line. The partition of `flags` overrides the line's, its key replaces a null key, and its headers
/// follow the line's.
pub(super) fn record(line: &[u8], flags: &NewRecord, keeps_partition: bool) -> Result<NewRecord> {
    // serde would also read an array, as the fields in their order.
    if !line.trim_ascii_start().starts_with(b"{") {
        return Err(invalid("the line is not a JSON object"));
    }
    let line: Line = serde_json::from_slice(line).map_err(|error| {
        if let Some(message) = explain_fields(line) {
            return Error::new(Code::InvalidRequest, message);
        }
        // The parser sees one line at a time, so its line number would contradict the caller's.
        invalid(&error.to_string().replace(" at line 1 column ", " at column "))
    })?;
    let headers = line.headers.into_iter().flatten();
    let headers = headers.map(|header| Header { key: header.key.0, value: header.value.map(|text| text.0) });
    Ok(NewRecord {
        topic: flags.topic.clone(),
        partition: flags.partition.or(line.partition.filter(|_| keeps_partition).map(PartitionNumber)),
        key: line.key.map(|text| text.0).or_else(|| flags.key.clone()),
        value: line.value.map(|text| text.0),
        headers: headers.chain(flags.headers.iter().cloned()).collect(),
        timestamp: line.timestamp.map(UnixMillis),
    })
}

/// The cause and the remedy for a line that is JSON, but whose key or value is no text.
fn explain_fields(line: &[u8]) -> Option<String> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(line).ok()?;
    if fields.contains_key("key_schema") || fields.contains_key("value_schema") {
        let message = "the line is from `flumen consume --decode`, and lacks the record's bytes; save the records \
            without --decode";
        return Some(message.to_owned());
    }
    let is_nested = |name: &&str| {
        fields.get(*name).is_some_and(|json| {
            !json.get().contains("\"hex\"") && serde_json::from_str::<Option<Text>>(json.get()).is_err()
        })
    };
    let name = ["value", "key"].into_iter().find(is_nested)?;
    Some(format!(
        "its {name} must be a string; to store JSON as text, pipe the input through `jq -c '.{name} |= tojson'`, or \
         omit --format to store each whole line"
    ))
}

/// Whether a line looks like the output of `flumen consume --json`.
pub(super) fn is_saved_record(line: &[u8]) -> bool {
    serde_json::from_slice::<Line>(line)
        .is_ok_and(|line| line.partition.is_some() && line.timestamp.is_some())
}

fn invalid(cause: &str) -> Error {
    let message = format!(
        "{cause:.CAUSE_CHARS_MAX$}; give one object per line as `flumen consume --json` prints it; \
         `jq -c .` joins indented objects, and `jq -c '.[]'` splits an array"
    );
    Error::new(Code::InvalidRequest, message)
}
