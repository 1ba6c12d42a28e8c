//! Line input for `flumen produce`: reading lines of bounded length, and splitting off a key. Only the line
//! feed is removed, unless the line is passed to `as_text`.

mod utf16;

use flumen_model::node::limits::ORDINARY_BATCH_BYTES_MAX;
use flumen_model::{Code, Error, Result};
use std::io::{self, BufRead, Read};
pub(crate) use utf16::Utf16Converter;

/// The maximum batch size, which also bounds a record and thus a line.
const LINE_BYTES_MAX: usize = ORDINARY_BATCH_BYTES_MAX;

/// A reader of lines.
pub(crate) struct Lines<R> {
    reader: R,
    name: String,
    line: Vec<u8>,
    line_bytes_max: usize,
    number: u64,
    bytes: u64,
    /// The previous line was too long, and its remainder has not been read yet.
    is_mid_line: bool,
}

impl<R: BufRead> Lines<R> {
    /// Reads the lines of `reader`, which is called `name` in errors.
    pub(crate) fn new(reader: R, name: impl Into<String>) -> Lines<R> {
        Lines {
            reader,
            name: name.into(),
            line: Vec::new(),
            line_bytes_max: LINE_BYTES_MAX,
            number: 0,
            bytes: 0,
            is_mid_line: false,
        }
    }

    /// Raises the limit, for a format whose lines are longer than their records.
    pub(crate) fn allow_line_bytes(&mut self, bytes: usize) {
        self.line_bytes_max = bytes;
    }

    /// The next line without its line feed. The last line need not have one.
    pub(crate) fn next(&mut self) -> Result<Option<&[u8]>> {
        self.line.clear();
        if std::mem::take(&mut self.is_mid_line) {
            self.bytes += self.reader.skip_until(b'\n').map_err(|error| self.failed(&error))? as u64;
        }
        let bound = self.line_bytes_max as u64 + 2;
        let read = self.reader.by_ref().take(bound).read_until(b'\n', &mut self.line);
        let read = read.map_err(|error| self.failed(&error))?;
        if read == 0 {
            return Ok(None);
        }
        self.number += 1;
        self.bytes += read as u64;
        let has_ended = self.line.pop_if(|last| *last == b'\n').is_some();
        if self.line.len() > self.line_bytes_max {
            self.is_mid_line = !has_ended;
            let limit = if self.line_bytes_max == LINE_BYTES_MAX { "record" } else { "line" };
            let message = format!(
                "{} line {}: the line exceeds the maximum {limit} size of {} bytes",
                self.name, self.number, self.line_bytes_max
            );
            return Err(Error::new(Code::BatchTooLarge, message));
        }
        Ok(Some(&self.line))
    }

    /// A note if the input begins with the magic number of a compressed file.
    pub(crate) fn compression_note(&mut self) -> Option<String> {
        // A read error recurs when the first line is read.
        let (format, command) = match self.reader.fill_buf().unwrap_or_default() {
            [0x1f, 0x8b, 0x08, ..] => ("gzip", "zcat"),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => ("zstd", "zstdcat"),
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => ("xz", "xzcat"),
            [b'B', b'Z', b'h', b'1'..=b'9', b'1', b'A', b'Y', ..] => ("bzip2", "bzcat"),
            _ => return None,
        };
        Some(format!(
            "note: {} is compressed with {format}, and its bytes are written without decompression: pipe it \
             through {command}",
            self.name
        ))
    }

    /// The most recent line, or its beginning if it was too long.
    pub(crate) fn latest(&self) -> &[u8] {
        &self.line
    }

    /// The number of the most recent line, starting at 1.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// The input's name and the line number, for messages.
    pub(crate) fn location(&self) -> String {
        format!("{} line {}", self.name, self.number)
    }

    /// Bytes read, including line feeds.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    fn failed(&self, error: &io::Error) -> Error {
        let after = if self.number == 0 { String::new() } else { format!(" after line {}", self.number) };
        Error::new(Code::InvalidRequest, format!("failed to read {}{after}: {error}", self.name))
    }
}

impl<R: Read> Lines<io::BufReader<R>> {
    /// Whether the buffer is empty, so that reading the next line may block.
    pub(crate) fn is_drained(&self) -> bool {
        self.reader.buffer().is_empty()
    }
}

/// Removes a byte order mark and a trailing carriage return. Also returns a description of what was removed.
pub(crate) fn as_text(line: &[u8], is_first: bool) -> (&[u8], Option<&'static str>) {
    let unmarked = line.strip_prefix("\u{feff}".as_bytes()).filter(|_| is_first);
    let bare = unmarked.unwrap_or(line).strip_suffix(b"\r");
    let lost = match (unmarked, bare) {
        (None, None) => None,
        (Some(_), None) => Some("a byte order mark"),
        (None, Some(_)) => Some("a carriage return"),
        (Some(_), Some(_)) => Some("a byte order mark and a carriage return"),
    };
    (bare.or(unmarked).unwrap_or(line), lost)
}

/// Whether a line has a carriage return before its last byte.
pub(crate) fn has_bare_carriage_return(line: &[u8]) -> bool {
    line.split_last().is_some_and(|(_, rest)| rest.contains(&b'\r'))
}

/// Splits a line into key and value at the first `separator`. Without a separator, the whole line is the
/// value.
pub(crate) fn split<'a>(line: &'a [u8], separator: Option<&[u8]>) -> (Option<&'a [u8]>, &'a [u8]) {
    let Some(separator) = separator.filter(|separator| !separator.is_empty()) else { return (None, line) };
    match line.windows(separator.len()).position(|window| window == separator) {
        Some(at) => (Some(&line[..at]), &line[at + separator.len()..]),
        None => (None, line),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(text: &[u8]) -> Vec<Vec<u8>> {
        let mut lines = Lines::new(text, "test");
        let mut all = Vec::new();
        while let Some(line) = lines.next().unwrap() {
            all.push(line.to_vec());
        }
        assert_eq!((lines.number(), lines.bytes()), (all.len() as u64, text.len() as u64));
        all
    }

    #[test]
    fn lines_and_line_feeds_reproduce_the_file() {
        assert!(all(b"").is_empty());
        assert_eq!(all(b"a\n\nb\r\n\xff"), [&b"a"[..], b"", b"b\r", b"\xff"]);
        assert_eq!(all(b"a\n"), [b"a"]);
        assert_eq!(all(b"\n"), [b""]);
    }

    #[test]
    fn an_endless_line_is_refused_with_bounded_memory() {
        let mut lines = Lines::new(io::BufReader::new(io::repeat(b'x')), "endless");
        let error = lines.next().unwrap_err();
        assert_eq!(error.code, Code::BatchTooLarge);
        assert!(error.message.contains("endless line 1"), "{error}");
        assert!(lines.line.capacity() <= 4 * LINE_BYTES_MAX);
    }

    #[test]
    fn a_line_of_the_maximum_length_is_accepted() {
        let mut text = vec![b'x'; LINE_BYTES_MAX];
        text.extend(b"\ny");
        let lines = all(&text);
        assert_eq!((lines[0].len(), &lines[1][..]), (LINE_BYTES_MAX, &b"y"[..]));
    }

    #[test]
    fn the_key_ends_at_the_first_separator() {
        assert_eq!(split(b"a:b:c", Some(b":")), (Some(&b"a"[..]), &b"b:c"[..]));
        assert_eq!(split(b"a=>b", Some(b"=>")), (Some(&b"a"[..]), &b"b"[..]));
        assert_eq!(split(b":b", Some(b":")), (Some(&b""[..]), &b"b"[..]));
        assert_eq!(split(b"ab", Some(b":")), (None, &b"ab"[..]));
        assert_eq!(split(b"a:b", None), (None, &b"a:b"[..]));
    }
}
