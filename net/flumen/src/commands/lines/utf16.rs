//! The conversion of input that starts with a UTF-16 byte order mark, as Windows PowerShell writes it.

use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::DecodeReaderBytesBuilder;
use std::io::{self, Cursor, Read};

#[derive(Clone, Copy)]
enum State {
    Unread,
    Unchanged,
    Converting,
    /// All text before the first invalid character has been returned.
    Invalid,
}

/// A reader that converts such input to UTF-8, and passes any other bytes through.
pub(crate) struct Utf16Converter {
    input: Box<dyn Read + Send>,
    state: State,
}

impl Utf16Converter {
    pub(crate) fn new(input: impl Read + Send + 'static) -> Utf16Converter {
        Utf16Converter { input: Box::new(input), state: State::Unread }
    }

    /// The library would wait for three bytes before it returns any, and so hold back a short first line in a
    /// pipe. It therefore gets only input that has the mark.
    fn read_first(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut read = self.input.read(buffer)?;
        // A pipe may deliver half of the mark.
        if let [0xfe | 0xff] = buffer[..read] {
            read += self.input.read(&mut buffer[read..])?;
        }
        if Encoding::for_bom(&buffer[..read]).is_none_or(|(encoding, _)| encoding == UTF_8) {
            self.state = State::Unchanged;
            return Ok(read);
        }
        let rest = std::mem::replace(&mut self.input, Box::new(io::empty()));
        let whole = Cursor::new(buffer[..read].to_vec()).chain(rest);
        self.input = Box::new(DecodeReaderBytesBuilder::new().strip_bom(true).build(whole));
        self.state = State::Converting;
        self.read_converted(buffer)
    }

    /// The library reports invalid input only as U+FFFD, so that character ends the input. So does U+0000, which
    /// every line of UTF-32 would have, because its mark begins like that of UTF-16.
    fn read_converted(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        let is_invalid = |at: &usize| matches!(buffer[*at..read], [0, ..] | [0xef, 0xbf, 0xbd, ..]);
        let Some(valid) = (0..read).find(is_invalid) else {
            return Ok(read);
        };
        self.state = State::Invalid;
        if valid == 0 { Err(invalid()) } else { Ok(valid) }
    }
}

impl Read for Utf16Converter {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.state {
            State::Unread => self.read_first(buffer),
            State::Unchanged => self.input.read(buffer),
            State::Converting => self.read_converted(buffer),
            State::Invalid => Err(invalid()),
        }
    }
}

fn invalid() -> io::Error {
    let message = "it starts with a UTF-16 byte order mark, but is UTF-32, or has invalid UTF-16, \
        U+0000 or U+FFFD; save the file as UTF-8";
    io::Error::new(io::ErrorKind::InvalidData, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The output, and whether it ended without an error, if a pipe delivers the bytes in two parts.
    fn converted(bytes: &[u8], split: usize) -> (Vec<u8>, bool) {
        let [first, second] = [&bytes[..split], &bytes[split..]].map(|part| Cursor::new(part.to_vec()));
        let mut output = Vec::new();
        let is_valid = Utf16Converter::new(first.chain(second)).read_to_end(&mut output).is_ok();
        (output, is_valid)
    }

    #[test]
    fn only_input_with_a_utf_16_mark_is_converted() {
        for (input, output, is_valid) in [
            (&b"\xff\xfe\x0a\x4e\r\0\n\0\x3d\xd8\x00\xde"[..], "上\r\n😀".as_bytes(), true),
            (b"\xfe\xff\0a\0\n", b"a\n", true),
            (b"\xff\xfe", b"", true),
            (b"a\0\n\0", b"a\0\n\0", true),
            (b"\xef\xbb\xbfa\xff", b"\xef\xbb\xbfa\xff", true),
            (b"\xff\xd8\xef\xbf\xbd", b"\xff\xd8\xef\xbf\xbd", true),
            (b"\xff\xfea\0\n\0\0\xd8b\0", b"a\n", false),
            (b"\xff\xfea\0b", b"a", false),
            (b"\xff\xfe\0\0a\0\0\0\n\0\0\0", b"", false),
        ] {
            for split in 0..=input.len() {
                assert_eq!(converted(input, split), (output.to_vec(), is_valid), "{input:?} at {split}");
            }
        }
    }

    #[test]
    fn a_short_first_line_does_not_wait_for_the_next() {
        let mut converter = Utf16Converter::new(Cursor::new(b"a\n").chain(io::repeat(b'b')));
        assert_eq!(converter.read(&mut [0; 8]).unwrap(), 2);
    }
}
