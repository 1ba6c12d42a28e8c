//! Which node a client asks, of those that it knows: the next one when that does not answer. Never a socket; a client that was
//! told no address leaves that to its face.

use crate::core::moment::Moment;
use flumen_model::{Error, Kind};
use std::sync::Arc;
use std::time::Duration;

/// The addresses where a client may ask.
#[derive(Debug, Default)]
pub(crate) struct BootstrapNodes {
    all: Vec<Arc<str>>,
    /// So many of them were given; the others are what the cluster has told.
    configured: usize,
    at: usize,
    /// Since when the present one answers.
    responsive_since: Option<Moment>,
    /// Nodes that failed, one after the other, since one answered for a while.
    failed: usize,
    /// Of those the last ones that can never be talked with.
    fatal: usize,
}

impl BootstrapNodes {
    pub(crate) fn set(&mut self, addresses: &[String]) {
        self.all = addresses.iter().map(|address| address.as_str().into()).collect();
        self.configured = self.all.len();
    }

    /// The cluster has told where its nodes listen: they are tried behind those that were given.
    pub(crate) fn learn<'a>(&mut self, advertised: impl Iterator<Item = &'a Arc<str>>) {
        let now = self.address();
        self.all.truncate(self.configured);
        for address in advertised.filter(|_| self.configured > 0) {
            if !self.all.contains(address) {
                self.all.push(address.clone());
            }
        }
        self.at = self.all.iter().position(|one| Some(one) == now.as_ref()).unwrap_or(0);
    }

    /// The node that is asked now.
    pub(crate) fn address(&self) -> Option<Arc<str>> {
        self.all.get(self.at).cloned()
    }

    /// Whether the cluster has told its address, and no person.
    pub(crate) fn is_discovered(&self) -> bool {
        self.configured > 0 && self.at >= self.configured
    }

    /// Whether there is another one to ask.
    pub(crate) fn has_others(&self) -> bool {
        self.all.len() > 1
    }

    /// It has answered.
    pub(crate) fn mark_responsive(&mut self, now: Moment) {
        self.responsive_since.get_or_insert(now);
        self.fatal = 0;
    }

    /// It does not answer, or not any more: the next one is asked. True when that may be done at once, since it did not fail
    /// just now.
    pub(crate) fn advance(&mut self, error: &Error, now: Moment, stable_after: Duration) -> bool {
        if self.responsive_since.take().is_some_and(|since| since.until(now) >= stable_after) {
            self.failed = 0;
        }
        self.failed += 1;
        self.fatal = if error.kind() == Kind::Invalid { self.fatal + 1 } else { 0 };
        self.at = (self.at + 1) % self.all.len().max(1);
        self.failed < self.all.len()
    }

    /// Whether trying again does not help, wherever.
    pub(crate) fn are_all_fatal(&self) -> bool {
        self.fatal >= self.all.len().max(1)
    }

    /// What went wrong, for a person: with all of them when it was not only one.
    pub(crate) fn explain(&self, error: Error) -> Error {
        match self.has_others() && self.failed >= self.all.len() {
            true => {
                let message = format!("none of {} answers; the last: {}", self.all.join(", "), error.message);
                Error::new(error.code, message)
            }
            false => error,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_model::Code;

    const SECOND: Duration = Duration::from_secs(1);

    fn bootstrap() -> BootstrapNodes {
        let mut bootstrap = BootstrapNodes::default();
        bootstrap.set(&["a".to_owned(), "b".to_owned(), "c".to_owned()]);
        bootstrap
    }

    #[test]
    fn each_is_tried_at_once_and_then_there_is_a_pause() {
        let (mut bootstrap, gone) = (bootstrap(), Error::new(Code::Closed, "gone"));
        let now = Moment::default();
        let tries: Vec<bool> = (0..5).map(|_| bootstrap.advance(&gone, now, SECOND)).collect();
        assert_eq!(tries, [true, true, false, false, false]);
        assert!(bootstrap.explain(gone.clone()).message.contains("none of a, b, c answers"));
        // One that only says hello and goes is no better.
        bootstrap.mark_responsive(now);
        assert!(!bootstrap.advance(&gone, now.plus(SECOND / 2), SECOND));
        bootstrap.mark_responsive(now);
        assert!(bootstrap.advance(&gone, now.plus(SECOND), SECOND), "the others may be there by now");
        assert_eq!(bootstrap.explain(gone.clone()), gone);
    }

    #[test]
    fn what_the_cluster_tells_of_its_nodes_is_tried_behind_what_was_given() {
        let (mut bootstrap, now) = (BootstrapNodes::default(), Moment::default());
        bootstrap.set(&["a".to_owned()]);
        let advertised: [Arc<str>; 3] = ["x".into(), "a".into(), "y".into()];
        bootstrap.learn(advertised.iter());
        let gone = Error::new(Code::Closed, "gone");
        let next = |bootstrap: &mut BootstrapNodes| {
            (bootstrap.advance(&gone, now, SECOND), bootstrap.address()).1.unwrap()
        };
        assert_eq!([next(&mut bootstrap), next(&mut bootstrap)].map(|one| one.to_string()), ["x", "y"]);
        bootstrap.learn(advertised[2..].iter());
        assert_eq!(bootstrap.address().as_deref(), Some("y"), "it is not left without need");
    }

    #[test]
    fn only_when_nobody_can_be_talked_with_it_is_hopeless() {
        let (mut bootstrap, now) = (bootstrap(), Moment::default());
        let nonsense = Error::new(Code::InvalidRequest, "no node");
        for _ in 0..2 {
            bootstrap.advance(&nonsense, now, SECOND);
        }
        bootstrap.advance(&Error::new(Code::Closed, "away"), now, SECOND);
        for _ in 0..2 {
            bootstrap.advance(&nonsense, now, SECOND);
        }
        assert!(!bootstrap.are_all_fatal());
        bootstrap.advance(&nonsense, now, SECOND);
        assert!(bootstrap.are_all_fatal());
    }
}
