//! An identity provider's public keys, parsed from a JSON Web Key Set (RFC 7517).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use flumen_model::{Code, Error, Result, text};
use jsonwebtoken::crypto::aws_lc::DEFAULT_PROVIDER;
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde::Deserialize;
use serde_json::Value;
use std::ops::RangeInclusive;

/// The most keys that are tried for one token. It bounds the work for a token without a key id.
const CANDIDATES_MAX: usize = 8;
/// 2,048 to 8,192 bits.
const RSA_MODULUS_BYTES: RangeInclusive<usize> = 256..=1024;

/// Whether an algorithm verifies with a public key. The keys are published, so anyone could sign with a shared
/// secret.
pub(super) fn is_asymmetric(algorithm: &Algorithm) -> bool {
    algorithm.family() != AlgorithmFamily::Hmac
}

/// The usable signature keys of a provider.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet(Vec<Jwk>);

/// The library's `JwkSet` would refuse the whole document for one malformed key.
#[derive(Deserialize)]
struct Document {
    keys: Vec<Value>,
}

impl KeySet {
    /// Parses a JWKS document. Keys that are malformed, unsupported or not for signatures are skipped.
    ///
    /// # Errors
    /// When the document is not a JWKS or has no usable key.
    pub fn parse(document: &[u8]) -> Result<KeySet> {
        let unusable = |message: &str| Error::new(Code::AuthenticationFailed, message);
        let document = text::decode(document).ok().and_then(|text| serde_json::from_str(&text).ok());
        let document: Document = document.ok_or_else(|| {
            unusable(
                "it is not a JSON object with a list `keys`; use the `jwks_uri` of the provider's \
                 configuration",
            )
        })?;
        let keys: Vec<Jwk> = document.keys.into_iter().filter_map(signature_key).collect();
        if keys.is_empty() {
            return Err(unusable(
                "it has no usable signature key; use RSA with 2048 to 8192 bits, P-256, P-384 or Ed25519",
            ));
        }
        Ok(KeySet(keys))
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a key with this id made the signature. Ids are optional in both tokens and keys.
    pub(super) fn verifies(
        &self,
        id: Option<&str>,
        algorithm: Algorithm,
        message: &[u8],
        signature: Vec<u8>,
    ) -> bool {
        let is_candidate = |key: &&Jwk| {
            id.zip(key.common.key_id.as_deref()).is_none_or(|(wanted, own)| wanted == own)
                && key.common.key_algorithm.is_none_or(|own| own == algorithm.into())
        };
        self.0.iter().filter(is_candidate).take(CANDIDATES_MAX).any(|key| {
            // The provider refuses a key of another family than the algorithm's. It is named here because the
            // process-wide default panics once any crate enables a second provider.
            DecodingKey::from_jwk(key)
                .and_then(|key| (DEFAULT_PROVIDER.verifier_factory)(&algorithm, &key))
                .is_ok_and(|verifier| verifier.verify(message, &signature).is_ok())
        })
    }
}

/// The entry with its numbers in the standard encoding, if it is a supported public key for signatures.
fn signature_key(mut entry: Value) -> Option<Jwk> {
    // Certificates are never used, so a malformed one does not matter.
    entry.as_object_mut()?.retain(|name, _| !name.starts_with("x5"));
    let mut key: Jwk = serde_json::from_value(entry).ok()?;
    match &mut key.algorithm {
        AlgorithmParameters::RSA(rsa) => {
            normalize(&mut rsa.n, RSA_MODULUS_BYTES)?;
            normalize(&mut rsa.e, 1..=8)?;
        }
        AlgorithmParameters::EllipticCurve(point) => {
            let bytes = match point.curve {
                EllipticCurve::P256 => 32,
                EllipticCurve::P384 => 48,
                _ => return None,
            };
            normalize_fixed(&mut point.x, bytes)?;
            normalize_fixed(&mut point.y, bytes)?;
        }
        AlgorithmParameters::OctetKeyPair(point) if point.curve == EllipticCurve::Ed25519 => {
            normalize_fixed(&mut point.x, 32)?
        }
        _ => return None,
    }
    let common = &key.common;
    let is_usable = common.public_key_use.as_ref().is_none_or(|purpose| *purpose == PublicKeyUse::Signature)
        && common.key_operations.as_ref().is_none_or(|allowed| allowed.contains(&KeyOperations::Verify))
        && common
            .key_algorithm
            .is_none_or(|own| Algorithm::try_from(own).is_ok_and(|own| is_asymmetric(&own)));
    is_usable.then_some(key)
}

/// A big-endian integer without leading zeros. Providers written in Java often add one, and some publish padded
/// standard Base64 instead of Base64url. The library accepts neither.
fn integer(text: &str) -> Option<Vec<u8>> {
    let bytes =
        URL_SAFE_NO_PAD.decode(text.trim_end_matches('=').replace('+', "-").replace('/', "_")).ok()?;
    Some(bytes.into_iter().skip_while(|byte| *byte == 0).collect())
}

fn normalize(text: &mut String, bytes: RangeInclusive<usize>) -> Option<()> {
    *text = URL_SAFE_NO_PAD.encode(integer(text).filter(|value| bytes.contains(&value.len()))?);
    Some(())
}

/// A coordinate has a fixed size, so it keeps the leading zeros that some providers drop.
fn normalize_fixed(text: &mut String, bytes: usize) -> Option<()> {
    let value = integer(text)?;
    *text = URL_SAFE_NO_PAD.encode([vec![0; bytes.checked_sub(value.len())?], value].concat());
    Some(())
}
