//! An encoder for Kafka's primitive values, in the classic and the flexible format (KIP-482). Callers
//! assemble the structures.

use bytes::{BufMut, BytesMut};

/// The buffer of a response being encoded.
#[derive(Debug)]
pub(crate) struct Writer {
    pub(crate) out: BytesMut,
    pub(crate) flexible: bool,
}

impl Writer {
    pub(crate) fn varint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.out.put_u8(value as u8 | 0x80);
            value >>= 7;
        }
        self.out.put_u8(value as u8);
    }

    /// Writes the length of an array or byte array.
    #[inline(always)]
    pub(crate) fn length(&mut self, length: usize) {
        let length = u32::try_from(length).expect("a response fits a frame");
        match self.flexible {
            true => self.varint(length + 1),
            false => self.out.put_u32(length),
        }
    }

    /// Writes a string, truncated to fit its length field.
    pub(crate) fn text(&mut self, text: Option<&str>) {
        let text = text.map(|text| &text[..text.floor_char_boundary(i16::MAX as usize)]);
        match (self.flexible, text) {
            (true, Some(text)) => self.varint(text.len() as u32 + 1),
            (true, None) => self.varint(0),
            (false, Some(text)) => self.out.put_i16(text.len() as i16),
            (false, None) => self.out.put_i16(-1),
        }
        self.out.put_slice(text.unwrap_or_default().as_bytes());
    }

    /// Writes an empty list of tagged fields.
    #[inline(always)]
    pub(crate) fn no_tags(&mut self) {
        if self.flexible {
            self.out.put_u8(0);
        }
    }
}
