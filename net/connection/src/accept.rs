//! The accept loop and the limit on open connections.

use flumen_io::{IoBackend, Listener};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The pause after a failed accept, for example when the process is out of descriptors.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A limit on open connections. Listeners that share a counter share the limit.
#[derive(Debug)]
pub struct ConnectionLimit {
    open: Arc<AtomicUsize>,
    max: usize,
}

/// One connection's share of a [`ConnectionLimit`]. It moves between cores with the connection and is released on drop.
#[derive(Debug)]
pub struct Permit(Arc<AtomicUsize>);

impl ConnectionLimit {
    /// Admits connections while `open` is below `max`. All listeners that share `open` must run on one core.
    pub fn new(open: Arc<AtomicUsize>, max: usize) -> ConnectionLimit {
        ConnectionLimit { open, max }
    }

    fn try_acquire(&self) -> Option<Permit> {
        // Other cores only decrement, so the count cannot grow between the check and the increment.
        if self.open.load(Ordering::Relaxed) >= self.max {
            return None;
        }
        self.open.fetch_add(1, Ordering::Relaxed);
        Some(Permit(self.open.clone()))
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Accepts connections until `is_closing`. `on_accept` receives each one with its permit, or with `None` if the limit is
/// reached. A failed accept is retried; `on_error` is called once per series of failures.
pub async fn accept<B: IoBackend>(
    backend: &B,
    listener: &B::Listener,
    limit: ConnectionLimit,
    is_closing: impl Fn() -> bool,
    mut on_accept: impl FnMut(B::Stream, Option<Permit>),
    on_error: impl Fn(&io::Error),
) {
    let mut is_failing = false;
    while !is_closing() {
        match listener.accept().await {
            Ok(stream) => {
                is_failing = false;
                on_accept(stream, limit.try_acquire());
            }
            Err(_) if is_closing() => break,
            Err(error) => {
                if !std::mem::replace(&mut is_failing, true) {
                    on_error(&error);
                }
                backend.sleep(RETRY_DELAY).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_share_a_limit_and_a_dropped_permit_frees_its_place() {
        let open = Arc::new(AtomicUsize::new(0));
        let [native, kafka] = [(); 2].map(|()| ConnectionLimit::new(open.clone(), 2));
        let (first, _second) = (native.try_acquire().unwrap(), kafka.try_acquire().unwrap());
        assert!(native.try_acquire().is_none() && kafka.try_acquire().is_none());
        drop(first);
        assert!(kafka.try_acquire().is_some());
    }
}
