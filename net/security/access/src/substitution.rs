//! Patterns and replacements with the behavior of Java's, which Kafka's principal rules use.

use regex::bytes::{Captures, Regex, RegexBuilder};

/// The limit on a compiled pattern.
const PATTERN_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Debug)]
pub(crate) struct Substitution {
    pattern: Regex,
    replacement: Vec<Piece>,
    is_global: bool,
}

#[derive(Clone, Debug)]
enum Piece {
    Literal(char),
    Group(usize),
}

impl Substitution {
    pub(crate) fn new(pattern: &str, replacement: &str, is_global: bool) -> Result<Substitution, String> {
        let pattern = compile(pattern)?;
        Ok(Substitution { replacement: parse_replacement(replacement, &pattern)?, pattern, is_global })
    }

    /// As Java's `replaceFirst`, or as its `replaceAll`, which also replaces an empty match right after
    /// another match.
    pub(crate) fn apply(&self, name: &str) -> Option<String> {
        let name = name.as_bytes();
        let mut user = Vec::new();
        let mut copied = 0;
        let mut from = 0;
        while from <= name.len()
            && let Some(groups) = self.pattern.captures_at(name, from)
        {
            let whole = groups.get_match();
            user.extend(&name[copied..whole.start()]);
            self.expand(&groups, &mut user);
            copied = whole.end();
            from = whole.end() + usize::from(whole.is_empty());
            if !self.is_global {
                break;
            }
        }
        user.extend(&name[copied..]);
        String::from_utf8(user).ok()
    }

    fn expand(&self, groups: &Captures<'_>, user: &mut Vec<u8>) {
        for piece in &self.replacement {
            match piece {
                Piece::Literal(char) => user.extend(char.encode_utf8(&mut [0; 4]).bytes()),
                Piece::Group(number) => {
                    user.extend(groups.get(*number).map_or(&[][..], |group| group.as_bytes()))
                }
            }
        }
    }
}

/// Translates Java's quotations and named classes, and refuses the syntax that means something else here.
pub(crate) fn from_java(mut rest: &str) -> Result<String, String> {
    const CLASSES: [&str; 8] = ["Alnum", "Alpha", "Digit", "Lower", "Punct", "Space", "Upper", "XDigit"];
    const DIFFERENT: [&str; 5] = ["*+", "++", "?+", "}+", "[:"];
    let mut pattern = String::new();
    while !rest.is_empty() {
        if let Some(quoted) = rest.strip_prefix(r"\Q") {
            let (literal, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            pattern += &regex::escape(literal);
            rest = after;
        } else if let Some((class, after)) = rest.strip_prefix(r"\p{").and_then(|body| body.split_once('}'))
            && CLASSES.contains(&class)
        {
            pattern += &format!("[[:{}:]]", class.to_lowercase());
            rest = after;
        } else if let Some(found) = DIFFERENT.iter().find(|one| rest.starts_with(**one)) {
            return Err(format!(
                "{found} has another meaning than in Java; remove or escape its second character"
            ));
        } else {
            let mut chars = rest.chars();
            pattern.extend(chars.by_ref().take(if rest.starts_with('\\') { 2 } else { 1 }));
            rest = chars.as_str();
        }
    }
    Ok(pattern)
}

/// A pattern that must match the whole text.
pub(crate) fn anchored(pattern: &str) -> Result<Regex, String> {
    compile(pattern).and_then(|_| compile(&format!(r"\A(?:{pattern})\z")))
}

/// Classes such as `\w` cover only ASCII, as in Java.
fn compile(pattern: &str) -> Result<Regex, String> {
    RegexBuilder::new(pattern).unicode(false).size_limit(PATTERN_BYTES_MAX).build().map_err(|error| {
        error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
    })
}

fn parse_replacement(text: &str, pattern: &Regex) -> Result<Vec<Piece>, String> {
    let mut chars = text.chars().peekable();
    let mut pieces = Vec::new();
    let unknown =
        || "its replacement refers to a group that the pattern lacks; write a dollar sign as \\$".to_owned();
    while let Some(char) = chars.next() {
        pieces.push(match char {
            '\\' => Piece::Literal(chars.next().unwrap_or(char)),
            '$' if chars.next_if_eq(&'{').is_some() => {
                let name: String = chars.by_ref().take_while(|char| *char != '}').collect();
                Piece::Group(
                    pattern.capture_names().position(|known| known == Some(&name)).ok_or_else(unknown)?,
                )
            }
            '$' => {
                // Digits count for as long as they name a group.
                let mut number = None;
                while let Some(digit) = chars.peek().and_then(|char| char.to_digit(10))
                    && let longer = number.unwrap_or(0) * 10 + digit as usize
                    && longer < pattern.captures_len()
                {
                    number = chars.next().map(|_| longer);
                }
                Piece::Group(number.ok_or_else(unknown)?)
            }
            _ => Piece::Literal(char),
        });
    }
    Ok(pieces)
}
