//! A decoder for primitive values in untrusted input: big-endian numbers, varints and length prefixes. A
//! length is accepted only if that many bytes remain. Never allocates.

use flumen_model::node::limits::{KAFKA_DECODED_BYTES_MAX, KAFKA_DECODED_BYTES_MIN, KAFKA_DECODED_FACTOR};
use flumen_model::{Code, Error, Result};
use uuid::Uuid;

/// The default estimate for the decoded size of an array element.
const ELEMENT_BYTES: usize = 100;
/// The decoded size of an unknown tagged field.
const TAG_BYTES: usize = 64;

/// A cursor in a request.
#[derive(Clone, Debug)]
pub(crate) struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
    /// Lengths are varints and structures end in tagged fields (KIP-482).
    flexible: bool,
    /// The remaining memory budget for the decoded request.
    memory_left: usize,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(bytes: &'a [u8], flexible: bool) -> Reader<'a> {
        let memory_left =
            (KAFKA_DECODED_BYTES_MIN + bytes.len() * KAFKA_DECODED_FACTOR).min(KAFKA_DECODED_BYTES_MAX);
        Reader { bytes, at: 0, flexible, memory_left }
    }

    /// Continues in other bytes, with the memory budget that is left.
    pub(crate) fn continue_in<'b>(self, bytes: &'b [u8]) -> Reader<'b> {
        Reader { bytes, at: 0, flexible: self.flexible, memory_left: self.memory_left }
    }

    /// Bytes read so far.
    pub(crate) fn position(&self) -> usize {
        self.at
    }

    pub(crate) fn take(&mut self, bytes: usize) -> Result<&'a [u8]> {
        let taken = self.bytes.get(self.at..).and_then(|rest| rest.get(..bytes)).ok_or_else(truncated)?;
        self.at += bytes;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        Ok(self.take(N)?.try_into().expect("exactly N bytes were taken"))
    }

    pub(crate) fn i8(&mut self) -> Result<i8> {
        Ok(i8::from_be_bytes(self.array()?))
    }

    pub(crate) fn i16(&mut self) -> Result<i16> {
        Ok(i16::from_be_bytes(self.array()?))
    }

    pub(crate) fn i32(&mut self) -> Result<i32> {
        Ok(i32::from_be_bytes(self.array()?))
    }

    pub(crate) fn i64(&mut self) -> Result<i64> {
        Ok(i64::from_be_bytes(self.array()?))
    }

    pub(crate) fn uuid(&mut self) -> Result<Uuid> {
        Ok(Uuid::from_bytes(self.array()?))
    }

    /// An unsigned varint of 32 bits.
    #[inline]
    pub(crate) fn varint(&mut self) -> Result<u32> {
        match self.bytes.get(self.at) {
            Some(&byte) if byte < 0x80 => {
                self.at += 1;
                Ok(byte.into())
            }
            _ => self.long_varint(),
        }
    }

    #[inline(never)]
    fn long_varint(&mut self) -> Result<u32> {
        let mut value = 0_u64;
        for shift in (0..35).step_by(7) {
            let byte = self.array::<1>()?[0];
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return u32::try_from(value).map_err(|_| malformed("a length exceeds 32 bits"));
            }
        }
        Err(malformed("a varint is longer than five bytes"))
    }

    /// The length of a string or byte array; `None` for null. That many bytes are guaranteed to remain.
    #[inline(always)]
    fn length(&mut self, wide: bool) -> Result<Option<usize>> {
        let length = match (self.flexible, wide) {
            (true, _) => i64::from(self.varint()?) - 1,
            (false, true) => i64::from(self.i32()?),
            (false, false) => i64::from(self.i16()?),
        };
        match usize::try_from(length) {
            Ok(length) if length > self.left() => Err(truncated()),
            Ok(length) => Ok(Some(length)),
            Err(_) if length == -1 => Ok(None),
            Err(_) => Err(malformed("a length is negative")),
        }
    }

    fn left(&self) -> usize {
        self.bytes.len() - self.at
    }

    /// A string; `None` for null.
    #[inline]
    pub(crate) fn text(&mut self) -> Result<Option<&'a str>> {
        self.unchecked_text()?.map(text_of).transpose()
    }

    /// Like [`Reader::text`], without the check for UTF-8. A string that equals a known one needs none.
    #[inline(always)]
    pub(crate) fn unchecked_text(&mut self) -> Result<Option<&'a [u8]>> {
        self.length(false)?.map(|length| self.take(length)).transpose()
    }

    /// A byte array; `None` for null.
    #[inline]
    pub(crate) fn blob(&mut self) -> Result<Option<&'a [u8]>> {
        self.length(true)?.map(|length| self.take(length)).transpose()
    }

    /// The element count of an array; `None` for null. That many elements of the minimum size are guaranteed
    /// to remain.
    #[inline(always)]
    pub(crate) fn count(&mut self, element_bytes_min: usize) -> Result<Option<usize>> {
        self.count_of(element_bytes_min, ELEMENT_BYTES)
    }

    /// Like [`Reader::count`], for elements with a known decoded size.
    #[inline(always)]
    pub(crate) fn count_of(&mut self, element_bytes_min: usize, decoded: usize) -> Result<Option<usize>> {
        let count = match self.flexible {
            true => i64::from(self.varint()?) - 1,
            false => i64::from(self.i32()?),
        };
        match usize::try_from(count) {
            Ok(count) if count > self.left() / element_bytes_min.max(1) => Err(truncated()),
            Ok(count) => self.charge(count, decoded).map(Some),
            Err(_) if count == -1 => Ok(None),
            Err(_) => Err(malformed("the length of an array is negative")),
        }
    }

    pub(crate) fn charge(&mut self, elements: usize, decoded: usize) -> Result<usize> {
        let left = elements.checked_mul(decoded).and_then(|bytes| self.memory_left.checked_sub(bytes));
        self.memory_left = left.ok_or_else(too_many)?;
        Ok(elements)
    }

    /// Whether lengths are varints.
    pub(crate) fn is_flexible(&self) -> bool {
        self.flexible
    }

    /// Skips the tagged fields at the end of a structure.
    #[inline]
    pub(crate) fn skip_tags(&mut self) -> Result<()> {
        let count = if self.flexible { self.varint()? as usize } else { 0 };
        if count == 0 { Ok(()) } else { self.skip_fields(count) }
    }

    #[inline(never)]
    fn skip_fields(&mut self, count: usize) -> Result<()> {
        for _ in 0..self.charge(count, TAG_BYTES)? {
            let _tag = self.varint()?;
            let length = self.varint()?;
            self.take(length as usize)?;
        }
        Ok(())
    }
}

pub(crate) fn text_of(bytes: &[u8]) -> Result<&str> {
    std::str::from_utf8(bytes).map_err(|_| malformed("a string is not UTF-8"))
}

#[cold]
pub(crate) fn truncated() -> Error {
    malformed("the request is truncated")
}

#[cold]
fn too_many() -> Error {
    malformed("the request has too many elements for its size; split it")
}

#[cold]
pub(crate) fn malformed(what: &str) -> Error {
    Error::new(Code::InvalidRequest, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_length_beyond_the_input_is_rejected() {
        for flexible in [false, true] {
            let lie = [0x7f; 16];
            assert!(Reader::new(&lie, flexible).text().is_err());
            assert!(Reader::new(&lie, flexible).blob().is_err());
            assert!(Reader::new(&lie, flexible).count(1).is_err());
        }
    }

    #[test]
    fn decoded_memory_is_bounded_by_the_request_size() {
        let elements = |bytes: usize, each: usize| {
            let mut array = vec![0; bytes];
            array[..4].copy_from_slice(&((bytes / each - 1) as u32).to_be_bytes());
            Reader::new(&array, false).count(each)
        };
        // The largest fetch request, full of partitions, is accepted. A larger one and a million empty
        // elements are not.
        assert_eq!(elements(8 << 20, 16), Ok(Some((1 << 19) - 1)));
        assert!(elements(100 << 20, 16).is_err());
        assert!(elements(1_000_001, 1).is_err());
    }

    #[test]
    fn null_and_empty_are_distinct() {
        assert_eq!(Reader::new(&[0xff, 0xff], false).text(), Ok(None));
        assert_eq!(Reader::new(&[0, 0], false).text(), Ok(Some("")));
        assert_eq!(Reader::new(&[0], true).text(), Ok(None));
        assert_eq!(Reader::new(&[1], true).text(), Ok(Some("")));
    }

    #[test]
    fn an_overlong_varint_is_rejected() {
        assert!(Reader::new(&[0xff; 8], true).varint().is_err());
        assert_eq!(Reader::new(&[0xff, 0xff, 0xff, 0xff, 0x0f], true).varint(), Ok(u32::MAX));
        assert!(Reader::new(&[0xff, 0xff, 0xff, 0xff, 0x1f], true).varint().is_err());
    }
}
