//! The search for a smaller plan that violates the same invariant. Each attempt is a full run, so their
//! number is bounded.

use crate::oracle::{Invariant, Violation};

const TRIES_MAX: usize = 60;

pub(crate) struct Shrinker<P> {
    /// The smallest failing plan so far.
    pub(crate) best: P,
    pub(crate) tries: usize,
    invariant: Invariant,
    run: fn(&P) -> Option<Violation>,
}

impl<P: Clone + PartialEq> Shrinker<P> {
    pub(crate) fn new(plan: &P, invariant: Invariant, run: fn(&P) -> Option<Violation>) -> Self {
        Shrinker { best: plan.clone(), tries: 0, invariant, run }
    }

    /// Keeps a change if the plan still fails with it, and returns whether it does.
    pub(crate) fn try_change(&mut self, change: impl FnOnce(&mut P)) -> bool {
        let mut plan = self.best.clone();
        change(&mut plan);
        if self.tries >= TRIES_MAX || plan == self.best {
            return false;
        }
        self.tries += 1;
        let fails = (self.run)(&plan).is_some_and(|violation| violation.invariant == self.invariant);
        if fails {
            self.best = plan;
        }
        fails
    }
}
