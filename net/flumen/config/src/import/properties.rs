//! A reader of Java's properties files. No I/O.

use java_properties::{LineContent, PropertiesIter};
use std::collections::BTreeMap;

/// A value, which may be a secret.
pub(super) struct Property {
    pub(super) value: String,
    pub(super) line: usize,
}

/// As in Java, the last line with a key applies.
pub(super) type Properties = BTreeMap<String, Property>;

/// The error is the number of a line with an invalid `\u` escape.
pub(super) fn parse(text: &str) -> Result<Properties, usize> {
    let input = without_comments(text);
    let mut properties = Properties::new();
    for entry in PropertiesIter::new_with_encoding(input.as_bytes(), encoding_rs::UTF_8) {
        let entry = entry.map_err(|error| error.line_number().unwrap_or_default())?;
        if let LineContent::KVPair(key, value) = entry.content() {
            let property = Property { value: value.trim().to_owned(), line: entry.line_number() };
            properties.insert(key.trim().to_owned(), property);
        }
    }
    Ok(properties)
}

/// Unlike Java, the library reads escapes in comments, and so would refuse `# C:\users`. Every line gets a line
/// feed, without which it drops a last line that ends in a backslash.
fn without_comments(text: &str) -> String {
    let mut kept = String::new();
    let mut is_continued = false;
    for line in text.lines().flat_map(|line| line.split('\r')) {
        if is_continued || !line.trim_start().starts_with(['#', '!']) {
            kept += line;
            is_continued = line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1;
        }
        kept.push('\n');
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comment_may_hold_a_windows_path_but_a_continued_value_is_no_comment() {
        let properties = parse("# log.dirs=C:\\users\\\r\na=1\\\r\n  #2\r\n").unwrap();
        assert_eq!((properties.len(), &*properties["a"].value, properties["a"].line), (1, "1#2", 2));
    }
}
