//! What the console shows of a record, and which records a search matches.

use flumen_model::records::Record;
use flumen_model::{Code, Error, Result, hex};
use regex::bytes::{Regex, RegexBuilder};
use serde::Serialize;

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
}

impl Excerpt {
    fn of(bytes: &[u8], limit: usize) -> Excerpt {
        let text = as_text(bytes);
        let shown = text.map_or_else(
            || hex::encode(&bytes[..limit.min(bytes.len())]),
            |text| text[..text.floor_char_boundary(limit)].to_owned(),
        );
        Excerpt { text: shown, bytes: bytes.len(), is_hex: text.is_none(), is_cut: bytes.len() > limit }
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
            && hex::encode(stored).eq_ignore_ascii_case(digits))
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
    pub(super) fn of(partition: u32, mut record: Record<'_>) -> Row {
        let short = |bytes| Excerpt::of(bytes, KEY_BYTES_MAX);
        Row {
            partition,
            offset: record.offset.0,
            time_ms: record.timestamp.0,
            key: record.key.map(short),
            value: record.value.map(|value| Excerpt::of(value, VALUE_BYTES_MAX)),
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

/// The pattern for a character. The regex crate is built without Unicode tables, and folds only ASCII.
fn either_case(char: char) -> String {
    if !char.is_ascii() && (char.is_lowercase() || char.is_uppercase()) {
        format!("(?:{char}|{}|{})", char.to_lowercase(), char.to_uppercase())
    } else {
        regex::escape(&char.to_string())
    }
}

/// The conditions of a search.
pub(super) struct Filter<'a> {
    key: Option<&'a str>,
    text: Option<Regex>,
}

impl<'a> Filter<'a> {
    pub(super) fn new(key: Option<&'a str>, text: Option<&str>) -> Result<Filter<'a>> {
        let compile = |text: &str| {
            RegexBuilder::new(&String::from_iter(text.chars().map(either_case)))
                .unicode(false)
                .case_insensitive(true)
                .size_limit(1 << 18)
                .build()
        };
        let too_long =
            |_| Error::new(Code::InvalidRequest, "the search text is too long; search for a part of it");
        Ok(Filter { key, text: text.map(compile).transpose().map_err(too_long)? })
    }

    pub(super) fn matches(&self, record: &Record<'_>) -> bool {
        let headers = record.headers.flat_map(|header| [Some(header.key), header.value]);
        let parts = [record.key, record.value].into_iter().chain(headers);
        self.key.is_none_or(|key| record.key.is_some_and(|stored| is_key(stored, key)))
            && self.text.as_ref().is_none_or(|text| parts.flatten().any(|part| text.is_match(part)))
    }
}
