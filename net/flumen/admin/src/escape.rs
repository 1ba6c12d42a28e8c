//! Escaping of control characters. Clients choose group names, client ids and the like, so such text must not
//! be able to drive an operator's terminal or forge a log line. The escapes are JSON's, so escaped JSON keeps
//! its value.

use std::borrow::Cow;

/// Escapes a value that must stay on one line, such as a table cell or a log field.
pub fn line(text: &str) -> Cow<'_, str> {
    escape(text, is_unsafe)
}

/// Escapes whole output, keeping its line breaks and tabs.
pub fn lines(text: &str) -> Cow<'_, str> {
    escape(text, |char| is_unsafe(char) && !matches!(char, '\n' | '\t'))
}

/// C0 and C1 controls, Unicode's line separators, and the characters that reorder bidirectional text.
fn is_unsafe(char: char) -> bool {
    char.is_control() || matches!(char, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escape(text: &str, must_escape: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&must_escape) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len());
    for char in text.chars() {
        match char {
            _ if !must_escape(char) => escaped.push(char),
            '\n' => escaped.push_str("\\n"),
            _ => escaped.push_str(&format!("\\u{:04x}", u32::from(char))),
        }
    }
    escaped.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "a\x1b]0;title\x07\r\n\u{9b}2J\x7f\u{202e}z";

    #[test]
    fn control_characters_are_escaped_and_other_text_is_unchanged() {
        assert!(line(HOSTILE).chars().all(|char| char.is_ascii_graphic()));
        assert_eq!(lines(HOSTILE).matches(char::is_control).collect::<String>(), "\n");
        assert_eq!(line("größe \"日本\" a\\b"), "größe \"日本\" a\\b");
    }

    #[test]
    fn escaped_json_keeps_its_value() {
        let json = serde_json::to_string_pretty(&[HOSTILE]).unwrap();
        assert_eq!(serde_json::from_str::<Vec<String>>(&lines(&json)).unwrap(), [HOSTILE]);
    }
}
