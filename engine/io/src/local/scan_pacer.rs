//! The pauses of a long scan that no client waits for. Yielding lets the core's other tasks run, but not the
//! kernel threads on the same CPU that complete its writes.

use crate::{IoBackend, Mono};
use std::time::Duration;

const SLICE: Duration = Duration::from_micros(60);
const PAUSE: Duration = Duration::from_micros(200);
/// After this time a scan only yields, so that it finishes on a large or busy node too.
const PACED_MAX: Duration = Duration::from_millis(50);

/// Paces one scan.
pub struct ScanPacer<'a, B> {
    backend: &'a B,
    began: Mono,
    resumed: Mono,
}

impl<'a, B: IoBackend> ScanPacer<'a, B> {
    /// Starts a scan.
    pub fn new(backend: &'a B) -> ScanPacer<'a, B> {
        let began = backend.now();
        ScanPacer { backend, began, resumed: began }
    }

    /// Sleeps if the scan has used up its time slice, and yields otherwise.
    pub async fn pause(&mut self) {
        let now = self.backend.now();
        if now.since(self.resumed) < SLICE || now.since(self.began) > PACED_MAX {
            return self.backend.yield_now().await;
        }
        self.backend.sleep(PAUSE).await;
        self.resumed = self.backend.now();
    }
}
