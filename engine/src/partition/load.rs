//! A partition's write rate: the mean over about a minute, or since the first sample.

use flumen_io::Mono;
use std::cell::Cell;

const WINDOW_MS: u64 = 60_000;

/// A decaying byte counter.
#[derive(Default)]
pub(crate) struct WriteRate {
    total: Cell<u64>,
    bytes: Cell<u64>,
    /// The length of the window that `bytes` covers.
    ms: Cell<u64>,
    /// The end of the window that `bytes` covers.
    sampled_at: Cell<Option<Mono>>,
}

impl WriteRate {
    pub(super) fn add(&self, bytes: usize) {
        self.bytes.set(self.bytes.get().wrapping_add(bytes as u64));
        self.total.set(self.total.get().wrapping_add(bytes as u64));
    }

    /// All bytes so far, without decay.
    pub(crate) fn total(&self) -> u64 {
        self.total.get()
    }

    /// Decays old bytes. Call it every few seconds.
    pub(crate) fn sample(&self, now: Mono) {
        let passed =
            self.sampled_at.replace(Some(now)).map_or(0, |before| now.since(before).as_millis() as u64);
        let ms = self.ms.get() + passed;
        self.ms.set(ms.min(WINDOW_MS));
        self.bytes.set(self.bytes.get().saturating_mul(self.ms.get()).checked_div(ms).unwrap_or(0));
    }

    pub(crate) fn bytes_per_second(&self) -> u64 {
        self.bytes.get().saturating_mul(1000) / self.ms.get().max(1000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_rate_is_measured_at_once_and_decays_within_minutes() {
        let load = WriteRate::default();
        for second in 0..400 {
            load.add(if second < 100 { 50_000 } else { 0 });
            load.sample(Mono(second * 1_000_000_000));
            assert!(!(1..100).contains(&second) || load.bytes_per_second() == 50_000, "second {second}");
        }
        assert!(load.bytes_per_second() < 500);
    }
}
