//! The decoder of every text file: configuration, credentials, certificates and schemas.

use std::borrow::Cow;
use std::{fmt, io};

/// Decodes a file. A byte order mark selects UTF-8 or UTF-16, and is dropped. Without one, the file is UTF-8.
///
/// # Errors
/// The bytes are not valid in that encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, InvalidText> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if !is_malformed {
        return Ok(text);
    }
    let valid = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
    Err(InvalidText { encoding: encoding.name(), line: valid.split('\n').count() })
}

/// The error of [`decode`]. Its message does not quote the file, which may hold secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidText {
    encoding: &'static str,
    line: usize,
}

impl fmt::Display for InvalidText {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "line {} is not valid {}; save the file as UTF-8", self.line, self.encoding)
    }
}

impl std::error::Error for InvalidText {}

impl From<InvalidText> for io::Error {
    fn from(invalid: InvalidText) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, invalid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_selects_the_encoding_and_is_dropped() {
        let text = "a = 'é😀'\r\n";
        let marked = format!("\u{feff}{text}");
        let wide = |unit: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        for bytes in [text.into(), marked.clone().into(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text));
        }
    }

    #[test]
    fn invalid_text_is_refused_with_its_line() {
        for (bytes, message) in [
            (&b"a\ncaf\xe9\n"[..], "line 2 is not valid UTF-8; save the file as UTF-8"),
            (b"\xff\xfea\0\n\0\n\0\0\xd8a\0", "line 3 is not valid UTF-16LE; save the file as UTF-8"),
            (b"\xfe\xff\0a\0", "line 1 is not valid UTF-16BE; save the file as UTF-8"),
        ] {
            assert_eq!(decode(bytes).unwrap_err().to_string(), message);
        }
    }
}
