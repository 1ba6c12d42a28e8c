//! The key derivation and the proofs of SCRAM (RFC 5802, section 3).

use crate::{ITERATIONS, SALT_BYTES};
use flumen_model::security::{ScramCredential, ScramMechanism};
use flumen_model::{Code, Error, Result};
use ring::{digest, hmac, pbkdf2};
use std::num::NonZeroU32;
use subtle::ConstantTimeEq;

fn algorithms(mechanism: ScramMechanism) -> (hmac::Algorithm, pbkdf2::Algorithm) {
    match mechanism {
        ScramMechanism::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
        ScramMechanism::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
    }
}

pub(super) fn sign(mechanism: ScramMechanism, key: &[u8], message: &[u8]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(algorithms(mechanism).0, key), message).as_ref().to_vec()
}

/// HMAC-SHA-256 of a list of byte strings. Their lengths are hashed too, so that different lists never
/// collide.
pub(crate) fn keyed_hash(secret: &[u8; 32], parts: &[&[u8]]) -> [u8; 32] {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, secret));
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    }
    context.sign().as_ref().try_into().expect("SHA-256 has 32 bytes")
}

pub(super) fn salt_password(
    mechanism: ScramMechanism,
    password: &[u8],
    salt: &[u8],
    iterations: u32,
) -> Vec<u8> {
    let mut salted = vec![0; mechanism.key_bytes()];
    let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    pbkdf2::derive(algorithms(mechanism).1, iterations, salt, password, &mut salted);
    salted
}

fn client_key(mechanism: ScramMechanism, salted: &[u8]) -> Vec<u8> {
    sign(mechanism, salted, b"Client Key")
}

pub(super) fn server_key(mechanism: ScramMechanism, salted: &[u8]) -> Vec<u8> {
    sign(mechanism, salted, b"Server Key")
}

fn stored_key(mechanism: ScramMechanism, client_key: &[u8]) -> Vec<u8> {
    digest::digest(algorithms(mechanism).0.digest_algorithm(), client_key).as_ref().to_vec()
}

fn derive(mechanism: ScramMechanism, salted: &[u8], salt: &[u8], iterations: u32) -> ScramCredential {
    ScramCredential {
        mechanism,
        iterations,
        salt: salt.to_vec(),
        stored_key: stored_key(mechanism, &client_key(mechanism, salted)),
        server_key: server_key(mechanism, salted),
    }
}

/// Derives what a server stores for a password. This takes milliseconds.
pub fn credential_from_password(
    mechanism: ScramMechanism,
    password: &[u8],
    salt: &[u8],
    iterations: u32,
) -> ScramCredential {
    derive(mechanism, &salt_password(mechanism, password, salt, iterations), salt, iterations)
}

/// Derives what a server stores from the output of PBKDF2, which is what Kafka's admin clients send.
///
/// # Errors
/// [`Code::InvalidCredential`] when `salted` does not have the size of the mechanism's hash.
pub fn credential_from_salted_password(
    mechanism: ScramMechanism,
    salted: &[u8],
    salt: &[u8],
    iterations: u32,
) -> Result<ScramCredential> {
    let expected = mechanism.key_bytes();
    if salted.len() != expected {
        let message =
            format!("the salted password has {} bytes, but its mechanism needs {expected}", salted.len());
        return Err(Error::new(Code::InvalidCredential, message));
    }
    Ok(derive(mechanism, salted, salt, iterations))
}

/// The stand-in for an unknown user's credential, which no password matches. Its salt is the same on every
/// node and in every attempt, like a real one, and cannot be predicted without the cluster's secret.
pub fn decoy_credential(mechanism: ScramMechanism, secret: &[u8; 32], user: &str) -> ScramCredential {
    let salt = keyed_hash(secret, &[b"decoy salt", &[mechanism.number()], user.as_bytes()]);
    let key = vec![0; mechanism.key_bytes()];
    ScramCredential {
        mechanism,
        iterations: ITERATIONS,
        salt: salt[..SALT_BYTES].to_vec(),
        stored_key: key.clone(),
        server_key: key,
    }
}

pub(crate) fn matches_password(credential: &ScramCredential, password: &[u8]) -> bool {
    let mechanism = credential.mechanism;
    let salted = salt_password(mechanism, password, &credential.salt, credential.iterations);
    stored_key(mechanism, &client_key(mechanism, &salted)).ct_eq(&credential.stored_key).into()
}

pub(super) fn client_proof(mechanism: ScramMechanism, salted: &[u8], transcript: &[u8]) -> Vec<u8> {
    let client_key = client_key(mechanism, salted);
    xor(&client_key, &sign(mechanism, &stored_key(mechanism, &client_key), transcript))
}

pub(super) fn matches_proof(credential: &ScramCredential, transcript: &[u8], proof: &[u8]) -> bool {
    let mechanism = credential.mechanism;
    let signature = sign(mechanism, &credential.stored_key, transcript);
    proof.len() == signature.len()
        && stored_key(mechanism, &xor(proof, &signature)).ct_eq(&credential.stored_key).into()
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left, right)| left ^ right).collect()
}
