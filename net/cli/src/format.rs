//! Output formats for records: the value alone, a template, or JSON. In JSON, bytes that are not UTF-8 appear
//! as `{"hex": "…"}`.

use crate::args::values::unescaped;
use crate::print::{escape, units};
use flumen_client::Record;
use serde::{Serialize, Serializer};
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

fn write_field(field: char, record: &Record, to: Destination, out: &mut impl Write) -> io::Result<()> {
    match field {
        't' => write!(out, "{}", record.topic),
        'p' => write!(out, "{}", record.partition),
        'o' => write!(out, "{}", record.offset),
        'k' => to.write(record.key.as_deref().unwrap_or_default(), out),
        'v' | 's' => to.write(record.value.as_deref().unwrap_or_default(), out),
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
                let hex = flumen_model::hex::encode(self.0);
                Hex { hex }.serialize(serializer)
            }
        }
    }
}

#[derive(Serialize)]
struct Line<'a> {
    topic: &'a str,
    partition: u32,
    offset: u64,
    timestamp: i64,
    key: Option<Text<'a>>,
    value: Option<Text<'a>>,
    headers: Vec<HeaderLine<'a>>,
}

#[derive(Serialize)]
struct HeaderLine<'a> {
    key: Text<'a>,
    value: Option<Text<'a>>,
}

impl Format {
    /// Writes a record and a line break. It is generic, so the optimized `flumen` crate compiles it.
    pub fn write(&self, record: &Record, to: Destination, out: &mut impl Write) -> io::Result<()> {
        match self {
            Format::Value => to.write(record.value.as_deref().unwrap_or_default(), out)?,
            Format::Json => match to {
                Destination::Pipe => serde_json::to_writer(&mut *out, &line(record))?,
                // JSON itself escapes neither C1 nor bidirectional controls.
                Destination::Terminal => to.write(&serde_json::to_vec(&line(record))?, out)?,
            },
            Format::Template(pieces) => {
                return pieces.iter().try_for_each(|(text, field)| {
                    out.write_all(text.as_bytes())?;
                    write_field(*field, record, to, out)
                });
            }
        }
        out.write_all(b"\n")
    }
}

#[inline]
fn line(record: &Record) -> Line<'_> {
    let headers = record.headers.iter();
    Line {
        topic: &record.topic,
        partition: record.partition.0,
        offset: record.offset.0,
        timestamp: record.timestamp.0,
        key: record.key.as_deref().map(Text),
        value: record.value.as_deref().map(Text),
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
