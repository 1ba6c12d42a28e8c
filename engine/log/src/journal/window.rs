//! A sequential reader of a journal file, with large direct reads and read-ahead. Unreadable blocks are
//! returned as zeros, so that the checksums determine what is lost.

use bytes::{Bytes, BytesMut};
use flumen_io::{File, IoBackend};
use flumen_model::node::limits::BLOCK_BYTES;
use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;

use crate::{read_retry, recovery_paths};

/// The size of one read. Two direct reads of 1 MiB in flight nearly reach the device's bandwidth.
const READ_BYTES: u64 = 1024 * 1024;
/// The number of reads in flight ahead of the parser.
const READS_AHEAD: usize = 2;

/// A sliding window over a file.
pub(crate) struct Window<B: IoBackend> {
    backend: B,
    file: B::File,
    bytes: Bytes,
    next: u64,
    end: u64,
    reads: VecDeque<Pin<Box<dyn Future<Output = Bytes>>>>,
}

impl<B: IoBackend> Window<B> {
    /// Creates a window over `[from, end)`. Both must be block-aligned.
    pub(crate) fn new(backend: &B, file: B::File, from: u64, end: u64) -> Window<B> {
        let mut window = Window {
            backend: backend.clone(),
            file,
            bytes: Bytes::new(),
            next: from,
            end,
            reads: VecDeque::new(),
        };
        window.read_ahead();
        window
    }

    /// The bytes in the window.
    pub(crate) fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Drops bytes from the front of the window.
    pub(crate) fn advance(&mut self, bytes: usize) {
        drop(self.bytes.split_to(bytes));
    }

    /// Extends the window to at least `bytes`, or to the end of the file.
    pub(crate) async fn fill(&mut self, bytes: usize) {
        if self.bytes.len() >= bytes || self.reads.is_empty() {
            return;
        }
        let mut joined = BytesMut::new();
        while self.bytes.len() + joined.len() < bytes {
            let Some(read) = self.reads.pop_front() else { break };
            let read = read.await;
            self.read_ahead();
            if self.bytes.is_empty() && joined.is_empty() {
                // In the common case the window is empty, and no copy is needed.
                self.bytes = read;
                continue;
            }
            joined.reserve(bytes.max(self.bytes.len() + read.len()));
            joined.extend_from_slice(&std::mem::take(&mut self.bytes));
            joined.extend_from_slice(&read);
        }
        if !joined.is_empty() {
            self.bytes = joined.freeze();
        }
    }

    fn read_ahead(&mut self) {
        while self.reads.len() < READS_AHEAD && self.next < self.end {
            let len = READ_BYTES.min(self.end - self.next);
            let read = read_or_zeros::<B>(self.file.clone(), self.next, len as usize);
            self.reads.push_back(Box::pin(self.backend.spawn(read)));
            self.next += len;
        }
    }
}

/// Reads exactly `len` bytes; blocks that cannot be read, or lie past the end of the file, are zeros.
pub(crate) async fn read_or_zeros<B: IoBackend>(file: B::File, position: u64, len: usize) -> Bytes {
    match file.read_at(position, len).await {
        Ok(bytes) if bytes.len() == len => bytes,
        Ok(short) => padded(&short, len),
        // One bad sector fails the whole read. Reading block by block confines the loss to its block.
        Err(_) => {
            let mut joined = BytesMut::with_capacity(len);
            for at in (0..len).step_by(BLOCK_BYTES) {
                let block = BLOCK_BYTES.min(len - at);
                match read_retry::read_at(&file, position + at as u64, block).await {
                    Ok(bytes) => joined.extend_from_slice(&bytes),
                    Err(error) => {
                        recovery_paths::record(recovery_paths::BLOCK_UNREADABLE);
                        tracing::warn!(position = position + at as u64, %error,
                            "failed to read a journal block; treating it as corrupt")
                    }
                }
                // A failed or short read must not shift the blocks after it.
                joined.resize(at + block, 0);
            }
            joined.freeze()
        }
    }
}

fn padded(short: &[u8], len: usize) -> Bytes {
    let mut whole = BytesMut::with_capacity(len);
    whole.extend_from_slice(short);
    whole.resize(len, 0);
    whole.freeze()
}
