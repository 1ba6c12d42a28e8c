//! The shrinker of failing scenarios. It omits actions as long as the same kind of failure occurs: first all
//! actions of a replica, then halves, quarters and so on down to single actions. A limit on replayed actions
//! bounds its time.

use super::run::{Failure, Scenario};
use flumen_replication::ReplicaId;

/// The limit on replayed actions.
const ACTS_MAX: usize = 30_000_000;

/// The smallest failing scenario found, with its trace.
pub(crate) struct Shrunk {
    pub(crate) failure: Failure,
    pub(crate) tries: usize,
}

struct Shrinking {
    class: String,
    best: Scenario,
    tries: usize,
    actions: usize,
}

impl Shrinking {
    /// Whether a smaller scenario fails the same way; if so, it becomes the best one.
    fn fails(&mut self, scenario: Scenario) -> bool {
        if self.actions >= ACTS_MAX || scenario.actions.len() == self.best.actions.len() {
            return false;
        }
        self.tries += 1;
        self.actions += scenario.actions.len();
        let same = scenario.play(false).is_err_and(|failure| failure.class() == self.class);
        if same {
            self.best = scenario;
        }
        same
    }

    fn without_replicas(&mut self) {
        for id in (1..=self.best.replicas()).rev().map(ReplicaId) {
            let mut scenario = self.best.clone();
            scenario.actions.retain(|action| action.who() != Some(id));
            self.fails(scenario);
        }
    }

    fn without_parts(&mut self) {
        let mut part = self.best.actions.len().div_ceil(2);
        loop {
            let before = self.best.actions.len();
            let mut at = before;
            while at > 0 {
                let from = at.saturating_sub(part);
                let mut scenario = self.best.clone();
                scenario.actions.drain(from..at.min(scenario.actions.len()));
                self.fails(scenario);
                at = from;
            }
            if part == 1 && self.best.actions.len() == before {
                return;
            }
            part = part.div_ceil(2).min(self.best.actions.len().max(1));
            if self.actions >= ACTS_MAX {
                return;
            }
        }
    }
}

/// Shrinks a failure. `None` if its replay does not fail, which means that a run depends on more than its
/// actions.
pub(crate) fn shrink(failure: &Failure) -> Option<Shrunk> {
    let class = failure.class();
    let mut shrinking = Shrinking { class, best: failure.scenario.clone(), tries: 0, actions: 0 };
    if shrinking.best.play(false).is_ok() {
        return None;
    }
    shrinking.without_replicas();
    shrinking.without_parts();
    let failure = shrinking.best.play(true).err()?;
    Some(Shrunk { failure, tries: shrinking.tries })
}
