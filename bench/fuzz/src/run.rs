//! The replay and fuzz loops.

use crate::corpus;
use crate::monitor::watch;
use crate::mutate::mutated;
use crate::targets::Target;
use flumen_io::rng::Rng;
use std::io;
use std::time::{Duration, Instant};

/// When to stop fuzzing.
#[derive(Clone, Copy, Debug)]
pub enum Until {
    /// After this many inputs.
    Inputs(u64),
    /// After this much time.
    Time(Duration),
}

/// Runs a target on its whole corpus and returns the number of inputs.
///
/// # Errors
/// The corpus cannot be read.
pub fn replay(target: &'static Target) -> io::Result<u64> {
    let inputs = corpus::load(target.name)?;
    for (_, input) in &inputs {
        watch(target, input);
    }
    Ok(inputs.len() as u64)
}

/// Runs a target on mutations of its corpus and returns the number of inputs. The same seed gives the same
/// inputs.
///
/// # Errors
/// The corpus cannot be read.
pub fn fuzz(target: &'static Target, seed: u64, until: Until) -> io::Result<u64> {
    let corpus: Vec<Vec<u8>> = corpus::load(target.name)?.into_iter().map(|(_, input)| input).collect();
    let mut rng = Rng::with_salt(seed, crc32c::crc32c(target.name.as_bytes()).into());
    let start = Instant::now();
    let mut inputs = 0;
    let continues = |inputs: u64| match until {
        Until::Inputs(max) => inputs < max,
        Until::Time(max) => start.elapsed() < max,
    };
    while continues(inputs) {
        let mut input = mutated(&corpus, &mut rng);
        // Occasionally leave the checksums wrong.
        if !rng.one_in(8) {
            (target.fix_checksums)(&mut input);
        }
        watch(target, &input);
        inputs += 1;
    }
    Ok(inputs)
}
