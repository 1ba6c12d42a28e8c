//! A reader of Java's properties files. No I/O.

use std::collections::BTreeMap;
use std::str::Chars;

const BLANKS: [char; 3] = [' ', '\t', '\u{c}'];

/// A value, which may be a secret.
pub(super) struct Property {
    pub(super) value: String,
    pub(super) line: usize,
}

/// As in Java, the last line with a key applies.
pub(super) type Properties = BTreeMap<String, Property>;

/// Java reads Latin-1, but editors also write UTF-8 and UTF-16.
pub(super) fn decode(bytes: &[u8]) -> String {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        String::from_utf16_lossy(&Vec::from_iter(bytes.as_chunks().0.iter().copied().map(unit)))
    };
    let text = match bytes {
        [0xff, 0xfe, ..] | [_, 0, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8(bytes.to_vec())
            .unwrap_or_else(|_| bytes.iter().copied().map(char::from).collect()),
    };
    text.replace('\u{feff}', "").replace("\r\n", "\n").replace('\r', "\n")
}

/// The error is the number of a line with an invalid `\u` escape.
pub(super) fn parse(text: &str) -> Result<Properties, usize> {
    let mut properties = Properties::new();
    let mut lines = text.lines().map(|line| line.trim_start_matches(BLANKS)).zip(1..);
    while let Some((mut part, line)) = lines.next() {
        if part.is_empty() || part.starts_with(['#', '!']) {
            continue;
        }
        let mut joined = String::new();
        while (part.len() - part.trim_end_matches('\\').len()) % 2 == 1 {
            joined += &part[..part.len() - 1];
            part = lines.next().map_or("", |(next, _)| next);
        }
        joined += part;
        let (key, value) = split(&joined);
        let value = unescape(value).ok_or(line)?.trim().to_owned();
        properties.insert(unescape(key).ok_or(line)?.trim().to_owned(), Property { value, line });
    }
    Ok(properties)
}

fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = line.find(|char| {
        let is_end = !is_escaped && (matches!(char, '=' | ':') || BLANKS.contains(&char));
        is_escaped = char == '\\' && !is_escaped;
        is_end
    });
    let (key, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(BLANKS);
    (key, rest.strip_prefix(['=', ':']).unwrap_or(rest))
}

fn unescape(text: &str) -> Option<String> {
    let mut units = Vec::new();
    let mut chars = text.chars();
    while let Some(char) = chars.next() {
        let char = match (char == '\\').then(|| chars.next()).flatten() {
            Some('u') => {
                units.push(code_unit(&mut chars)?);
                continue;
            }
            Some('t') => '\t',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('f') => '\u{c}',
            escaped => escaped.unwrap_or(char),
        };
        units.extend_from_slice(char.encode_utf16(&mut [0; 2]));
    }
    Some(String::from_utf16_lossy(&units))
}

fn code_unit(chars: &mut Chars<'_>) -> Option<u16> {
    (0..4).try_fold(0, |unit, _| Some(unit << 4 | chars.next()?.to_digit(16)? as u16))
}
