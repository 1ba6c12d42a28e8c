//! One run, from a seed or from recorded actions. It catches and classifies failures.

use super::act::Action;
use super::game::Replay;
use super::mode::{FaultRates, Mode};
use super::player::Generator;
use crate::common::notes::{Counts, Recorder};
use crate::common::replica::Behavior;
use flumen_replication::Index;
use std::any::Any;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The result of a successful run.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// The hash of all events.
    pub(crate) trace: u64,
    pub(crate) events: u64,
    pub(crate) counts: Counts,
    pub(crate) acks: usize,
    pub(crate) ticks_to_heal: usize,
    /// Empty unless tracing is enabled.
    pub(crate) trace_lines: Vec<String>,
}

/// A failure and the scenario that led to it.
pub(crate) struct Failure {
    pub(crate) scenario: Scenario,
    pub(crate) why: String,
    /// The events up to the failure.
    pub(crate) counts: Counts,
    pub(crate) events: u64,
    /// Empty unless tracing is enabled.
    pub(crate) trace_lines: Vec<String>,
}

/// The input that replays a run.
#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    pub(crate) voters: u64,
    pub(crate) behavior: Behavior,
    pub(crate) actions: Vec<Action>,
}

impl Scenario {
    /// How many replicas take part.
    pub(crate) fn replicas(&self) -> u64 {
        self.voters + self.actions.iter().filter(|action| matches!(action, Action::Create(_))).count() as u64
    }

    /// Replays the actions, heals the Raft group and checks it.
    pub(crate) fn play(&self, told: bool) -> Result<Outcome, Failure> {
        let mut game = Replay::new(self.voters, self.behavior);
        game.sim.notes.trace_lines = told.then(Vec::new);
        let caught = catch_unwind(AssertUnwindSafe(|| {
            self.actions.iter().for_each(|action| game.play(action));
            finish(&mut game)
        }));
        caught.map_err(|panic| failure(panic, self.clone(), &mut game.sim.notes))
    }
}

/// Runs one seed.
pub(crate) fn run(seed: u64, mode: &'static Mode, told: bool) -> Result<Outcome, Failure> {
    let mut player = Generator::new(seed, mode);
    player.game.sim.notes.trace_lines = told.then(Vec::new);
    let caught = catch_unwind(AssertUnwindSafe(|| {
        player.play_all();
        finish(&mut player.game)
    }));
    caught.map_err(|panic| {
        let Generator { mut game, actions, .. } = player;
        let scenario = Scenario { voters: mode.voters_first, behavior: behavior(seed, mode), actions };
        failure(panic, scenario, &mut game.sim.notes)
    })
}

/// The actions of a seed.
pub(crate) fn scenario(seed: u64, mode: &'static Mode) -> Scenario {
    let mut player = Generator::new(seed, mode);
    player.play_all();
    Scenario { voters: mode.voters_first, behavior: behavior(seed, mode), actions: player.actions }
}

fn behavior(seed: u64, mode: &'static Mode) -> Behavior {
    FaultRates::drawn(&mut Generator::rng(seed), mode).behavior()
}

/// Heals the Raft group and runs the final checks.
fn finish(game: &mut Replay) -> Outcome {
    let ticks_to_heal = game.heal();
    game.fold_tallies();
    let oracle = &game.sim.oracle;
    let end = oracle.end().map_or(Index(0), |entry| entry.index);
    oracle.check_acks(end);
    let notes = &mut game.sim.notes;
    Outcome {
        trace_lines: notes.trace_lines.take().unwrap_or_default(),
        trace: notes.trace.0,
        events: notes.events,
        counts: notes.counts.clone(),
        acks: oracle.acks,
        ticks_to_heal,
    }
}

fn failure(panic: Box<dyn Any + Send>, scenario: Scenario, notes: &mut Recorder) -> Failure {
    let why = match panic.downcast::<String>() {
        Ok(why) => *why,
        Err(other) => other.downcast::<&str>().map_or_else(|_| "a panic".into(), |why| (*why).into()),
    };
    Failure {
        scenario,
        why,
        counts: notes.counts.clone(),
        events: notes.events,
        trace_lines: notes.trace_lines.take().unwrap_or_default(),
    }
}

impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} after {} actions", self.why, self.scenario.actions.len())
    }
}

/// The invariant that each failure violates, by a phrase of its message. Anything else counts as a panic.
const INVARIANTS: &[(&str, &str)] = &[
    ("two entries with one index and term", "OneEntryInAPlace"),
    ("two leaders in term", "OneLeader"),
    ("a second vote in one term", "OneLeader"),
    ("two entries committed", "CommittedStays"),
    ("acked", "CommittedStays"),
    ("a leader lacks committed entry", "CommittedStays"),
    ("is never replaced", "CommittedStays"),
    ("a snapshot takes back", "CommittedStays"),
    ("a snapshot never takes back", "CommittedStays"),
    ("no majority of voters has on disk", "MajorityHasIt"),
    ("for an entry of an older term", "MajorityHasIt"),
    ("two outcomes", "OneConfiguration"),
    ("a snapshot with another configuration", "OneConfiguration"),
    ("a snapshot of another log", "CommittedStays"),
    ("that is not durable", "DurableFirst"),
    ("in order, each once", "EachOnce"),
    ("takes a message for another", "Refuses"),
    ("was taken", "Refuses"),
    ("is promoted blind", "Refuses"),
    ("no agreement after", "Heals"),
];

impl Failure {
    /// The violated invariant.
    pub(crate) fn invariant(&self) -> &'static str {
        let known = INVARIANTS.iter().find(|(words, _)| self.why.contains(words));
        known.map_or("NoPanic", |(_, invariant)| invariant)
    }

    /// The message without its details.
    pub(crate) fn first_line(&self) -> &str {
        self.why.lines().next().unwrap_or_default()
    }

    /// The kind of failure, ignoring the numbers in its message.
    pub(crate) fn class(&self) -> String {
        self.first_line().chars().filter(|c| !c.is_ascii_digit()).take(48).collect()
    }
}
