//! The SASL mechanisms, for clients and servers: PLAIN (RFC 4616), SCRAM (RFC 5802), OAUTHBEARER (RFC 7628)
//! and Flumen's LOCAL-TOKEN. Servers also have GSSAPI (RFC 4752). No I/O: time and randomness are arguments.
//!
//! As in Kafka, there is no channel binding and no SASLprep: a password is its UTF-8 bytes. The feature `jwt`
//! adds the verification of bearer tokens, which only a server needs.
#![forbid(unsafe_code)]

pub mod bearer;
mod client;
#[cfg(feature = "jwt")]
#[doc(hidden)]
pub mod fuzz_targets;
mod gs2;
pub mod gssapi;
#[cfg(feature = "jwt")]
mod jwt;
mod mechanism;
pub mod plain;
pub mod scram;

pub use client::{ClientExchange, Credentials};
#[cfg(feature = "jwt")]
pub use jwt::testing::TestIssuer;
#[cfg(feature = "jwt")]
pub use jwt::{KeySet, OAuthVerifier, TokenError, VerifiedToken};
pub use mechanism::Mechanism;
pub use scram::keys::{credential_from_password, credential_from_salted_password};

use flumen_model::{Code, Error};
use ring::digest::{SHA256, digest};
use subtle::ConstantTimeEq;

/// The size of the random input for a SCRAM nonce.
pub const NONCE_BYTES: usize = 24;
/// The size of the salts that Flumen generates. An unknown user appears to have such a salt.
pub const SALT_BYTES: usize = 16;
/// The iteration count of the credentials that Flumen generates, and Kafka's default.
pub const ITERATIONS: u32 = 4096;

/// The error for a wrong password and for an unknown user alike.
pub fn invalid_credentials() -> Error {
    failed("wrong user name or password; check them, and that the user exists (`flumen user list`)")
}

/// Compares two tokens in a time that reveals neither the content nor the length of `expected`.
pub fn is_same_token(expected: &[u8], presented: &[u8]) -> bool {
    digest(&SHA256, expected).as_ref().ct_eq(digest(&SHA256, presented).as_ref()).into()
}

/// `cause` must not quote a message, which may hold a password.
fn failed(cause: &str) -> Error {
    Error::new(Code::AuthenticationFailed, format!("failed to authenticate: {cause}"))
}

fn malformed(mechanism: &str, cause: &str) -> Error {
    failed(&format!("malformed {mechanism} message: {cause}; check the client's SASL settings"))
}

fn utf8<'a>(mechanism: &str, message: &'a [u8]) -> Result<&'a str, Error> {
    str::from_utf8(message).map_err(|_| malformed(mechanism, "it is not UTF-8"))
}
