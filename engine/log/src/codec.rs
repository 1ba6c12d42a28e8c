//! Bounds-checked encoding of little-endian fields, for the payloads that this crate defines. Every length is
//! checked against the remaining bytes before anything is allocated.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use flumen_model::{Code, Error, Result};

/// Reads fields from the front of a payload.
pub struct Reader {
    bytes: Bytes,
    what: &'static str,
}

impl Reader {
    /// Creates a reader. `what` names the payload in errors.
    pub fn new(bytes: Bytes, what: &'static str) -> Reader {
        Reader { bytes, what }
    }

    fn short<T>(&self, _: bytes::TryGetError) -> Result<T> {
        Err(Error::new(Code::Corrupt, format!("{} is truncated", self.what)))
    }

    /// Reads a `u8`.
    pub fn u8(&mut self) -> Result<u8> {
        self.bytes.try_get_u8().or_else(|e| self.short(e))
    }

    /// Reads a `u16`.
    pub fn u16(&mut self) -> Result<u16> {
        self.bytes.try_get_u16_le().or_else(|e| self.short(e))
    }

    /// Reads a `u32`.
    pub fn u32(&mut self) -> Result<u32> {
        self.bytes.try_get_u32_le().or_else(|e| self.short(e))
    }

    /// Reads a `u64`.
    pub fn u64(&mut self) -> Result<u64> {
        self.bytes.try_get_u64_le().or_else(|e| self.short(e))
    }

    /// Reads a `u128`.
    pub fn u128(&mut self) -> Result<u128> {
        self.bytes.try_get_u128_le().or_else(|e| self.short(e))
    }

    /// Reads a `u32` length and that many bytes, without copying them.
    pub fn bytes(&mut self) -> Result<Bytes> {
        let len = self.u32()? as usize;
        if len > self.bytes.len() {
            return Err(Error::new(
                Code::Corrupt,
                format!("{} declares {len} bytes but only {} remain", self.what, self.bytes.len()),
            ));
        }
        Ok(self.bytes.split_to(len))
    }

    /// Reads a `u32` count of items of at least `item_bytes_min` bytes each. Fails if the remaining bytes
    /// cannot hold them.
    pub fn count(&mut self, item_bytes_min: usize) -> Result<usize> {
        let count = self.u32()? as usize;
        if count.saturating_mul(item_bytes_min) > self.bytes.len() {
            return Err(Error::new(
                Code::Corrupt,
                format!("{} declares {count} items but is too short to hold them", self.what),
            ));
        }
        Ok(count)
    }

    /// Fails when bytes are left over.
    pub fn end(self) -> Result<()> {
        if self.bytes.is_empty() {
            return Ok(());
        }
        Err(Error::new(Code::Corrupt, format!("{} has {} trailing bytes", self.what, self.bytes.len())))
    }
}

/// Appends a u32 length and the bytes.
pub fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    let len = u32::try_from(bytes.len()).expect("payload parts stay under 4 GiB");
    out.put_u32_le(len);
    out.put_slice(bytes);
}
