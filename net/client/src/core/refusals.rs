//! The rule for when TLS and login failures are final. One node's refusal is not: during a rolling restart
//! that node may not be secured yet, or may have a certificate that is about to be replaced.

use crate::security::is_security_refusal;
use flumen_model::{Code, Error};
use std::collections::VecDeque;

/// The latest failed attempts to use a bootstrap node, since a connection to one last served a request.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    /// `None` for a failure that has nothing to do with security.
    latest: VecDeque<Option<Error>>,
}

impl Refusals {
    pub(crate) fn clear(&mut self) {
        self.latest.clear();
    }

    /// Records a failed attempt at one of `nodes` nodes, which are tried in turn. Once all have failed,
    /// returns the error for the caller if most of them refused the client. Users are the same on all nodes,
    /// so a single failed login is enough when the other nodes are offline.
    pub(crate) fn record(&mut self, error: &Error, nodes: usize) -> Option<Error> {
        self.latest.push_back(is_security_refusal(error).then(|| error.clone()));
        self.latest.drain(..self.latest.len().saturating_sub(nodes));
        if self.latest.len() < nodes {
            return None;
        }
        let mut refusals = self.latest.iter().flatten();
        let failed_login = refusals.clone().find(|error| error.code == Code::AuthenticationFailed);
        let is_majority = refusals.clone().count() * 2 > nodes;
        let error = failed_login.or(refusals.next().filter(|_| is_majority)).cloned()?;
        self.clear();
        Some(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_final(codes: &[Code], nodes: usize) -> Option<(usize, Code)> {
        let mut refusals = Refusals::default();
        let mut attempts = codes.iter().cycle().take(20).enumerate();
        attempts.find_map(|(at, code)| Some((at + 1, refusals.record(&Error::new(*code, ""), nodes)?.code)))
    }

    #[test]
    fn an_offline_node_does_not_hide_a_wrong_password_or_a_wrong_ca() {
        use Code::{AuthenticationFailed, Closed, Tls};
        assert_eq!(first_final(&[Tls], 1), Some((1, Tls)));
        assert_eq!(first_final(&[AuthenticationFailed, Closed], 2), Some((2, AuthenticationFailed)));
        assert_eq!(first_final(&[Tls, Tls, Closed], 3), Some((3, Tls)));
    }

    #[test]
    fn one_node_without_tls_is_not_final_while_the_others_restart() {
        use Code::{Closed, NotReady, Tls};
        assert_eq!(first_final(&[Tls, Closed], 2), None);
        assert_eq!(first_final(&[Tls, NotReady, Closed], 3), None);
    }
}
