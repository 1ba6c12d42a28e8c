//! Named counters: client actions, faults, and the paths that recovery took.

use std::collections::BTreeMap;
use std::fmt;

/// Entries with this prefix hold a maximum instead of a sum.
const MAX_PREFIX: &str = "max: ";

/// Counters by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats(BTreeMap<String, u64>);

impl Stats {
    /// Adds to a counter.
    pub fn count(&mut self, what: &str, times: u64) {
        if times == 0 {
            return;
        }
        match self.0.get_mut(what) {
            Some(count) => *count += times,
            None => drop(self.0.insert(what.to_string(), times)),
        }
    }

    /// Raises a maximum. Its name gets `MAX_PREFIX`, so that merging keeps the largest value.
    pub fn max(&mut self, what: &str, value: u64) {
        let max = self.0.entry(format!("{MAX_PREFIX}{what}")).or_default();
        *max = value.max(*max);
    }

    /// Merges other counters into these.
    pub fn add(&mut self, other: &Stats) {
        for (what, value) in &other.0 {
            match what.strip_prefix(MAX_PREFIX) {
                Some(what) => self.max(what, *value),
                None => self.count(what, *value),
            }
        }
    }

    /// The value of a counter.
    pub fn of(&self, what: &str) -> u64 {
        self.0.get(what).copied().unwrap_or(0)
    }

    /// All counters with a prefix, with the prefix removed.
    pub fn with_prefix<'a>(&'a self, with: &'a str) -> impl Iterator<Item = (&'a str, u64)> + 'a {
        self.0.iter().filter_map(move |(what, times)| Some((what.strip_prefix(with)?, *times)))
    }
}

impl fmt::Display for Stats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (what, times) in &self.0 {
            writeln!(f, "  {what:<44} {times:>12}")?;
        }
        Ok(())
    }
}
