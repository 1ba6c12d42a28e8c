//! The SASL login of one connection, and its repetition before the session's lifetime ends.

use crate::core::moment::Moment;
use crate::security::Security;
use bytes::Bytes;
use flumen_model::{Code, Error, Result};
use flumen_sasl::{ClientExchange, Mechanism};
use flumen_wire::decode_reply;
use flumen_wire::node::AuthenticateRequest;
use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::time::Duration;

/// A node accepts one re-authentication per second.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_millis(1100);

pub(super) struct Login {
    security: Security,
    exchange: Option<(Mechanism, ClientExchange)>,
    /// A time before the latest exchange. The lifetime counts from here, since a blocking client may read the
    /// response late.
    began: Moment,
    renew_at: Option<Moment>,
    has_succeeded: bool,
}

// An exchange shares only the cache of the salted password, which a panic leaves valid.
impl UnwindSafe for Login {}
impl RefUnwindSafe for Login {}

impl Login {
    pub(super) fn new(security: Security, now: Moment) -> Login {
        Login { security, exchange: None, began: now, renew_at: None, has_succeeded: false }
    }

    pub(super) fn is_exchanging(&self) -> bool {
        self.exchange.is_some()
    }

    pub(super) fn has_succeeded(&self) -> bool {
        self.has_succeeded
    }

    pub(super) fn renew_at(&self) -> Option<Moment> {
        self.renew_at
    }

    /// The first request of an exchange.
    pub(super) fn start(&mut self) -> Result<AuthenticateRequest> {
        let credentials = self.security.credentials()?;
        let (exchange, token) = ClientExchange::start(&credentials, self.security.nonce());
        self.exchange = Some((credentials.mechanism(), exchange));
        Ok(request(credentials.mechanism(), token))
    }

    /// The first request of a re-authentication, if one is due.
    pub(super) fn renew(&mut self, now: Moment) -> Option<AuthenticateRequest> {
        self.renew_at.take_if(|at| *at <= now)?;
        self.began = now;
        // The session is still valid, and the token file may be in the middle of a rewrite.
        self.start()
            .inspect_err(|error| {
                tracing::warn!(%error, "failed to renew the login; retrying");
                self.renew_at = Some(now.plus(RENEWAL_INTERVAL_MIN));
            })
            .ok()
    }

    /// Handles a response, and returns the next request unless the login is complete.
    pub(super) fn on_response(&mut self, body: &Bytes) -> Result<Option<AuthenticateRequest>> {
        let (mechanism, exchange) = self.exchange.as_mut().expect("a response belongs to an exchange");
        let reply =
            decode_reply::<AuthenticateRequest>(body).map_err(|error| self.security.explain(error))?;
        match (exchange.step(&reply.token)?, reply.is_complete) {
            (Some(token), false) => return Ok(Some(request(*mechanism, token))),
            (None, true) => {}
            _ => {
                let message = format!(
                    "failed to log in: the server does not follow {}; check that the address is a node of \
                     the cluster",
                    mechanism.name()
                );
                return Err(Error::new(Code::AuthenticationFailed, message));
            }
        }
        let lifetime = Duration::from_millis(reply.session_lifetime_ms);
        let renew_after = (lifetime - lifetime / 4).max(RENEWAL_INTERVAL_MIN);
        self.renew_at = (!lifetime.is_zero()).then(|| self.began.plus(renew_after));
        self.exchange = None;
        self.has_succeeded = true;
        Ok(None)
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login")
            .field("has_succeeded", &self.has_succeeded)
            .field("renew_at", &self.renew_at)
            .finish_non_exhaustive()
    }
}

fn request(mechanism: Mechanism, token: Vec<u8>) -> AuthenticateRequest {
    AuthenticateRequest { mechanism: mechanism.name().to_owned(), token: token.into() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;
    use flumen_wire::node::AuthenticateReply;
    use flumen_wire::{FRAME_HEADER_BYTES, encode_reply};

    fn at(seconds: u64) -> Moment {
        Moment(Duration::from_secs(seconds))
    }

    fn logged_in(security: Security, session_lifetime_ms: u64) -> Login {
        let mut login = Login::new(security, at(10));
        let mut frame = BytesMut::new();
        let reply = AuthenticateReply { token: Bytes::new(), is_complete: true, session_lifetime_ms };
        encode_reply::<AuthenticateRequest>(0, &reply, &mut frame);
        login.start().unwrap();
        assert!(login.on_response(&frame.freeze().slice(FRAME_HEADER_BYTES..)).unwrap().is_none());
        login
    }

    #[test]
    fn a_session_is_renewed_well_before_its_end_but_never_in_a_tight_loop() {
        let renew_at = |lifetime_ms| logged_in(Security::plaintext().with_token("t"), lifetime_ms).renew_at();
        assert_eq!(renew_at(0), None);
        assert_eq!(renew_at(100_000), Some(at(85)));
        assert!(renew_at(1).unwrap() > at(11));
        assert!(renew_at(u64::MAX).unwrap() > at(1 << 40));
    }

    #[test]
    fn a_token_file_that_is_being_rewritten_delays_the_renewal() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "old").unwrap();
        let mut login = logged_in(Security::plaintext().with_token_file(file.path()), 100_000);
        assert!(login.renew(at(84)).is_none());
        std::fs::write(file.path(), "").unwrap();
        assert!(login.renew(at(85)).is_none());
        std::fs::write(file.path(), "new").unwrap();
        assert!(String::from_utf8_lossy(&login.renew(at(87)).unwrap().token).contains("new"));
    }
}
