//! The client side of SCRAM.

use super::keys::{client_proof, salt_password, server_key, sign};
use super::{Attributes, encode};
use crate::{failed, gs2, is_same_token};
use arc_swap::ArcSwapOption;
use flumen_model::security::{ScramCredential, ScramMechanism};
use flumen_model::{Error, Result};
use std::sync::Arc;

/// A user's password, shared by all connections of a client.
pub(crate) struct Password {
    pub(crate) mechanism: ScramMechanism,
    user: String,
    password: Vec<u8>,
    /// The result of the last PBKDF2. All nodes send the same salt, so only the first connection computes it.
    salted: ArcSwapOption<SaltedPassword>,
}

struct SaltedPassword {
    salt: Vec<u8>,
    iterations: u32,
    bytes: Vec<u8>,
}

/// The signature with which the server must prove that it has the user's credential.
pub(crate) struct ServerSignature(Vec<u8>);

impl Password {
    pub(crate) fn new(mechanism: ScramMechanism, user: String, password: Vec<u8>) -> Password {
        Password { mechanism, user, password, salted: ArcSwapOption::empty() }
    }

    pub(crate) fn first_message(&self, nonce: &str) -> Vec<u8> {
        format!("{}{}", gs2::HEADER, self.first_bare(nonce)).into_bytes()
    }

    fn first_bare(&self, nonce: &str) -> String {
        format!("n={},r={nonce}", gs2::escape(&self.user))
    }

    /// Responds to the server's first message.
    pub(crate) fn final_message(
        &self,
        nonce: &str,
        server_first: &[u8],
    ) -> Result<(Vec<u8>, ServerSignature)> {
        let server_first = str::from_utf8(server_first).map_err(malformed_response)?;
        let (combined, salt, iterations) =
            parse_server_first(server_first).ok_or_else(|| malformed_response(()))?;
        if combined.strip_prefix(nonce).is_none_or(str::is_empty) {
            return Err(failed("the server's SCRAM nonce does not extend the client's"));
        }
        // Too few iterations would make the proof easy to crack, and too many would stall the client.
        if !ScramCredential::ITERATIONS.contains(&iterations) {
            return Err(failed(&format!(
                "the server requests {iterations} SCRAM iterations, which is out of range"
            )));
        }
        let salted = self.salted(salt, iterations);
        let signed = format!("c={},r={combined}", encode(gs2::HEADER));
        let transcript = format!("{},{server_first},{signed}", self.first_bare(nonce));
        let proof = client_proof(self.mechanism, &salted.bytes, transcript.as_bytes());
        let signature =
            sign(self.mechanism, &server_key(self.mechanism, &salted.bytes), transcript.as_bytes());
        Ok((format!("{signed},p={}", encode(proof)).into_bytes(), ServerSignature(signature)))
    }

    fn salted(&self, salt: Vec<u8>, iterations: u32) -> Arc<SaltedPassword> {
        let cached =
            self.salted.load_full().filter(|cached| cached.salt == salt && cached.iterations == iterations);
        cached.unwrap_or_else(|| {
            let bytes = salt_password(self.mechanism, &self.password, &salt, iterations);
            let salted = Arc::new(SaltedPassword { salt, iterations, bytes });
            self.salted.store(Some(salted.clone()));
            salted
        })
    }
}

impl ServerSignature {
    /// Verifies the server's final message.
    pub(crate) fn verify(&self, server_final: &[u8]) -> Result<()> {
        let server_final = str::from_utf8(server_final).map_err(malformed_response)?;
        match is_same_token(&self.0, &Attributes::new(server_final).bytes('v').map_err(malformed_response)?) {
            true => Ok(()),
            false => {
                Err(failed("the server does not have this user's credential; check the server's address"))
            }
        }
    }
}

/// The nonce, the salt and the number of iterations.
fn parse_server_first(message: &str) -> Option<(&str, Vec<u8>, u32)> {
    let mut attributes = Attributes::new(message);
    Some((attributes.text('r').ok()?, attributes.bytes('s').ok()?, attributes.text('i').ok()?.parse().ok()?))
}

fn malformed_response<E>(_: E) -> Error {
    failed("the server sent a malformed SCRAM message")
}
