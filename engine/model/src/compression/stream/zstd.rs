//! The streaming Zstandard decoder: one or more frames, skippable ones included.

use super::{Decoder, STEP_BYTES};
use crate::batch::Compression;
use crate::compression::codecs::ZSTD_WINDOW_LOG_MAX;
use crate::compression::decompression_failed;
use crate::error::{Code, Error, Result};
use zstd::zstd_safe::zstd_sys::ZSTD_ErrorCode;
use zstd::zstd_safe::{DCtx, DParameter, ErrorCode, InBuffer, OutBuffer, get_error_name};

/// The input of one step.
const STEP_INPUT_BYTES: usize = 16 * 1024;

pub(super) struct Zstd<'a> {
    context: DCtx<'static>,
    rest: &'a [u8],
    /// False at the start, since a payload needs at least one frame.
    is_after_frame: bool,
    output: Vec<u8>,
}

impl<'a> Zstd<'a> {
    pub(super) fn new(payload: &'a [u8]) -> Result<Zstd<'a>> {
        let mut context = DCtx::try_create().ok_or_else(out_of_memory)?;
        context.set_parameter(DParameter::WindowLogMax(ZSTD_WINDOW_LOG_MAX)).map_err(error_of)?;
        Ok(Zstd { context, rest: payload, is_after_frame: false, output: Vec::with_capacity(STEP_BYTES) })
    }
}

impl Decoder for Zstd<'_> {
    fn advance(&mut self) -> Result<bool> {
        if self.rest.is_empty() && self.is_after_frame {
            return Ok(false);
        }
        self.output.clear();
        let mut input = InBuffer::around(&self.rest[..self.rest.len().min(STEP_INPUT_BYTES)]);
        let mut output = OutBuffer::around(&mut self.output);
        let expected = self.context.decompress_stream(&mut output, &mut input).map_err(error_of)?;
        self.is_after_frame = expected == 0;
        if self.rest.is_empty() && self.output.is_empty() && !self.is_after_frame {
            return Err(decompression_failed(Compression::Zstd, "the frame is truncated"));
        }
        self.rest = &self.rest[input.pos()..];
        Ok(true)
    }

    fn output(&self) -> &[u8] {
        &self.output
    }
}

#[cold]
fn error_of(code: ErrorCode) -> Error {
    match code.wrapping_neg() == ZSTD_ErrorCode::ZSTD_error_memory_allocation as usize {
        true => out_of_memory(),
        false => decompression_failed(Compression::Zstd, get_error_name(code)),
    }
}

fn out_of_memory() -> Error {
    Error::new(
        Code::Busy,
        "failed to allocate the batch's zstd window; retry, or use a lower compression level",
    )
}
