//! Standard output of `flumen consume`. It tracks which records have not been written yet, and does not block
//! its caller while a pipe is full.

use bytes::{Buf, BufMut, BytesMut};
use flumen_cli::format::{DecodedRecord, Destination, Format};
use flumen_client::Record;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use std::collections::VecDeque;
use std::io;
use std::time::Duration;

const CHUNK_BYTES: usize = 64 * 1024;
/// PIPE_BUF: a writable pipe accepts this many bytes atomically and without blocking.
const ATOMIC_BYTES: usize = 4096;

/// A buffer of formatted records that have not been written yet.
pub(super) struct Output {
    destination: Destination,
    chunk_bytes: usize,
    bytes: BytesMut,
    /// The records in `bytes`, and the number of unwritten bytes of each.
    records: VecDeque<Record>,
    left_bytes: VecDeque<usize>,
    is_mid_record: bool,
}

impl Output {
    /// With `may_block`, writes are larger and need fewer system calls.
    pub(super) fn new(may_block: bool) -> Output {
        Output {
            destination: Destination::of_stdout(),
            chunk_bytes: if may_block { CHUNK_BYTES } else { ATOMIC_BYTES },
            bytes: BytesMut::new(),
            records: VecDeque::new(),
            left_bytes: VecDeque::new(),
            is_mid_record: false,
        }
    }

    pub(super) fn add(&mut self, record: Record, decoded: &DecodedRecord, format: &Format) {
        let before = self.bytes.len();
        format
            .write_decoded(&record, decoded, self.destination, &mut (&mut self.bytes).writer())
            .expect("writing to memory cannot fail");
        self.left_bytes.push_back(self.bytes.len() - before);
        self.records.push_back(record);
    }

    pub(super) fn has_any(&self) -> bool {
        !self.records.is_empty()
    }

    pub(super) fn has_chunk(&self) -> bool {
        self.bytes.len() >= self.chunk_bytes
    }

    /// Whether a record is partly written.
    pub(super) fn is_mid_record(&self) -> bool {
        self.is_mid_record
    }

    /// The records that are not completely written.
    pub(super) fn unwritten(&mut self) -> &[Record] {
        self.records.make_contiguous()
    }

    /// Writes one chunk, of whole records where they fit. Returns false if the output was not writable within
    /// `wait`.
    pub(super) fn write_chunk(&mut self, wait: Duration) -> io::Result<bool> {
        let ends = self.left_bytes.iter().scan(0, |end, bytes| {
            *end += bytes;
            Some(*end)
        });
        let end = ends.take_while(|end| *end <= self.chunk_bytes).last().unwrap_or(self.chunk_bytes);
        let out = io::stdout();
        let wait = Timespec::try_from(wait).ok();
        let written =
            poll(&mut [PollFd::new(&out, PollFlags::OUT)], wait.as_ref()).and_then(|ready| match ready {
                0 => Err(Errno::AGAIN),
                _ => rustix::io::write(&out, &self.bytes[..end]),
            });
        match written {
            Ok(bytes) => self.advance(bytes),
            Err(Errno::AGAIN | Errno::INTR) => return Ok(false),
            Err(error) => return Err(error.into()),
        }
        Ok(true)
    }

    fn advance(&mut self, mut bytes: usize) {
        self.bytes.advance(bytes);
        while let Some(left) = self.left_bytes.pop_front_if(|left| *left <= bytes) {
            bytes -= left;
            self.records.pop_front();
        }
        self.left_bytes.front_mut().into_iter().for_each(|left| *left -= bytes);
        self.is_mid_record = bytes > 0;
    }
}
