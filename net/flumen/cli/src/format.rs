//! Output formats for records: the value alone, a template, or JSON. In JSON, bytes that are not UTF-8 appear
//! as `{"hex": "…"}`.

use crate::args::values::unescaped;
use crate::print::{escape, units};
use flumen_client::Record;
use flumen_schemas::Decoded;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use std::io::{self, IsTerminal, Write};
use std::str::FromStr;

/// The output format of a record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// The raw value. A tombstone is an empty line.
    #[default]
    Value,
    /// One JSON object.
    Json,
    /// Literal text pieces, each followed by the field with this letter.
    Template(Vec<(String, char)>),
}

impl FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Format, String> {
        let invalid = || {
            "must be value, json, or a template with any of %t %p %o %k %v %h %d %T (%% is a percent sign)"
                .to_owned()
        };
        match text {
            "value" => return Ok(Format::Value),
            "json" => return Ok(Format::Json),
            _ if !text.contains('%') => return Err(invalid()),
            _ => {}
        }
        let text = unescaped(text);
        let mut pieces = Vec::new();
        let mut rest = text.strip_suffix('\n').unwrap_or(&text);
        while let Some((before, after)) = rest.split_once('%') {
            let field =
                after.chars().next().filter(|field| "tpokvshdT%".contains(*field)).ok_or_else(invalid)?;
            pieces.push((before.to_owned(), field));
            rest = &after[1..];
        }
        pieces.push((rest.to_owned(), '\n'));
        Ok(Format::Template(pieces))
    }
}

/// Where formatted records go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    /// A pipe or file, which gets the exact bytes.
    Pipe,
    /// A terminal, which a record must not be able to control.
    Terminal,
}

impl Destination {
    /// The kind of this process's standard output.
    pub fn of_stdout() -> Destination {
        if io::stdout().is_terminal() { Destination::Terminal } else { Destination::Pipe }
    }

    /// Writes bytes that a producer chose.
    fn write(self, bytes: &[u8], out: &mut impl Write) -> io::Result<()> {
        match self {
            Destination::Pipe => out.write_all(bytes),
            Destination::Terminal => bytes.utf8_chunks().try_for_each(|chunk| {
                out.write_all(escape::lines(chunk.valid()).as_bytes())?;
                chunk.invalid().iter().try_for_each(|byte| write!(out, "\\x{byte:02x}"))
            }),
        }
    }
}

/// The outcome of decoding a record's key and value. Each is `None` if it names no schema.
#[derive(Debug, Default)]
pub struct DecodedRecord {
    /// The key.
    pub key: Option<Decoded>,
    /// The value.
    pub value: Option<Decoded>,
}

fn json_of(decoded: Option<&Decoded>) -> Option<&str> {
    decoded?.json.as_deref().ok()
}

/// The JSON of a part if it was decoded, and otherwise its bytes.
fn shown<'a>(raw: Option<&'a [u8]>, decoded: Option<&'a Decoded>) -> &'a [u8] {
    json_of(decoded).map(str::as_bytes).or(raw).unwrap_or_default()
}

fn write_field(
    field: char,
    record: &Record,
    decoded: &DecodedRecord,
    to: Destination,
    out: &mut impl Write,
) -> io::Result<()> {
    match field {
        't' => write!(out, "{}", record.topic),
        'p' => write!(out, "{}", record.partition),
        'o' => write!(out, "{}", record.offset),
        'k' => to.write(shown(record.key.as_deref(), decoded.key.as_ref()), out),
        'v' | 's' => to.write(shown(record.value.as_deref(), decoded.value.as_ref()), out),
        'h' => {
            let pairs = record
                .headers
                .iter()
                .map(|one| [&one.key, one.value.as_deref().unwrap_or_default()].join(&b'='));
            to.write(&pairs.collect::<Vec<_>>().join(&b','), out)
        }
        'd' => write!(out, "{}", units::time(record.timestamp)),
        'T' => write!(out, "{}", record.timestamp.0),
        itself => write!(out, "{itself}"),
    }
}

/// Bytes as a JSON string, or as `{"hex": "…"}` if they are not UTF-8.
struct Text<'a>(&'a [u8]);

impl Serialize for Text<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Hex {
            hex: String,
        }
        match std::str::from_utf8(self.0) {
            Ok(text) => serializer.serialize_str(text),
            Err(_) => {
                let hex = flumen_model::HEX.encode(self.0);
                Hex { hex }.serialize(serializer)
            }
        }
    }
}

/// A key or a value.
#[derive(Serialize)]
#[serde(untagged)]
enum Content<'a> {
    Raw(Text<'a>),
    Decoded(&'a RawValue),
}

impl<'a> Content<'a> {
    fn of(raw: Option<&'a [u8]>, decoded: Option<&'a Decoded>) -> Option<Content<'a>> {
        match json_of(decoded).and_then(|json| serde_json::from_str(json).ok()) {
            Some(json) => Some(Content::Decoded(json)),
            None => raw.map(|bytes| Content::Raw(Text(bytes))),
        }
    }
}

#[derive(Serialize)]
struct Line<'a> {
    topic: &'a str,
    partition: u32,
    offset: u64,
    timestamp: i64,
    key: Option<Content<'a>>,
    value: Option<Content<'a>>,
    headers: Vec<HeaderLine<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_schema: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_error: Option<&'a String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_schema: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_error: Option<&'a String>,
}

#[derive(Serialize)]
struct HeaderLine<'a> {
    key: Text<'a>,
    value: Option<Text<'a>>,
}

impl Format {
    /// Writes a record and a line break. It is generic, so the optimized `flumen` crate compiles it.
    pub fn write(&self, record: &Record, to: Destination, out: &mut impl Write) -> io::Result<()> {
        self.write_decoded(record, &DecodedRecord::default(), to, out)
    }

    /// Like [`Format::write`], with JSON in place of each part that was decoded.
    pub fn write_decoded(
        &self,
        record: &Record,
        decoded: &DecodedRecord,
        to: Destination,
        out: &mut impl Write,
    ) -> io::Result<()> {
        match self {
            Format::Value => to.write(shown(record.value.as_deref(), decoded.value.as_ref()), out)?,
            Format::Json => match to {
                Destination::Pipe => serde_json::to_writer(&mut *out, &line(record, decoded))?,
                // JSON itself escapes neither C1 nor bidirectional controls.
                Destination::Terminal => to.write(&serde_json::to_vec(&line(record, decoded))?, out)?,
            },
            Format::Template(pieces) => {
                return pieces.iter().try_for_each(|(text, field)| {
                    out.write_all(text.as_bytes())?;
                    write_field(*field, record, decoded, to, out)
                });
            }
        }
        out.write_all(b"\n")
    }
}

#[inline]
fn line<'a>(record: &'a Record, decoded: &'a DecodedRecord) -> Line<'a> {
    let (key, value) = (decoded.key.as_ref(), decoded.value.as_ref());
    let headers = record.headers.iter();
    Line {
        topic: &record.topic,
        partition: record.partition.0,
        offset: record.offset.0,
        timestamp: record.timestamp.0,
        key: Content::of(record.key.as_deref(), key),
        value: Content::of(record.value.as_deref(), value),
        key_schema: key.map(|key| key.schema.to_string()),
        key_error: key.and_then(|key| key.json.as_ref().err()),
        value_schema: value.map(|value| value.schema.to_string()),
        value_error: value.and_then(|value| value.json.as_ref().err()),
        headers: headers
            .map(|header| HeaderLine { key: Text(&header.key), value: header.value.as_deref().map(Text) })
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use flumen_client::Header;
    use flumen_model::{Offset, PartitionNumber, UnixMillis};

    fn record() -> Record {
        Record {
            topic: "orders".into(),
            partition: PartitionNumber(2),
            offset: Offset(7),
            timestamp: UnixMillis(1_772_366_400_250),
            key: Some(Bytes::from_static(b"k\"")),
            value: Some(Bytes::from_static(b"\xff\x00")),
            headers: vec![
                Header { key: Bytes::from_static(b"h"), value: None },
                Header { key: Bytes::from_static(b"h"), value: Some(Bytes::from_static(b"")) },
            ],
        }
    }

    fn written(format: Format, record: &Record) -> Vec<u8> {
        let mut out = Vec::new();
        format.write(record, Destination::Pipe, &mut out).unwrap();
        out
    }

    #[test]
    fn a_value_is_printed_unchanged() {
        assert_eq!(written(Format::Value, &record()), b"\xff\x00\n");
        assert_eq!(written(Format::Value, &Record { value: None, ..record() }), b"\n");
    }

    #[test]
    fn json_distinguishes_null_empty_and_binary() {
        let line = written(Format::Json, &record());
        let expected = concat!(
            r#"{"topic":"orders","partition":2,"offset":7,"timestamp":1772366400250,"key":"k\"","#,
            r#""value":{"hex":"ff00"},"headers":[{"key":"h","value":null},{"key":"h","value":""}]}"#,
            "\n"
        );
        assert_eq!(String::from_utf8(line).unwrap(), expected);
        let bare =
            Record { key: None, value: Some(Bytes::from_static(b"")), headers: Vec::new(), ..record() };
        let json: serde_json::Value = serde_json::from_slice(&written(Format::Json, &bare)).unwrap();
        assert_eq!((&json["key"], &json["value"]), (&serde_json::Value::Null, &serde_json::json!("")));
    }
}
