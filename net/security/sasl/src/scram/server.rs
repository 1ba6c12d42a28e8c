//! The server side of SCRAM.

use super::keys::{matches_proof, sign};
use super::{Attributes, NAME, decode, encode, nonce_text};
use crate::{NONCE_BYTES, gs2, invalid_credentials, malformed, utf8};
use flumen_model::Result;
use flumen_model::security::ScramCredential;

/// The maximum size of a client's message. The server keeps the first one until the second arrives.
const MESSAGE_BYTES_MAX: usize = 4096;

/// The client's first message.
pub struct ClientFirst<'a> {
    /// The user name.
    pub user: String,
    header: &'a str,
    bare: &'a str,
    nonce: &'a str,
}

impl<'a> ClientFirst<'a> {
    /// Parses the message.
    pub fn parse(message: &'a [u8]) -> Result<ClientFirst<'a>> {
        let message = bounded_text(message)?;
        let (authorization_id, bare) = gs2::split(NAME, message)?;
        let mut attributes = Attributes::new(bare);
        let user = gs2::unescape(attributes.text('n')?);
        let nonce = attributes.text('r')?;
        gs2::check_authorization_id(&authorization_id, &user)?;
        Ok(ClientFirst { user, header: &message[..message.len() - bare.len()], bare, nonce })
    }
}

/// A login that waits for the client's proof.
pub struct ServerExchange {
    credential: ScramCredential,
    header: String,
    client_nonce: String,
    /// The client's nonce followed by the server's.
    nonce: String,
    /// The first message of each side.
    transcript: String,
}

impl ServerExchange {
    /// Returns the exchange and the server's first message. For an unknown user, pass a
    /// [`decoy_credential`](super::decoy_credential).
    pub fn start(
        first: &ClientFirst<'_>,
        credential: ScramCredential,
        nonce: [u8; NONCE_BYTES],
    ) -> (ServerExchange, Vec<u8>) {
        ServerExchange::with_nonce(first, credential, &nonce_text(nonce))
    }

    pub(super) fn with_nonce(
        first: &ClientFirst<'_>,
        credential: ScramCredential,
        nonce: &str,
    ) -> (ServerExchange, Vec<u8>) {
        let nonce = format!("{}{nonce}", first.nonce);
        let message = format!("r={nonce},s={},i={}", encode(&credential.salt), credential.iterations);
        let exchange = ServerExchange {
            credential,
            header: first.header.to_owned(),
            client_nonce: first.nonce.to_owned(),
            nonce,
            transcript: format!("{},{message}", first.bare),
        };
        (exchange, message.into_bytes())
    }

    /// The credential that the proof is checked against.
    pub fn credential(&self) -> &ScramCredential {
        &self.credential
    }

    /// Verifies the client's final message, and returns the server's.
    pub fn finish(self, message: &[u8]) -> Result<Vec<u8>> {
        let (signed, proof) = bounded_text(message)?
            .rsplit_once(",p=")
            .ok_or_else(|| malformed(NAME, "the proof is missing"))?;
        let mut attributes = Attributes::new(signed);
        if attributes.bytes('c')? != self.header.as_bytes() {
            return Err(malformed(NAME, "the channel binding differs from the first message"));
        }
        // librdkafka before 2.6.1 repeats its own nonce in front of the combined one.
        let nonce = attributes.text('r')?;
        if nonce != self.nonce && nonce.strip_prefix(&self.client_nonce) != Some(&self.nonce) {
            return Err(malformed(NAME, "the nonce differs from the server's"));
        }
        let transcript = format!("{},{signed}", self.transcript);
        if !matches_proof(&self.credential, transcript.as_bytes(), &decode(proof)?) {
            return Err(invalid_credentials());
        }
        let signature = sign(self.credential.mechanism, &self.credential.server_key, transcript.as_bytes());
        Ok(format!("v={}", encode(signature)).into_bytes())
    }
}

fn bounded_text(message: &[u8]) -> Result<&str> {
    if message.len() > MESSAGE_BYTES_MAX {
        return Err(malformed(NAME, &format!("it has more than {MESSAGE_BYTES_MAX} bytes")));
    }
    utf8(NAME, message)
}
