//! The list of bootstrap nodes. The client sends metadata and coordinator requests to one of them, and fails
//! over to the next when it does not respond. No I/O; without any address, the I/O layer decides where to
//! connect.

use crate::core::moment::Moment;
use crate::security::is_security_refusal;
use flumen_model::{Error, Kind};
use std::sync::Arc;
use std::time::Duration;

/// The addresses of the bootstrap nodes, and the current one.
#[derive(Debug, Default)]
pub(crate) struct BootstrapNodes {
    all: Vec<Arc<str>>,
    /// The number of configured addresses; the rest were advertised by the cluster.
    configured: usize,
    /// The advertised addresses may be unreachable, and an attempt there may take the whole connect timeout. So only
    /// the standby connection tries them.
    doubts_advertised: bool,
    at: usize,
    /// Since when the current node has been responding.
    responsive_since: Option<Moment>,
    /// The number of consecutive failures since a node last stayed responsive for a while.
    failed: usize,
    /// How many of the latest failures were not retriable.
    fatal: usize,
}

impl BootstrapNodes {
    pub(crate) fn set(&mut self, addresses: &[String]) {
        self.all = addresses.iter().map(|address| address.as_str().into()).collect();
        self.configured = self.all.len();
    }

    /// Adds the cluster's advertised addresses after the configured ones.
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

    /// Leaves the advertised addresses out of a failover, or includes them again. [`Self::other`] always has them.
    pub(crate) fn doubt_advertised(&mut self, doubts: bool) {
        self.doubts_advertised = doubts;
    }

    /// The configured addresses, and then the advertised ones.
    pub(crate) fn addresses(&self) -> &[Arc<str>] {
        &self.all
    }

    /// The address of the current bootstrap node.
    pub(crate) fn address(&self) -> Option<Arc<str>> {
        self.all.get(self.at).cloned()
    }

    /// The address of another node, a different one for each attempt. `alias` is the current node's
    /// advertised address.
    pub(crate) fn other(&self, attempt: u32, alias: Option<&Arc<str>>) -> Option<Arc<str>> {
        let others = self.all.iter().skip(self.at + 1).chain(self.all.iter().take(self.at));
        let mut others = others.filter(|address| Some(*address) != alias);
        let index = (attempt as usize).checked_rem(others.clone().count())?;
        others.nth(index).cloned()
    }

    /// Makes a node the current one.
    pub(crate) fn select(&mut self, address: Option<&Arc<str>>) {
        self.at = self.all.iter().position(|one| Some(one) == address).unwrap_or(self.at);
    }

    /// Whether the current address was advertised rather than configured.
    pub(crate) fn is_discovered(&self) -> bool {
        self.configured > 0 && self.at >= self.configured
    }

    /// The addresses that a failover tries in turn.
    fn in_rotation(&self) -> &[Arc<str>] {
        if self.doubts_advertised { &self.all[..self.configured] } else { &self.all }
    }

    /// The number of nodes that a failover tries; 1 if the I/O layer decides where to connect.
    pub(crate) fn count(&self) -> usize {
        self.in_rotation().len().max(1)
    }

    /// Whether there is another node to fail over to.
    pub(crate) fn has_others(&self) -> bool {
        self.count() > 1 || self.is_discovered()
    }

    /// Whether there is another node for a standby connection.
    pub(crate) fn has_standby_address(&self) -> bool {
        self.all.len() > 1
    }

    /// Records a response from the current node.
    pub(crate) fn mark_responsive(&mut self, now: Moment) {
        self.responsive_since.get_or_insert(now);
        self.fatal = 0;
    }

    /// Fails over to the next node. Returns true if it can be tried without backoff, because it has not just
    /// failed too.
    pub(crate) fn advance(&mut self, error: &Error, now: Moment, stable_after: Duration) -> bool {
        if self.responsive_since.take().is_some_and(|since| since.until(now) >= stable_after) {
            self.failed = 0;
        }
        self.failed += 1;
        // `Refusals` has the rule for TLS and login failures.
        let is_fatal = error.kind() == Kind::Invalid && !is_security_refusal(error);
        self.fatal = if is_fatal { self.fatal + 1 } else { 0 };
        self.at = if self.at + 1 < self.count() { self.at + 1 } else { 0 };
        self.failed < self.count()
    }

    /// Whether every node has failed with an error that is not retriable.
    pub(crate) fn are_all_fatal(&self) -> bool {
        self.fatal >= self.count()
    }

    /// Adds the list of addresses to an error if all of several nodes have failed.
    pub(crate) fn explain(&self, error: Error) -> Error {
        match self.count() > 1 && self.failed >= self.count() {
            true => {
                let addresses = self.in_rotation().join(", ");
                let message = format!("none of {addresses} is reachable; last error: {}", error.message);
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
    fn each_node_is_tried_immediately_before_backoff_starts() {
        let mut bootstrap = bootstrap();
        let gone = Error::new(Code::Closed, "gone");
        let now = Moment::default();
        let tries: Vec<bool> = (0..5).map(|_| bootstrap.advance(&gone, now, SECOND)).collect();
        assert_eq!(tries, [true, true, false, false, false]);
        assert!(bootstrap.explain(gone.clone()).message.contains("none of a, b, c is reachable"));
        // A node that only completes the handshake and then disconnects does not reset the count.
        bootstrap.mark_responsive(now);
        assert!(!bootstrap.advance(&gone, now.plus(SECOND / 2), SECOND));
        bootstrap.mark_responsive(now);
        assert!(bootstrap.advance(&gone, now.plus(SECOND), SECOND), "the others may be there by now");
        assert_eq!(bootstrap.explain(gone.clone()), gone);
    }

    #[test]
    fn advertised_addresses_are_tried_after_the_configured_ones() {
        let mut bootstrap = BootstrapNodes::default();
        let now = Moment::default();
        bootstrap.set(&["a".to_owned()]);
        let advertised: [Arc<str>; 3] = ["x".into(), "a".into(), "y".into()];
        bootstrap.learn(advertised.iter());
        let gone = Error::new(Code::Closed, "gone");
        let next = |bootstrap: &mut BootstrapNodes| {
            (bootstrap.advance(&gone, now, SECOND), bootstrap.address()).1.unwrap()
        };
        assert_eq!([next(&mut bootstrap), next(&mut bootstrap)].map(|one| one.to_string()), ["x", "y"]);
        bootstrap.learn(advertised[2..].iter());
        assert_eq!(bootstrap.address().as_deref(), Some("y"), "the current node is kept");
    }

    #[test]
    fn the_failure_is_fatal_only_if_it_is_fatal_for_every_node() {
        let mut bootstrap = bootstrap();
        let now = Moment::default();
        let nonsense = Error::new(Code::InvalidRequest, "no node");
        for _ in 0..2 {
            bootstrap.advance(&nonsense, now, SECOND);
        }
        bootstrap.advance(&Error::new(Code::Closed, "unreachable"), now, SECOND);
        for _ in 0..2 {
            bootstrap.advance(&nonsense, now, SECOND);
        }
        assert!(!bootstrap.are_all_fatal());
        bootstrap.advance(&nonsense, now, SECOND);
        assert!(bootstrap.are_all_fatal());
    }
}
