//! The SCRAM verifiers that a cluster stores instead of passwords (RFC 5802).

use super::numbered;
use crate::{Code, Error, HEX, Result};
use rkyv::{Archive, Deserialize, Serialize};
use std::fmt;
use std::ops::RangeInclusive;

numbered! {
    /// A SCRAM mechanism.
    ScramMechanism, "SCRAM mechanism" {
        /// SCRAM with SHA-256.
        Sha256 = 1, "SCRAM-SHA-256";
        /// SCRAM with SHA-512.
        Sha512 = 2, "SCRAM-SHA-512";
    }
}

impl ScramMechanism {
    /// The size of the mechanism's hashes and keys.
    pub fn key_bytes(self) -> usize {
        match self {
            ScramMechanism::Sha256 => 32,
            ScramMechanism::Sha512 => 64,
        }
    }
}

/// The verifier of one password for one mechanism. Its `Debug` output omits the salt and the keys.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq)]
pub struct ScramCredential {
    /// The mechanism.
    pub mechanism: ScramMechanism,
    /// The number of PBKDF2 iterations.
    pub iterations: u32,
    /// The salt.
    pub salt: Vec<u8>,
    /// Verifies a client's proof.
    pub stored_key: Vec<u8>,
    /// Signs the server's last message.
    pub server_key: Vec<u8>,
}

impl ScramCredential {
    /// The iteration counts that Kafka accepts.
    pub const ITERATIONS: RangeInclusive<u32> = 4096..=16_384;
    /// The maximum size of a salt.
    pub const SALT_BYTES_MAX: usize = 256;

    /// Checks the iteration count and the sizes.
    ///
    /// # Errors
    /// [`Code::InvalidCredential`].
    pub fn validate(&self) -> Result<()> {
        let iterations = ScramCredential::ITERATIONS;
        let key_bytes = self.mechanism.key_bytes();
        let message = if !iterations.contains(&self.iterations) {
            format!("a SCRAM credential must have {} to {} iterations", iterations.start(), iterations.end())
        } else if !(1..=ScramCredential::SALT_BYTES_MAX).contains(&self.salt.len()) {
            format!("a SCRAM salt must have 1 to {} bytes", ScramCredential::SALT_BYTES_MAX)
        } else if self.stored_key.len() != key_bytes || self.server_key.len() != key_bytes {
            format!("the keys of a {} credential must have {key_bytes} bytes", self.mechanism)
        } else {
            return Ok(());
        };
        Err(Error::new(Code::InvalidCredential, message))
    }

    /// One line for a file: the mechanism and iterations, then the salt and both keys in hexadecimal.
    pub fn to_text(&self) -> String {
        let [salt, stored_key, server_key] =
            [&self.salt, &self.stored_key, &self.server_key].map(|bytes| HEX.encode(bytes));
        format!("{} {} {salt} {stored_key} {server_key}", self.mechanism, self.iterations)
    }

    /// Parses and validates the output of [`ScramCredential::to_text`].
    ///
    /// # Errors
    /// [`Code::InvalidCredential`]. The message does not quote the line.
    pub fn from_text(line: &str) -> Result<ScramCredential> {
        let parse = || {
            let mut words = line.split_whitespace();
            let credential = ScramCredential {
                mechanism: words.next()?.parse().ok()?,
                iterations: words.next()?.parse().ok()?,
                salt: HEX.decode(words.next()?.as_bytes()).ok()?,
                stored_key: HEX.decode(words.next()?.as_bytes()).ok()?,
                server_key: HEX.decode(words.next()?.as_bytes()).ok()?,
            };
            words.next().is_none().then_some(credential)
        };
        let credential =
            parse().ok_or_else(|| Error::new(Code::InvalidCredential, "the line is not a SCRAM verifier"))?;
        credential.validate().map(|()| credential)
    }
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = out.debug_struct("ScramCredential");
        fields
            .field("mechanism", &self.mechanism)
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}
