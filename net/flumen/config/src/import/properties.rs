//! A reader of Java's properties files. No I/O.

use java_properties::{LineContent, PropertiesIter};
use std::collections::BTreeMap;
use std::io::Read;

/// A value, which may be a secret.
pub(super) struct Property {
    pub(super) value: String,
    pub(super) line: usize,
}

/// As in Java, the last line with a key applies.
pub(super) type Properties = BTreeMap<String, Property>;

/// The error is the number of a line with an invalid `\u` escape.
pub(super) fn parse(text: &str) -> Result<Properties, usize> {
    // Without a line feed, the library drops a last line that ends in a backslash.
    let input = text.as_bytes().chain(&b"\n"[..]);
    let mut properties = Properties::new();
    for entry in PropertiesIter::new_with_encoding(input, encoding_rs::UTF_8) {
        let entry = entry.map_err(|error| error.line_number().unwrap_or_default())?;
        if let LineContent::KVPair(key, value) = entry.content() {
            let property = Property { value: value.trim().to_owned(), line: entry.line_number() };
            properties.insert(key.trim().to_owned(), property);
        }
    }
    Ok(properties)
}
