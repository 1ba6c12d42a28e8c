//! A worker's notes on standard error. A thread writes them, because a full pipe must not stop the worker's renewals and
//! acknowledgements.

use flumen_cli::print;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{self, SyncSender};
use std::thread;
use std::time::{Duration, Instant};

/// Further notes are dropped while this many wait.
const QUEUED_MAX: usize = 10_000;
/// How long a worker that was told to stop waits for its notes.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

static UNWRITTEN: AtomicUsize = AtomicUsize::new(0);
static DROPPED: AtomicUsize = AtomicUsize::new(0);

/// `None` if the process may start no more threads.
static WRITER: LazyLock<Option<SyncSender<String>>> = LazyLock::new(|| {
    let (sender, notes) = mpsc::sync_channel::<String>(QUEUED_MAX);
    let write_all = move || {
        for line in notes {
            print::note(&line);
            if let dropped @ 1.. = DROPPED.swap(0, Ordering::Relaxed) {
                print::note(&format!("note: dropped {dropped} notes, because standard error was not read"));
            }
            UNWRITTEN.fetch_sub(1, Ordering::Release);
        }
    };
    thread::Builder::new().spawn(write_all).ok().map(|_| sender)
});

/// Queues a line for standard error.
pub(super) fn note(line: String) {
    let Some(writer) = &*WRITER else { return print::note(&line) };
    UNWRITTEN.fetch_add(1, Ordering::Relaxed);
    if writer.try_send(line).is_err() {
        UNWRITTEN.fetch_sub(1, Ordering::Relaxed);
        DROPPED.fetch_add(1, Ordering::Relaxed);
    }
}

/// Waits until all notes are written, or briefly once `stop` is set.
pub(super) fn flush(stop: &AtomicBool) {
    let began = Instant::now();
    let has_timed_out = || stop.load(Ordering::Relaxed) && began.elapsed() >= STOP_TIMEOUT;
    while UNWRITTEN.load(Ordering::Acquire) > 0 && !has_timed_out() {
        thread::sleep(POLL_INTERVAL);
    }
}
