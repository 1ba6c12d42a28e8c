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

    /// Writes the fields that start a partition's result in Produce and Fetch: its number, its error code and
    /// three values, of which the log start offset is missing in old versions. One write costs less than five.
    #[inline]
    pub(crate) fn partition_head(&mut self, number: i32, error: i16, values: [i64; 3], has_log_start: bool) {
        let mut head = [0; 30];
        head[..4].copy_from_slice(&number.to_be_bytes());
        head[4..6].copy_from_slice(&error.to_be_bytes());
        head[6..].copy_from_slice(values.map(i64::to_be_bytes).as_flattened());
        match has_log_start {
            true => self.out.put_slice(&head),
            false => self.out.put_slice(&head[..22]),
        }
    }

    /// Writes an empty list of tagged fields.
    #[inline(always)]
    pub(crate) fn no_tags(&mut self) {
        if self.flexible {
            self.out.put_u8(0);
        }
    }
}
