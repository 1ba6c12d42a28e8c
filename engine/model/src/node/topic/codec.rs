//! The stored format of topic settings. It is part of committed Raft commands, so every version must decode
//! it identically: ranges are not checked again, and an unknown setting is an error and is never skipped.
//!
//! ```text
//! u8 version · u8 count · count of { u8 number, i64 value little-endian }, numbers ascending
//! version 2, written when a value is stored as text:
//!     u8 count (not 0) · count of { u8 number, u16 bytes little-endian, UTF-8 }, numbers ascending
//! ```

use super::{SETTINGS, TopicSettings};
use crate::error::{Code, Error, Result};
use bytes::{BufMut, BytesMut};
use zerocopy::little_endian::I64;
use zerocopy::{FromBytes, Immutable, KnownLayout, Unaligned};

const VERSION: u8 = 1;
const VERSION_WITH_TEXTS: u8 = 2;

#[derive(FromBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Pair {
    number: u8,
    value: I64,
}

impl TopicSettings {
    /// Appends the stored form to `out`.
    pub fn encode(&self, out: &mut BytesMut) {
        out.put_u8(if self.texts.is_empty() { VERSION } else { VERSION_WITH_TEXTS });
        out.put_u8(self.set.iter().flatten().count() as u8);
        for (setting, set) in SETTINGS.iter().zip(self.set) {
            if let Some(value) = set {
                out.put_u8(setting.number);
                out.put_i64_le(value);
            }
        }
        if !self.texts.is_empty() {
            out.put_u8(self.texts.len() as u8);
        }
        for (number, text) in &self.texts {
            out.put_u8(*number);
            out.put_u16_le(text.len() as u16);
            out.put_slice(text.as_bytes());
        }
    }

    /// Decodes the output of [`TopicSettings::encode`] at the start of `bytes`, and also returns its length.
    /// Fails with `Unsupported` if a newer version wrote it, and with `InvalidRequest` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Result<(TopicSettings, usize)> {
        let [version, count, rest @ ..] = bytes else { return Err(malformed()) };
        if ![VERSION, VERSION_WITH_TEXTS].contains(version) {
            return Err(newer(format!("version {version}")));
        }
        let (pairs, mut rest) =
            <[Pair]>::ref_from_prefix_with_elems(rest, usize::from(*count)).map_err(|_| malformed())?;
        if !pairs.is_sorted_by(|a, b| a.number < b.number) {
            return Err(malformed());
        }
        let mut settings = TopicSettings::default();
        for pair in pairs {
            settings.restore(pair)?;
        }
        if *version == VERSION_WITH_TEXTS {
            rest = settings.restore_texts(rest)?;
        }
        Ok((settings, bytes.len() - rest.len()))
    }

    fn restore(&mut self, pair: &Pair) -> Result<()> {
        let index = SETTINGS.iter().position(|setting| setting.number == pair.number);
        let index = index.ok_or_else(|| newer(format!("setting number {}", pair.number)))?;
        if !SETTINGS[index].is_known_value(pair.value.get()) {
            return Err(newer(format!("{}={}", SETTINGS[index].key, pair.value)));
        }
        self.set[index] = Some(pair.value.get());
        Ok(())
    }

    /// Decodes the text values at the start of `bytes`, and returns the remaining bytes.
    fn restore_texts<'a>(&mut self, bytes: &'a [u8]) -> Result<&'a [u8]> {
        let (&count, mut rest) =
            bytes.split_first().filter(|(count, _)| **count > 0).ok_or_else(malformed)?;
        for _ in 0..count {
            let [number, low, high, after @ ..] = rest else { return Err(malformed()) };
            let len = usize::from(u16::from_le_bytes([*low, *high]));
            let (text, after) = after.split_at_checked(len).ok_or_else(malformed)?;
            let text = std::str::from_utf8(text).map_err(|_| malformed())?;
            if self.texts.last_key_value().is_some_and(|(last, _)| last >= number) {
                return Err(malformed());
            }
            if !SETTINGS.iter().any(|setting| setting.number == *number && setting.is_text()) {
                return Err(newer(format!("setting number {number}")));
            }
            self.texts.insert(*number, text.into());
            rest = after;
        }
        Ok(rest)
    }
}

fn newer(what: String) -> Error {
    Error::new(
        Code::Unsupported,
        format!("stored topic settings have an unknown {what}; run the version that wrote them"),
    )
}

fn malformed() -> Error {
    Error::new(Code::InvalidRequest, "stored topic settings are truncated or out of order")
}
