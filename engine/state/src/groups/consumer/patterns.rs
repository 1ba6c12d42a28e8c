//! The subscription patterns of a consumer group and the topics that they match. Matching is done in slices
//! of bounded work, so that neither a large pattern nor many topics stall the coordinator. In the usual case
//! the first slice does all of it.

use super::partition_set::Topics;
use super::re2::translate;
use crate::metadata::{MetadataView, Topic};
use flumen_model::node::limits::{
    GROUP_MATCH_STEPS_MAX, GROUP_PATTERN_BYTES_MAX, GROUP_PATTERN_COMPILED_BYTES,
};
use flumen_model::{Code, Error, Mono, Result};
use regex::bytes::{Regex, RegexBuilder};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// A pattern with more automaton states than this is large: it stays compiled between slices, and only one
/// does at a time.
const SMALL_STATES_MAX: u64 = 2048;
/// How often a large pattern checks whether it is its turn.
const RETRY_EVERY: Duration = Duration::from_millis(10);
/// Compiling one state costs about as much as this many matching steps.
const COMPILE_STEPS: u64 = 64;
/// The least memory that one state takes.
const STATE_BYTES: usize = 16;

/// The work and memory that all groups share for matching.
#[derive(Debug, Default)]
pub(in crate::groups) struct MatchBudget {
    /// Steps spent in the current slice. A step is one automaton state for one byte of a name.
    spent: u64,
    /// The scan of a large pattern holds a clone.
    large_permit: Rc<()>,
    validated: Option<(Box<str>, Regex)>,
    /// All topics, with their metadata version.
    topics: (u64, Rc<[Arc<Topic>]>),
}

impl MatchBudget {
    /// Starts a new slice.
    pub(in crate::groups) fn refill(&mut self) {
        self.spent = 0;
        self.validated = None;
    }

    /// Compiles a new pattern, and keeps the result for a scan that begins in this slice.
    pub(super) fn validate(&mut self, pattern: &str) -> Result<()> {
        self.validated = Some((pattern.into(), compile(pattern)?));
        Ok(())
    }

    fn is_exhausted(&self) -> bool {
        self.spent >= GROUP_MATCH_STEPS_MAX
    }

    fn topics(&mut self, view: &MetadataView) -> (u64, Rc<[Arc<Topic>]>) {
        if self.topics.0 != view.version() {
            self.topics = (view.version(), view.topics().cloned().collect());
        }
        self.topics.clone()
    }
}

#[derive(Debug, Default)]
struct Matches {
    /// The metadata version of the last complete scan.
    version: Option<u64>,
    topics: Topics,
}

/// One pattern being matched against all topics.
#[derive(Debug)]
struct Scan {
    pattern: Box<str>,
    states: u64,
    version: u64,
    topics: Rc<[Arc<Topic>]>,
    next: usize,
    found: Topics,
    /// A large pattern, compiled, with the permit to keep it.
    large: Option<(Regex, Rc<()>)>,
}

/// The patterns of one group.
#[derive(Debug, Default)]
pub(super) struct Patterns {
    all: BTreeMap<Box<str>, Matches>,
    /// Matches from before this metadata version are outdated.
    due: u64,
    scan: Option<Scan>,
    wake: Option<Mono>,
}

impl Patterns {
    pub(super) fn contains(&self, pattern: &str) -> bool {
        self.all.contains_key(pattern)
    }

    pub(super) fn add(&mut self, pattern: &str) {
        self.all.entry(pattern.into()).or_default();
    }

    pub(super) fn retain(&mut self, is_used: impl Fn(&str) -> bool) {
        self.all.retain(|pattern, _| is_used(pattern));
        self.scan.take_if(|scan| !is_used(&scan.pattern));
    }

    /// The topics that a pattern matched in its last complete scan.
    pub(super) fn topics_of(&self, pattern: &str) -> Option<&Topics> {
        self.all.get(pattern).map(|matches| &matches.topics)
    }

    /// Whether every pattern has had a complete scan.
    pub(super) fn are_resolved(&self) -> bool {
        self.all.values().all(|matches| matches.version.is_some())
    }

    /// Schedules a scan of every pattern that has not seen this metadata version.
    pub(super) fn invalidate(&mut self, version: u64) {
        self.due = version;
    }

    /// When [`Patterns::advance`] has more to do.
    pub(super) fn next_wake(&self) -> Option<Mono> {
        self.wake
    }

    /// Matches until all patterns are up to date or the budget is exhausted. Returns whether any result has
    /// changed.
    pub(super) fn advance(&mut self, view: &MetadataView, budget: &mut MatchBudget, now: Mono) -> bool {
        let mut is_changed = false;
        while let Some(pattern) = self.next_pattern() {
            if budget.is_exhausted() {
                // An older wake-up comes first in the next slice.
                self.wake = self.wake.or(Some(now));
                return is_changed;
            }
            let scan = self.scan.take().unwrap_or_else(|| Scan::new(pattern, budget.topics(view)));
            let scan = self.scan.insert(scan);
            if !scan.run(budget) {
                self.wake = Some(now.plus(RETRY_EVERY));
                return is_changed;
            }
            self.wake = Some(now);
            if let Some(scan) = self.scan.take_if(|scan| scan.next == scan.topics.len()) {
                let matches = self.all.entry(scan.pattern).or_default();
                is_changed |= matches.topics != scan.found;
                *matches = Matches { version: Some(scan.version), topics: scan.found };
            }
        }
        self.wake = None;
        is_changed
    }

    /// The pattern with the oldest result, if that is outdated.
    fn next_pattern(&self) -> Option<Box<str>> {
        let (pattern, matches) = self.all.iter().min_by_key(|(_, matches)| matches.version)?;
        (matches.version < Some(self.due)).then(|| pattern.clone())
    }
}

impl Scan {
    fn new(pattern: Box<str>, (version, topics): (u64, Rc<[Arc<Topic>]>)) -> Scan {
        let expansion = translate(&pattern).map_or(1, |translation| translation.expansion);
        let states = expansion.saturating_mul(pattern.len() as u64);
        let states = states.min((compiled_bytes_max(&pattern) / STATE_BYTES) as u64);
        Scan { pattern, states, version, topics, next: 0, found: Topics::new(), large: None }
    }

    /// Matches at least one topic. Returns false if it has to wait for the scan of another large pattern.
    fn run(&mut self, budget: &mut MatchBudget) -> bool {
        let is_large = self.states > SMALL_STATES_MAX;
        let regex = match self.large.take() {
            Some((regex, _)) => Ok(regex),
            None if is_large && Rc::strong_count(&budget.large_permit) > 1 => return false,
            None => {
                budget.spent += self.states * COMPILE_STEPS;
                let validated = budget.validated.take_if(|(pattern, _)| *pattern == self.pattern);
                validated.map_or_else(|| compile(&self.pattern), |(_, regex)| Ok(regex))
            }
        };
        // Only a pattern that another release stored can fail here.
        let Ok(regex) = regex else {
            self.next = self.topics.len();
            return true;
        };
        while let Some(topic) = self.topics.get(self.next) {
            let name = topic.name.as_str().as_bytes();
            self.found.extend(regex.is_match(name).then_some(topic.id));
            self.next += 1;
            budget.spent += self.states * name.len() as u64;
            if budget.is_exhausted() {
                break;
            }
        }
        self.large = is_large.then(|| (regex, budget.large_permit.clone()));
        true
    }
}

fn compiled_bytes_max(pattern: &str) -> usize {
    let (base, per_byte) = GROUP_PATTERN_COMPILED_BYTES;
    base + per_byte * pattern.len()
}

/// Compiles a pattern that must match a whole name.
///
/// # Errors
/// [`Code::InvalidPattern`] if its syntax is invalid or it is too large.
pub fn compile(pattern: &str) -> Result<Regex> {
    let invalid = |cause: &str| {
        Error::new(Code::InvalidPattern, format!("failed to compile the subscription pattern: {cause:.200}"))
    };
    let too_long = || {
        invalid(&format!(
            "it is longer than {GROUP_PATTERN_BYTES_MAX} bytes; subscribe to the topics by name"
        ))
    };
    if pattern.len() > GROUP_PATTERN_BYTES_MAX {
        return Err(too_long());
    }
    let regex = translate(pattern).map_err(invalid)?.regex;
    if regex.len() > 2 * GROUP_PATTERN_BYTES_MAX {
        return Err(too_long());
    }
    let bytes_max = compiled_bytes_max(pattern);
    let compiled =
        RegexBuilder::new(&regex).unicode(false).size_limit(bytes_max).dfa_size_limit(bytes_max).build();
    // The lines before the last quote the translation, which the user did not write.
    compiled.map_err(|error| invalid(error.to_string().lines().last().unwrap_or_default()))
}
