//! The streaming gzip decoder: one or more members.

use super::{Decoder, STEP_BYTES};
use crate::batch::Compression;
use crate::compression::decompression_failed;
use crate::error::Result;
use flate2::bufread::MultiGzDecoder;
use std::io::{self, BufRead, ErrorKind, Read};

/// The input of one step. Small, because an empty deflate block takes 10 bits and microseconds of work.
const STEP_INPUT_BYTES: usize = 2 * 1024;

pub(super) struct Gzip<'a> {
    decoder: MultiGzDecoder<MeteredInput<'a>>,
    output: Vec<u8>,
    filled: usize,
}

impl<'a> Gzip<'a> {
    pub(super) fn new(payload: &'a [u8]) -> Gzip<'a> {
        let decoder = MultiGzDecoder::new(MeteredInput { rest: payload, allowance: STEP_INPUT_BYTES });
        Gzip { decoder, output: vec![0; STEP_BYTES], filled: 0 }
    }
}

impl Decoder for Gzip<'_> {
    fn advance(&mut self) -> Result<bool> {
        self.decoder.get_mut().allowance = STEP_INPUT_BYTES;
        self.filled = match self.decoder.read(&mut self.output) {
            Ok(0) => return Ok(false),
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
            Err(error) => return Err(decompression_failed(Compression::Gzip, error)),
        };
        Ok(true)
    }

    fn output(&self) -> &[u8] {
        &self.output[..self.filled]
    }
}

/// Input that reports `WouldBlock` when its allowance is used up, which makes the decoder return to its
/// caller.
struct MeteredInput<'a> {
    rest: &'a [u8],
    allowance: usize,
}

impl BufRead for MeteredInput<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        match self.allowance {
            0 => Err(ErrorKind::WouldBlock.into()),
            allowance => Ok(&self.rest[..allowance.min(self.rest.len())]),
        }
    }

    fn consume(&mut self, bytes: usize) {
        self.rest = &self.rest[bytes..];
        self.allowance -= bytes;
    }
}

impl Read for MeteredInput<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let bytes = self.fill_buf()?.read(out)?;
        self.consume(bytes);
        Ok(bytes)
    }
}
