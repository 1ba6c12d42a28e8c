//! A sequential reader of one segment. It returns verified buffers from disk, with read-ahead within the read
//! budget, and then the tail from memory. It never returns bytes of a chunk that fails its checksum.

use crate::segment::files::{Checked, FileKind, ReadFault};
use crate::segment::format::seed::SegmentSeed;
use crate::segment::read::budget::ReadBudget;
use crate::segment::read::view::SegmentView;
use crate::segment::segments::Segments;
use bytes::Bytes;
use crc32c::crc32c_append;
use flumen_io::{File, IoBackend};
use flumen_model::node::limits::CHUNK_BYTES;
use std::collections::VecDeque;
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::rc::Rc;

const CHUNK: u64 = CHUNK_BYTES as u64;

/// The intact prefix of a read, and the fault after it, if any.
type Verified = (Bytes, Option<ReadFault>);

struct Request {
    start: u64,
    done: Pin<Box<dyn Future<Output = Verified>>>,
}

/// A sequential reader of one segment.
pub(crate) struct SegmentReader<'a, B: IoBackend> {
    segments: &'a Segments<B>,
    backend: &'a B,
    budget: &'a ReadBudget,
    view: &'a SegmentView,
    /// The position of the next byte to return.
    position: u64,
    /// The position of the next chunk to request.
    next: u64,
    /// The end of the read-ahead.
    ahead_to: u64,
    /// How far to extend the read-ahead when the reader reaches its end.
    more: u64,
    requests: VecDeque<Request>,
    failed: Option<ReadFault>,
}

impl<'a, B: IoBackend> SegmentReader<'a, B> {
    /// Creates a reader at `position` that expects to read about `bytes`. A long read gets one more chunk of
    /// read-ahead, for the bytes that precede the first requested batch.
    pub(crate) fn new(
        segments: &'a Segments<B>,
        backend: &'a B,
        budget: &'a ReadBudget,
        view: &'a SegmentView,
        position: u64,
        bytes: usize,
    ) -> SegmentReader<'a, B> {
        let skipped = if bytes as u64 > CHUNK { CHUNK } else { 0 };
        let ahead_to = position.saturating_add(bytes as u64 + skipped);
        let next = position - position % CHUNK;
        SegmentReader {
            segments,
            backend,
            budget,
            view,
            position,
            next,
            ahead_to,
            more: CHUNK,
            requests: VecDeque::new(),
            failed: None,
        }
    }

    /// Returns the next buffer, or `None` at the end. The reader must not be used after an error.
    pub(crate) async fn next(&mut self) -> Checked<Option<Bytes>> {
        if let Some(error) = self.failed.take() {
            return Err(error);
        }
        let disk_bytes = self.view.disk_bytes();
        if self.position >= disk_bytes {
            let skip = (self.position - disk_bytes).min(self.view.bytes() - disk_bytes) as usize;
            let tail = self.view.tail().split_off(skip);
            self.position += tail.len() as u64;
            return Ok((!tail.is_empty()).then_some(tail));
        }
        self.request_ahead().await?;
        let request = self.requests.pop_front().expect("the remaining data on disk was requested");
        let (bytes, failed) = request.done.await;
        let end = (request.start + bytes.len() as u64).min(disk_bytes);
        if end <= self.position {
            return Err(failed.expect("a read without intact bytes has a fault"));
        }
        self.failed = failed;
        let piece = bytes.slice((self.position - request.start) as usize..(end - request.start) as usize);
        self.position = end;
        Ok(Some(piece))
    }

    async fn request_ahead(&mut self) -> Checked<()> {
        let request_bytes = (self.budget.request_bytes() as u64 / CHUNK * CHUNK).max(CHUNK);
        if self.requests.is_empty() && self.next >= self.ahead_to {
            self.ahead_to = self.next + self.more;
            self.more = request_bytes;
        }
        let end = self.ahead_to.min(self.view.disk_blocks());
        while self.next < end && self.requests.len() < self.budget.requests_ahead() {
            // Read whole chunks, since that is the unit of checksums. The last chunk may be shorter.
            let wanted = (end - self.next).next_multiple_of(CHUNK).min(request_bytes);
            let len = wanted.min(self.view.disk_blocks() - self.next);
            let request = self.request(self.next, len as usize).await?;
            self.requests.push_back(request);
            self.next += len;
        }
        Ok(())
    }

    async fn request(&self, start: u64, len: usize) -> Checked<Request> {
        let first = (start / CHUNK) as u32;
        let mut expected = Vec::with_capacity(len.div_ceil(CHUNK_BYTES));
        for chunk in first..first + len.div_ceil(CHUNK_BYTES) as u32 {
            expected.push(self.segments.entry(self.backend, self.view, chunk).await?.chunk_crc());
        }
        let segment = self.view.id();
        let read = VerifiedRead {
            backend: self.backend.clone(),
            file: self.segments.log_file(self.backend, self.view).await?,
            budget: self.budget.clone(),
            seed: SegmentSeed::of(self.segments.spec.seed, segment),
            path: Rc::new(self.segments.path_of(segment, FileKind::Log)),
            start,
            len,
            expected,
        };
        Ok(Request { start, done: Box::pin(self.backend.spawn(read.run())) })
    }
}

/// One disk read, with the expected checksums of its chunks.
struct VerifiedRead<B: IoBackend> {
    backend: B,
    file: B::File,
    budget: ReadBudget,
    seed: SegmentSeed,
    path: Rc<PathBuf>,
    start: u64,
    len: usize,
    expected: Vec<u32>,
}

impl<B: IoBackend> VerifiedRead<B> {
    async fn run(self) -> Verified {
        let permit = self.budget.take(self.len).await;
        let wait = self.budget.backoff.reserve(self.backend.now(), self.len);
        if !wait.is_zero() {
            self.backend.sleep(wait).await;
        }
        let turn = self.budget.device_turn(&self.backend, self.len).await;
        let read = match self.budget.is_idle {
            true => self.file.read_at_idle_priority(self.start, self.len).await,
            false => self.file.read_at(self.start, self.len).await,
        };
        drop((turn, permit));
        // Let the reads that were waiting for the permit reach the device before verifying this one.
        self.backend.yield_now().await;
        match read {
            Ok(bytes) => self.verify(bytes),
            Err(error) => (Bytes::new(), Some(ReadFault::read(&self.path, self.start, &error))),
        }
    }

    /// Truncates the bytes at the first corrupt chunk.
    fn verify(&self, mut bytes: Bytes) -> Verified {
        for (i, &expected) in self.expected.iter().enumerate() {
            let at = i * CHUNK_BYTES;
            let end = self.len.min(at + CHUNK_BYTES);
            let Some(chunk) = bytes.get(at..end) else {
                let failed =
                    ReadFault::new(&self.path, self.start + bytes.len() as u64, "the file is truncated");
                bytes.truncate(at);
                return (bytes, Some(failed));
            };
            let number = ((self.start + at as u64) / CHUNK) as u32;
            if crc32c_append(self.seed.chunk(number), chunk) != expected {
                let failed = ReadFault::new(
                    &self.path,
                    self.start + at as u64,
                    "the chunk does not match its checksum",
                );
                bytes.truncate(at);
                return (bytes, Some(failed));
            }
        }
        (bytes, None)
    }
}
