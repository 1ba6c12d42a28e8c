//! Monitor that enforces the memory and time limits on one input at a time, and saves the input if the target
//! panics or hangs. The input is saved in the panic hook, so that it survives an abort.

// stderr is the only channel left during a panic or an abort.
#![allow(clippy::print_stderr)]

use crate::corpus;
use crate::targets::Target;
use peak_alloc::PeakAlloc;
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::time::{Duration, Instant};

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

/// The time limit for one input, generous enough for the slowest machine.
const TIME_MAX: Duration = Duration::from_secs(20);

/// Serializes inputs, because memory is measured for the whole process.
static TURN: Mutex<()> = Mutex::new(());
static CURRENT: Mutex<Option<Current>> = Mutex::new(None);

/// The input that a target is processing.
struct Current {
    target: &'static str,
    input: Vec<u8>,
    since: Instant,
}

fn locked<T>(of: &Mutex<T>) -> MutexGuard<'_, T> {
    of.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a target on an input.
///
/// # Panics
/// If the target panics or exceeds its time or memory limit. The input is saved first.
pub fn watch(target: &'static Target, input: &[u8]) {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        save_on_panic();
        std::thread::spawn(end_on_hang);
    });
    let _turn = locked(&TURN);
    *locked(&CURRENT) = Some(Current { target: target.name, input: input.to_vec(), since: Instant::now() });
    MEMORY.reset_peak_usage();
    let before = MEMORY.current_usage();
    (target.run)(input);
    let memory = MEMORY.peak_usage().saturating_sub(before);
    let memory_max = target.memory_max(input.len());
    assert!(memory <= memory_max, "{}: {} bytes took {memory} bytes of memory", target.name, input.len());
    *locked(&CURRENT) = None;
}

fn save_on_panic() {
    let before = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if let Some(current) = locked(&CURRENT).take() {
            save(&current);
        }
        before(panic);
    }));
}

/// Only aborting the process can stop an endless loop.
fn end_on_hang() {
    loop {
        std::thread::sleep(Duration::from_secs(1));
        if let Some(current) = locked(&CURRENT).take_if(|current| current.since.elapsed() > TIME_MAX) {
            eprintln!("{}: {} bytes took over {TIME_MAX:?}", current.target, current.input.len());
            save(&current);
            std::process::abort();
        }
    }
}

fn save(Current { target, input, .. }: &Current) {
    match corpus::save(target, &format!("found-{:08x}", crc32c::crc32c(input)), input) {
        Ok(path) => eprintln!("{target}: saved the input as {}", path.display()),
        Err(error) => eprintln!("{target}: failed to save the input ({error}): {input:02x?}"),
    }
}
