//! Translation of subscription patterns from RE2's syntax, which Kafka uses, to that of the `regex` crate.
//! The two differ in quoting (`\Q…\E`), octal escapes, literal braces and the inside of character classes.
//! One pass, in linear time.
//!
//! Topic names consist of a few ASCII characters, so every class is reduced to those and no Unicode tables
//! are needed.

use std::fmt::Write;

/// The characters of topic names, in ascending order.
const ALPHABET: &str = "-.0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz";
/// Unicode classes that contain no character of a topic name: general categories, and the more common
/// scripts.
const OTHER_CLASSES: &str = "C Cc Cf Co Cs Lm Lo Lt M Mc Me Mn Nl No Pe Pf Pi Ps S Sc Sk Sm So Z Zl Zp Zs \
    Arabic Armenian Bengali Cyrillic Devanagari Georgian Greek Han Hangul Hebrew Hiragana Katakana Tamil \
    Thai";

/// A set of characters of [`ALPHABET`], with a bit at each one's code.
type Class = u128;
/// The error says what is wrong with the pattern.
type Parsed<T> = Result<T, &'static str>;

/// A translated pattern.
pub(super) struct Translation {
    /// Matches whole names only.
    pub(super) regex: String,
    /// Counted repetitions multiply the size of the automaton by at most this factor.
    pub(super) expansion: u64,
}

/// Translates a pattern. Errors that both syntaxes share are left to the `regex` crate.
pub(super) fn translate(pattern: &str) -> Parsed<Translation> {
    let mut parser = Parser { rest: pattern, out: String::from(r"\A(?:"), expansion: 1 };
    let mut depth = 0_usize;
    while let Some(next) = parser.next() {
        match next {
            '\\' => parser.escape()?,
            '[' => parser.class()?,
            '{' => parser.repetition(),
            '(' => {
                depth += 1;
                parser.group()?;
            }
            ')' => {
                // It would close the group that anchors the pattern.
                depth = depth.checked_sub(1).ok_or("a ) has no matching (")?;
                parser.out.push(')');
            }
            other => parser.out.push(other),
        }
    }
    Ok(Translation { regex: parser.out + r")\z", expansion: parser.expansion })
}

struct Parser<'a> {
    rest: &'a str,
    out: String,
    expansion: u64,
}

impl<'a> Parser<'a> {
    fn next(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    /// Consumes the text up to and including `end`, and returns it without `end`.
    fn until(&mut self, end: &str) -> Option<&'a str> {
        let (text, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(text)
    }

    /// Translates the start of a group. It does not capture: captures are never read, and many of them make
    /// matching slow.
    fn group(&mut self) -> Parsed<()> {
        let is_lookbehind = self.rest.starts_with("?<=") || self.rest.starts_with("?<!");
        if !is_lookbehind && (self.skip("?P<") || self.skip("?<")) {
            self.until(">").filter(|name| !name.is_empty()).ok_or("a group name is empty or lacks its >")?;
        } else if self.rest.starts_with('?') {
            self.out.push('(');
            return Ok(());
        }
        self.out.push_str("(?:");
        Ok(())
    }

    /// A brace that does not begin `{n}`, `{n,}` or `{n,m}` is a literal.
    fn repetition(&mut self) {
        let after = self.rest.trim_start_matches(|next: char| next.is_ascii_digit() || next == ',');
        let counts = &self.rest[..self.rest.len() - after.len()];
        let (min, max) = counts.split_once(',').unwrap_or((counts, ""));
        let most = if max.is_empty() { min } else { max }.parse::<u64>();
        match most.ok().filter(|_| !min.is_empty() && after.starts_with('}')) {
            Some(most) => {
                self.expansion = self.expansion.saturating_mul(most.max(1));
                self.out.push('{');
            }
            None => self.out.push_str(r"\{"),
        }
    }

    fn escape(&mut self) -> Parsed<()> {
        if self.skip("Q") {
            let quoted = self.until(r"\E").unwrap_or_else(|| std::mem::take(&mut self.rest));
            quoted.chars().for_each(|literal| self.put_literal(literal));
        } else if self.skip("C") {
            self.out.push('.');
        } else if self.rest.starts_with(['A', 'z', 'b', 'B', 'd', 'D', 's', 'S', 'w', 'W']) {
            let letter = self.next();
            self.out.extend(std::iter::once('\\').chain(letter));
        } else if let Some(class) = self.class_escape()? {
            self.put_class(class, false);
        } else {
            let literal = self.literal_escape()?;
            self.put_literal(literal);
        }
        Ok(())
    }

    /// The class after a backslash, if there is one.
    fn class_escape(&mut self) -> Parsed<Option<Class>> {
        let is_class = |letter: &char| "dswpDSWP".contains(*letter);
        let Some(letter) = self.rest.chars().next().filter(is_class) else { return Ok(None) };
        self.next();
        let class = match letter.to_ascii_lowercase() {
            'd' => ascii_class("digit"),
            's' => ascii_class("space"),
            'w' => ascii_class("word"),
            _ if self.skip("{") => self.until("}").and_then(|name| negatable(name, unicode_class)),
            _ => self.next().and_then(|name| unicode_class(name.encode_utf8(&mut [0; 4]))),
        };
        let class = class.ok_or("a Unicode class is unknown")?;
        Ok(Some(if letter.is_ascii_uppercase() { !class } else { class }))
    }

    /// The single character after a backslash.
    fn literal_escape(&mut self) -> Parsed<char> {
        let octal = self.rest.bytes().take(3).take_while(|digit| (b'0'..=b'7').contains(digit)).count();
        // A single digit other than 0 would be a backreference.
        let (digits, radix) = if octal > 1 || self.rest.starts_with('0') {
            (self.take(octal), 8)
        } else if self.skip("x{") {
            (self.until("}"), 16)
        } else if self.skip("x") {
            (self.take(2), 16)
        } else {
            return match self.next().ok_or("the pattern ends with a backslash")? {
                'a' => Ok('\x07'),
                'f' => Ok('\x0c'),
                'n' => Ok('\n'),
                'r' => Ok('\r'),
                't' => Ok('\t'),
                'v' => Ok('\x0b'),
                other if other.is_ascii_alphanumeric() => Err("an escape is unknown, or is a backreference"),
                other => Ok(other),
            };
        };
        let code = digits.and_then(|digits| u32::from_str_radix(digits, radix).ok());
        code.and_then(char::from_u32).ok_or("a character code is invalid")
    }

    fn take(&mut self, bytes: usize) -> Option<&'a str> {
        let (text, rest) = self.rest.split_at_checked(bytes)?;
        self.rest = rest;
        Some(text)
    }

    fn class(&mut self) -> Parsed<()> {
        let is_negated = self.skip("^");
        // The first item may be a literal ].
        let mut class = self.class_item()?;
        while !self.skip("]") {
            class |= self.class_item()?;
        }
        self.put_class(class, is_negated);
        Ok(())
    }

    fn class_item(&mut self) -> Parsed<Class> {
        let start = self.rest;
        if self.skip("[:") {
            let after = self.rest.trim_start_matches(|next: char| next.is_ascii_alphabetic() || next == '^');
            if let Some(name) = after.starts_with(":]").then(|| self.until(":]")).flatten() {
                return negatable(name, ascii_class).ok_or("a named class is unknown");
            }
        } else if self.skip(r"\")
            && let Some(class) = self.class_escape()?
        {
            return Ok(class);
        }
        self.rest = start;
        let first = self.class_literal()?;
        let is_range = !self.rest.starts_with("-]") && self.skip("-");
        let last = if is_range { self.class_literal()? } else { first };
        if last < first {
            return Err("a range ends before it begins");
        }
        let below = |code: u32| 1_u128.checked_shl(code).map_or(Class::MAX, |bit| bit - 1);
        Ok(below(u32::from(last) + 1) & !below(first.into()))
    }

    fn class_literal(&mut self) -> Parsed<char> {
        match self.next().ok_or("a [ has no matching ]")? {
            '\\' => self.literal_escape(),
            literal => Ok(literal),
        }
    }

    fn put_literal(&mut self, literal: char) {
        match literal {
            '.' => self.out.push_str(r"\."),
            _ if ALPHABET.contains(literal) => self.out.push(literal),
            // No topic name contains this one either.
            _ => self.out.push('!'),
        }
    }

    /// The negation is left to the `regex` crate, which applies it after `(?i)`.
    fn put_class(&mut self, class: Class, is_negated: bool) {
        // The ! is in no topic name, and keeps the class from being empty.
        self.out.push_str(if is_negated { "[^!" } else { "[!" });
        let mut members = ALPHABET.chars().filter(|member| class >> u32::from(*member) & 1 == 1).peekable();
        while let Some(first) = members.next() {
            if first == '-' {
                self.out.push_str(r"\-");
                continue;
            }
            let mut last = first;
            while let Some(next) = members.next_if(|next| u32::from(*next) == u32::from(last) + 1) {
                last = next;
            }
            let _ =
                if first == last { write!(self.out, "{first}") } else { write!(self.out, "{first}-{last}") };
        }
        self.out.push(']');
    }
}

fn class_of(contains: impl Fn(char) -> bool) -> Class {
    ALPHABET
        .chars()
        .filter(|member| contains(*member))
        .fold(0, |class, member| class | 1 << u32::from(member))
}

fn negatable(name: &str, class: fn(&str) -> Option<Class>) -> Option<Class> {
    name.strip_prefix('^').map_or_else(|| class(name), |name| class(name).map(|class| !class))
}

fn ascii_class(name: &str) -> Option<Class> {
    Some(match name {
        "alnum" => class_of(|member| member.is_ascii_alphanumeric()),
        "alpha" => class_of(|member| member.is_ascii_alphabetic()),
        "digit" => class_of(|member| member.is_ascii_digit()),
        "lower" => class_of(|member| member.is_ascii_lowercase()),
        "punct" => class_of(|member| member.is_ascii_punctuation()),
        "upper" => class_of(|member| member.is_ascii_uppercase()),
        "word" => class_of(|member| member.is_ascii_alphanumeric() || member == '_'),
        "xdigit" => class_of(|member| member.is_ascii_hexdigit()),
        "ascii" | "graph" | "print" => Class::MAX,
        "blank" | "cntrl" | "space" => 0,
        _ => return None,
    })
}

fn unicode_class(name: &str) -> Option<Class> {
    match name {
        "Any" => ascii_class("ascii"),
        "L" | "Latin" => ascii_class("alpha"),
        "Ll" => ascii_class("lower"),
        "Lu" => ascii_class("upper"),
        "N" | "Nd" => ascii_class("digit"),
        "P" => ascii_class("punct"),
        "Pc" => Some(class_of(|member| member == '_')),
        "Pd" => Some(class_of(|member| member == '-')),
        "Po" => Some(class_of(|member| member == '.')),
        "Common" => negatable("^alpha", ascii_class),
        _ => OTHER_CLASSES.split(' ').any(|other| other == name).then_some(0),
    }
}
