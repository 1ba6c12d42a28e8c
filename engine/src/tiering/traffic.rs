//! A node's counts of its requests to object stores.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The kinds of requests.
#[derive(Clone, Copy, Debug)]
pub(super) enum Request {
    Read,
    Write,
    List,
    Delete,
}

impl Request {
    const ALL: [Request; 4] = [Request::Read, Request::Write, Request::List, Request::Delete];

    pub(super) fn name(self) -> &'static str {
        ["read", "write", "list", "delete"][self as usize]
    }
}

/// The counts for one kind of request.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestCounts {
    /// `read`, `write`, `list` or `delete`.
    pub operation: &'static str,
    /// The requests that have ended.
    pub requests: u64,
    /// The requests that have failed.
    pub failures: u64,
    /// The bytes of objects that were transferred.
    pub bytes: u64,
}

#[derive(Debug, Default)]
struct Counters {
    requests: AtomicU64,
    failures: AtomicU64,
    bytes: AtomicU64,
}

#[derive(Debug, Default)]
pub(super) struct Traffic([Counters; Request::ALL.len()]);

impl Traffic {
    pub(super) fn count(&self, request: Request, has_failed: bool) {
        self.0[request as usize].requests.fetch_add(1, Relaxed);
        self.0[request as usize].failures.fetch_add(has_failed.into(), Relaxed);
    }

    pub(super) fn count_bytes(&self, request: Request, bytes: u64) {
        self.0[request as usize].bytes.fetch_add(bytes, Relaxed);
    }

    pub(super) fn counts(&self) -> Vec<RequestCounts> {
        let read = |(request, counters): (Request, &Counters)| RequestCounts {
            operation: request.name(),
            requests: counters.requests.load(Relaxed),
            failures: counters.failures.load(Relaxed),
            bytes: counters.bytes.load(Relaxed),
        };
        Request::ALL.into_iter().zip(&self.0).map(read).collect()
    }
}
