//! What the console shows of a record, and which records a search matches.

use super::SharedDecoder;
use flumen_model::records::Record;
use flumen_model::{Code, Error, HEX, Result};
use flumen_schemas::{Decoded, Part};
use regex::bytes::{Regex, RegexBuilder};
use serde::Serialize;
use std::cell::{LazyCell, OnceCell};
use std::collections::BTreeSet;

/// What is shown of a record.
const VALUE_BYTES_MAX: usize = 8 << 10;
const KEY_BYTES_MAX: usize = 256;
const HEADERS_MAX: usize = 16;

/// The beginning of some bytes, as text if they are text, and otherwise in hexadecimal.
#[derive(Serialize)]
struct Excerpt {
    text: String,
    bytes: usize,
    is_hex: bool,
    is_cut: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    decoded: Option<Box<DecodedExcerpt>>,
}

/// The beginning of the JSON of a key or value with a schema, or why it has none.
#[derive(Serialize)]
struct DecodedExcerpt {
    schema: String,
    json: Option<Excerpt>,
    error: Option<String>,
}

impl Excerpt {
    fn of(bytes: &[u8], limit: usize) -> Excerpt {
        let text = as_text(bytes);
        let shown = text.map_or_else(
            || HEX.encode(&bytes[..limit.min(bytes.len())]),
            |text| text[..text.floor_char_boundary(limit)].to_owned(),
        );
        Excerpt {
            text: shown,
            bytes: bytes.len(),
            is_hex: text.is_none(),
            is_cut: bytes.len() > limit,
            decoded: None,
        }
    }

    fn with_decoded(bytes: &[u8], decoded: Option<&Decoded>, limit: usize) -> Excerpt {
        let decoded = decoded.map(|Decoded { schema, json }| {
            Box::new(DecodedExcerpt {
                schema: schema.to_string(),
                json: json.as_ref().ok().map(|json| Excerpt::of(json.as_bytes(), limit)),
                error: json.as_ref().err().cloned(),
            })
        });
        Excerpt { decoded, ..Excerpt::of(bytes, limit) }
    }
}

fn as_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'))
}

/// Whether a key is the typed one. A binary key is typed as it is shown, with or without the word `hex`.
fn is_key(stored: &[u8], typed: &str) -> bool {
    let digits = typed.trim().trim_start_matches("hex ").trim_start_matches("0x");
    stored == typed.as_bytes()
        || (digits.len() == 2 * stored.len()
            && as_text(stored).is_none()
            && HEX.encode(stored).eq_ignore_ascii_case(digits))
}

/// Whether a decoded key is the typed one. A string needs no quotes.
fn is_decoded_key(json: &str, typed: &str) -> bool {
    json == typed.trim() || serde_json::from_str::<String>(json).is_ok_and(|text| text == typed)
}

fn json_of(decoded: &Option<Decoded>) -> Option<&str> {
    decoded.as_ref()?.json.as_deref().ok()
}

#[derive(Serialize)]
pub(super) struct Row {
    pub(super) partition: u32,
    pub(super) offset: u64,
    pub(super) time_ms: i64,
    key: Option<Excerpt>,
    value: Option<Excerpt>,
    headers: Vec<(Excerpt, Option<Excerpt>)>,
    more_headers: usize,
}

impl Row {
    fn of(partition: u32, mut record: Record<'_>, key: Option<&Decoded>, value: Option<&Decoded>) -> Row {
        let short = |bytes| Excerpt::of(bytes, KEY_BYTES_MAX);
        Row {
            partition,
            offset: record.offset.0,
            time_ms: record.timestamp.0,
            key: record.key.map(|bytes| Excerpt::with_decoded(bytes, key, KEY_BYTES_MAX)),
            value: record.value.map(|bytes| Excerpt::with_decoded(bytes, value, VALUE_BYTES_MAX)),
            headers: record
                .headers
                .by_ref()
                .take(HEADERS_MAX)
                .map(|header| (short(header.key), header.value.map(short)))
                .collect(),
            more_headers: record.headers.count(),
        }
    }
}

/// The pattern for a character in either case, and as JSON may escape it. The regex crate is built without
/// Unicode tables, and folds only ASCII.
fn spellings(char: char) -> String {
    let literal = regex::escape(&char.to_string());
    match char {
        '"' | '\\' | '/' => format!(r"\\?{literal}"),
        // Go and Gson escape these too.
        '<' | '>' | '&' | '\'' | '=' => format!("(?:{literal}|{})", json_escape(&char.to_string())),
        _ if char.is_ascii() => literal,
        _ => {
            let cases = BTreeSet::from([
                char.to_string(),
                char.to_lowercase().to_string(),
                char.to_uppercase().to_string(),
                // The Greek sigma has another small form at the end of a word.
                if matches!(char, 'Σ' | 'σ') { 'ς' } else { char }.to_string(),
            ]);
            format!(
                "(?:{})",
                Vec::from_iter(cases.iter().map(|text| format!("{text}|{}", json_escape(text)))).join("|")
            )
        }
    }
}

/// The pattern for a text's `\u` escapes.
fn json_escape(text: &str) -> String {
    text.encode_utf16().map(|unit| format!(r"\\u{unit:04x}")).collect()
}

/// The conditions of a search.
pub(super) struct Filter<'a> {
    key: Option<&'a str>,
    text: Option<Regex>,
    decoder: &'a SharedDecoder,
    /// Why the first record that did not match could be searched only as raw bytes.
    pub(super) undecoded: OnceCell<String>,
}

impl<'a> Filter<'a> {
    pub(super) fn new(
        key: Option<&'a str>,
        text: Option<&str>,
        decoder: &'a SharedDecoder,
    ) -> Result<Filter<'a>> {
        let compile = |text: &str| {
            RegexBuilder::new(&String::from_iter(text.chars().map(spellings)))
                .unicode(false)
                .case_insensitive(true)
                .size_limit(1 << 20)
                .build()
        };
        let too_long =
            |_| Error::new(Code::InvalidRequest, "the search text is too long; search for a part of it");
        Ok(Filter {
            key,
            text: text.map(compile).transpose().map_err(too_long)?,
            decoder,
            undecoded: OnceCell::new(),
        })
    }

    /// The row of a record that matches, as it is stored or as it is decoded.
    pub(super) fn select(&self, partition: u32, record: Record<'_>) -> Option<Row> {
        let key = LazyCell::new(|| self.decoder.decode(&record, Part::Key));
        let value = LazyCell::new(|| self.decoder.decode(&record, Part::Value));
        if let Some(typed) = self.key
            && !record.key.is_some_and(|stored| is_key(stored, typed))
            && !json_of(&key).is_some_and(|json| is_decoded_key(json, typed))
        {
            self.note_failure(&key);
            return None;
        }
        if let Some(text) = &self.text {
            let headers = record.headers.flat_map(|header| [Some(header.key), header.value]);
            let mut stored = [record.key, record.value].into_iter().chain(headers).flatten();
            let is_in = |decoded| json_of(decoded).is_some_and(|json| text.is_match(json.as_bytes()));
            if !stored.any(|part| text.is_match(part)) && !is_in(&key) && !is_in(&value) {
                self.note_failure(&value);
                self.note_failure(&key);
                return None;
            }
        }
        Some(Row::of(partition, record, key.as_ref(), value.as_ref()))
    }

    fn note_failure(&self, decoded: &Option<Decoded>) {
        if let Some(Decoded { schema, json: Err(reason) }) = decoded {
            self.undecoded.get_or_init(|| format!("Schema {schema}: {reason}"));
        }
    }
}
