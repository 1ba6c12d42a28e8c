//! The JSON text of a decoded record, within its limit of size.

use crate::limits::OUTPUT_BYTES_MAX;
use crate::{Result, reason};
use num_bigint::{BigInt, Sign};
use serde::Serialize;
use std::io;

/// Printing a number takes quadratic time. This allows about 2,400 digits.
const DECIMAL_BITS_MAX: u64 = 8192;
/// Beyond this scale, a decimal has an exponent instead of more zeros.
const PLAIN_SCALE_MAX: i64 = 1000;

pub(crate) struct Output(Vec<u8>);

impl Output {
    /// An empty text, with space for the usual JSON of a payload.
    pub(crate) fn for_payload(payload: &[u8]) -> Output {
        Output(Vec::with_capacity(OUTPUT_BYTES_MAX.min(4 * payload.len())))
    }

    /// Appends text that is JSON already.
    #[inline]
    pub(crate) fn raw(&mut self, json: &str) -> Result<()> {
        self.check_fits(json.len())?;
        self.0.extend_from_slice(json.as_bytes());
        Ok(())
    }

    pub(crate) fn string(&mut self, text: &str) -> Result<()> {
        // Most strings need no escapes. Without an early exit, the compiler checks many bytes at once.
        let is_special = |byte: u8| byte < b' ' || byte == b'"' || byte == b'\\';
        if text.bytes().fold(false, |found, byte| found | is_special(byte)) {
            return self.value(text);
        }
        self.check_fits(text.len() + 2)?;
        self.0.push(b'"');
        self.0.extend_from_slice(text.as_bytes());
        self.0.push(b'"');
        Ok(())
    }

    pub(crate) fn value(&mut self, value: &(impl Serialize + ?Sized)) -> Result<()> {
        serde_json::to_writer(self, value).map_err(reason)
    }

    /// Begins an element of the open array.
    pub(crate) fn element(&mut self) -> Result<()> {
        if matches!(self.0.last(), Some(b'[' | b'{')) { Ok(()) } else { self.raw(",") }
    }

    /// Begins a member of the open object.
    pub(crate) fn member(&mut self, name: &str) -> Result<()> {
        self.element()?;
        self.string(name)?;
        self.raw(":")
    }

    /// JSON has no numbers for infinity and NaN, so those are strings, as in Protobuf's mapping.
    pub(crate) fn float<F: Into<f64> + Serialize + Copy>(&mut self, number: F) -> Result<()> {
        match number.into() {
            f64::INFINITY => self.value("Infinity"),
            f64::NEG_INFINITY => self.value("-Infinity"),
            other if other.is_nan() => self.value("NaN"),
            _ => self.value(&number),
        }
    }

    /// Writes `unscaled` × 10^−`scale` as a string, which no JSON reader rounds.
    pub(crate) fn decimal(&mut self, unscaled: &BigInt, scale: i64) -> Result<()> {
        if unscaled.bits() > DECIMAL_BITS_MAX {
            return Err(format!("a decimal has more than {DECIMAL_BITS_MAX} bits"));
        }
        let sign = if unscaled.sign() == Sign::Minus { "-" } else { "" };
        let digits = unscaled.magnitude().to_string();
        let text = match scale {
            0 => format!("{sign}{digits}"),
            1..=PLAIN_SCALE_MAX => {
                let padded = format!("{digits:0>width$}", width = scale as usize + 1);
                let (whole, fraction) = padded.split_at(padded.len() - scale as usize);
                format!("{sign}{whole}.{fraction}")
            }
            _ => format!("{sign}{digits}E{:+}", -i128::from(scale)),
        };
        self.value(&text)
    }

    /// Refuses bytes before they are encoded, if they cannot fit.
    #[inline]
    pub(crate) fn check_fits(&self, bytes: usize) -> Result<()> {
        if self.0.len() + bytes > OUTPUT_BYTES_MAX {
            return Err(format!("its JSON has more than {} MiB", OUTPUT_BYTES_MAX >> 20));
        }
        Ok(())
    }

    pub(crate) fn into_string(self) -> String {
        String::from_utf8(self.0).expect("only text was written")
    }
}

impl io::Write for Output {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.check_fits(bytes.len()).map_err(io::Error::other)?;
        self.0.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
