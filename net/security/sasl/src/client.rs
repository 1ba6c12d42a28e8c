//! The client side of all mechanisms.

use crate::scram::client::{Password, ServerSignature};
use crate::scram::nonce_text;
use crate::{Mechanism, NONCE_BYTES, bearer, failed, plain};
use flumen_model::Result;
use flumen_model::security::ScramMechanism;
use std::fmt;
use std::sync::Arc;

/// A mechanism and the secret that a client logs in with. Clones share the secret; `Debug` does not show it.
#[derive(Clone)]
pub struct Credentials(Secret);

#[derive(Clone)]
enum Secret {
    /// The only message of a mechanism that needs no challenge.
    Message(Mechanism, Arc<[u8]>),
    Scram(Arc<Password>),
}

impl Credentials {
    /// PLAIN. The server sees the password.
    pub fn plain(user: impl AsRef<str>, password: impl AsRef<[u8]>) -> Credentials {
        Credentials(Secret::Message(Mechanism::Plain, plain::encode(user.as_ref(), password.as_ref()).into()))
    }

    /// SCRAM. The first login takes milliseconds of CPU time; later ones reuse its result.
    pub fn scram(
        mechanism: ScramMechanism,
        user: impl AsRef<str>,
        password: impl AsRef<[u8]>,
    ) -> Credentials {
        let password = Password::new(mechanism, user.as_ref().to_owned(), password.as_ref().to_vec());
        Credentials(Secret::Scram(Arc::new(password)))
    }

    /// OAUTHBEARER.
    pub fn bearer(token: impl AsRef<str>) -> Credentials {
        Credentials(Secret::Message(Mechanism::OAuthBearer, bearer::encode(token.as_ref()).into()))
    }

    /// LOCAL-TOKEN.
    pub fn local_token(token: impl AsRef<str>) -> Credentials {
        Credentials(Secret::Message(Mechanism::LocalToken, token.as_ref().as_bytes().into()))
    }

    /// The mechanism to request from the server.
    pub fn mechanism(&self) -> Mechanism {
        match &self.0 {
            Secret::Message(mechanism, _) => *mechanism,
            Secret::Scram(password) => Mechanism::Scram(password.mechanism),
        }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Credentials").field("mechanism", &self.mechanism()).finish_non_exhaustive()
    }
}

/// One login, as the client sees it.
pub struct ClientExchange(Expected);

/// The server's next message.
enum Expected {
    /// An empty message, or for OAUTHBEARER a rejection.
    Outcome(Mechanism),
    ScramFirst {
        password: Arc<Password>,
        nonce: String,
    },
    ScramFinal(ServerSignature),
    Nothing,
}

impl ClientExchange {
    /// Returns the exchange and the client's first message. `nonce` must be random.
    pub fn start(credentials: &Credentials, nonce: [u8; NONCE_BYTES]) -> (ClientExchange, Vec<u8>) {
        match &credentials.0 {
            Secret::Message(mechanism, message) => {
                (ClientExchange(Expected::Outcome(*mechanism)), message.to_vec())
            }
            Secret::Scram(password) => {
                let nonce = nonce_text(nonce);
                let message = password.first_message(&nonce);
                (ClientExchange(Expected::ScramFirst { password: password.clone(), nonce }), message)
            }
        }
    }

    /// Takes the server's message and returns the client's next one. `None` means that the login is complete,
    /// and with SCRAM that the server has been verified.
    pub fn step(&mut self, server_message: &[u8]) -> Result<Option<Vec<u8>>> {
        match std::mem::replace(&mut self.0, Expected::Nothing) {
            Expected::Outcome(_) if server_message.is_empty() => Ok(None),
            // The server sends the cause after this acknowledgement.
            Expected::Outcome(Mechanism::OAuthBearer) => Ok(Some(bearer::ACKNOWLEDGEMENT.to_vec())),
            Expected::ScramFirst { password, nonce } => {
                let (message, signature) = password.final_message(&nonce, server_message)?;
                self.0 = Expected::ScramFinal(signature);
                Ok(Some(message))
            }
            Expected::ScramFinal(signature) => signature.verify(server_message).map(|()| None),
            Expected::Outcome(_) | Expected::Nothing => {
                Err(failed("the server sent an unexpected SASL message"))
            }
        }
    }
}

impl fmt::Debug for ClientExchange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ClientExchange").finish_non_exhaustive()
    }
}
