//! Test helpers that poll futures and conditions. The contract tests include this file by its path.

use crate::IoBackend;
use std::future::{Future, poll_fn};
use std::task::Poll;
use std::time::Duration;

/// Polls a future once and drops it, which cancels it at the worst moment.
pub(crate) async fn poll_once_and_drop(future: impl Future) {
    let mut future = Box::pin(future);
    poll_fn(|cx| {
        let _ = future.as_mut().poll(cx);
        Poll::Ready(())
    })
    .await;
}

/// Polls until `done`; panics after a timeout.
pub(crate) async fn eventually<B: IoBackend>(backend: &B, what: &str, done: impl Fn() -> bool) {
    let start = backend.now();
    while !done() {
        assert!(backend.now().since(start) < Duration::from_secs(20), "timed out waiting for: {what}");
        backend.sleep(Duration::from_millis(1)).await;
    }
}
