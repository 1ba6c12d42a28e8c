//! The longest stalls of a run, with their causes. A fixed number is kept. A stall that overlaps no known
//! server event is always attributed to the device or the CPU.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The cause of a stall that overlaps no server event: the disk was slow, or no CPU was free.
pub const NO_EVENT: &str = "device or CPU";

/// One stall.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stall {
    /// When the request was due, since the start of the run.
    pub due: Duration,
    /// How long it took.
    pub latency: Duration,
    /// What the server did meanwhile: `flush` (to segments), `checkpoint`, `roll`, `retention`; or
    /// [`NO_EVENT`].
    pub cause: String,
}

/// A server activity that can delay appends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// When it began, since the start of the run.
    pub from: Duration,
    /// When it ended.
    pub to: Duration,
    /// The kind of activity, such as `checkpoint`.
    pub what: String,
    /// How long appends certainly waited for it; zero where that is not known.
    pub held: Duration,
}

/// The longest stalls so far, longest first.
#[derive(Clone, Debug)]
pub struct Stalls {
    kept: Vec<Stall>,
    most: usize,
}

impl Stalls {
    /// Keeps the `most` longest.
    pub fn new(most: usize) -> Stalls {
        Stalls { kept: Vec::with_capacity(most + 1), most }
    }

    /// Records one latency. Consecutive requests are delayed by the same stall, so only the longest of
    /// overlapping waits is kept.
    pub fn see(&mut self, due: Duration, latency: Duration) {
        if self.kept.len() == self.most && self.kept.last().is_none_or(|least| least.latency >= latency) {
            return;
        }
        let overlaps = |stall: &Stall| stall.due < due + latency && due < stall.due + stall.latency;
        if self.kept.iter().any(|stall| overlaps(stall) && stall.latency >= latency) {
            return;
        }
        self.kept.retain(|stall| !overlaps(stall));
        let at = self.kept.partition_point(|stall| stall.latency >= latency);
        self.kept.insert(at, Stall { due, latency, cause: String::new() });
        self.kept.truncate(self.most);
    }

    /// Attributes each stall to every kind of event that overlaps it, with the known delay, or to
    /// [`NO_EVENT`].
    pub fn explained_by(mut self, events: &[Event]) -> Vec<Stall> {
        for stall in &mut self.kept {
            let end = stall.due + stall.latency;
            let mut kinds: BTreeMap<&str, Duration> = BTreeMap::new();
            for event in events.iter().filter(|event| event.from < end && stall.due < event.to) {
                *kinds.entry(&event.what).or_default() += event.held;
            }
            let kinds = kinds.into_iter().map(|(kind, held)| match held.min(stall.latency).as_millis() {
                0 => kind.to_owned(),
                ms => format!("{kind} {ms} ms"),
            });
            stall.cause = kinds.collect::<Vec<_>>().join(" + ");
            if stall.cause.is_empty() {
                stall.cause = NO_EVENT.to_owned();
            }
        }
        self.kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    #[test]
    fn one_stall_is_kept_once_however_many_requests_it_held_up() {
        let mut stalls = Stalls::new(3);
        (0..50).for_each(|n| stalls.see(ms(100 + n), ms(50 - n)));
        (0..50).for_each(|n| stalls.see(ms(500 + n), ms(20 - n.min(19))));
        let kept = stalls.explained_by(&[]);
        let longest: Vec<_> = kept.iter().map(|stall| (stall.due, stall.latency)).collect();
        assert_eq!(longest[..2], [(ms(100), ms(50)), (ms(500), ms(20))]);
    }

    #[test]
    fn a_stall_is_attributed_to_overlapping_events_or_the_device() {
        let mut stalls = Stalls::new(2);
        stalls.see(ms(100), ms(10));
        stalls.see(ms(300), ms(5));
        let event = |from, to, what: &str, held| Event {
            from: ms(from),
            to: ms(to),
            what: what.into(),
            held: ms(held),
        };
        let events = [
            event(90, 101, "roll", 0),
            event(95, 105, "slow device", 7),
            event(105, 200, "checkpoint", 0),
            event(110, 300, "flush", 0),
        ];
        let kept = stalls.explained_by(&events);
        assert_eq!(kept[0].cause, "checkpoint + roll + slow device 7 ms");
        assert_eq!(kept[1].cause, NO_EVENT);
    }
}
