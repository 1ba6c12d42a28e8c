//! An identity provider's public keys, parsed from a JSON Web Key Set (RFC 7517).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use flumen_model::{Code, Error, Result};
use ring::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use serde::Deserialize;
use serde_json::Value;
use std::ops::RangeInclusive;

/// The most keys that are tried for one token. It bounds the work for a token without a key id.
const CANDIDATES_MAX: usize = 8;
/// 2,048 to 8,192 bits.
const RSA_MODULUS_BYTES: RangeInclusive<usize> = 256..=1024;

/// A signature algorithm. There is none for `none` or for shared secrets.
#[derive(Clone, Copy)]
pub(super) struct Algorithm {
    name: &'static str,
    method: Method,
}

#[derive(Clone, Copy)]
enum Method {
    Rsa(&'static RsaParameters),
    Curve(&'static str, &'static dyn VerificationAlgorithm),
}

impl Algorithm {
    pub(super) fn from_name(name: &str) -> Option<Algorithm> {
        let all = [
            ("RS256", Method::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256)),
            ("RS384", Method::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384)),
            ("RS512", Method::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512)),
            ("PS256", Method::Rsa(&signature::RSA_PSS_2048_8192_SHA256)),
            ("PS384", Method::Rsa(&signature::RSA_PSS_2048_8192_SHA384)),
            ("PS512", Method::Rsa(&signature::RSA_PSS_2048_8192_SHA512)),
            ("ES256", Method::Curve("P-256", &signature::ECDSA_P256_SHA256_FIXED)),
            ("ES384", Method::Curve("P-384", &signature::ECDSA_P384_SHA384_FIXED)),
            ("EdDSA", Method::Curve("Ed25519", &signature::ED25519)),
        ];
        all.into_iter().find(|(known, _)| *known == name).map(|(name, method)| Algorithm { name, method })
    }
}

/// The usable signature keys of a provider.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet(Vec<Key>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Key {
    id: Option<String>,
    /// The only algorithm that the key may be used with, if the provider names one.
    algorithm: Option<String>,
    material: Material,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Material {
    Rsa { modulus: Vec<u8>, exponent: Vec<u8> },
    Curve { name: String, point: Vec<u8> },
}

#[derive(Deserialize)]
struct Document {
    keys: Vec<Value>,
}

#[derive(Deserialize)]
struct Entry {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    #[serde(rename = "use")]
    purpose: Option<String>,
    key_ops: Option<Vec<String>>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

impl KeySet {
    /// Parses a JWKS document. Keys that are malformed, unsupported or not for signatures are skipped.
    ///
    /// # Errors
    /// When the document is not a JWKS or has no usable key.
    pub fn parse(document: &[u8]) -> Result<KeySet> {
        let unusable = |message: &str| Error::new(Code::AuthenticationFailed, message);
        let document = document.strip_prefix("\u{feff}".as_bytes()).unwrap_or(document);
        let document: Document = serde_json::from_slice(document).map_err(|_| {
            unusable(
                "it is not a JSON object with a list `keys`; use the `jwks_uri` of the provider's \
                 configuration",
            )
        })?;
        let entries = document.keys.into_iter().filter_map(|entry| serde_json::from_value(entry).ok());
        let keys: Vec<Key> = entries.filter_map(Key::from_entry).collect();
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
        signature: &[u8],
    ) -> bool {
        let is_candidate = |key: &&Key| {
            id.zip(key.id.as_deref()).is_none_or(|(wanted, own)| wanted == own)
                && key.algorithm.as_deref().is_none_or(|own| own == algorithm.name)
        };
        let mut candidates = self.0.iter().filter(is_candidate).take(CANDIDATES_MAX);
        candidates.any(|key| match (&key.material, algorithm.method) {
            (Material::Rsa { modulus, exponent }, Method::Rsa(parameters)) => {
                RsaPublicKeyComponents { n: modulus, e: exponent }
                    .verify(parameters, message, signature)
                    .is_ok()
            }
            (Material::Curve { name, point }, Method::Curve(curve, method)) if name == curve => {
                UnparsedPublicKey::new(method, point).verify(message, signature).is_ok()
            }
            _ => false,
        })
    }
}

impl Key {
    fn from_entry(entry: Entry) -> Option<Key> {
        let is_usable = entry.purpose.is_none_or(|purpose| purpose == "sig")
            && entry
                .key_ops
                .is_none_or(|operations| operations.iter().any(|operation| operation == "verify"))
            && entry.alg.as_deref().is_none_or(|name| Algorithm::from_name(name).is_some());
        let material = match (entry.kty.as_str(), entry.crv.as_deref()) {
            ("RSA", _) => {
                let modulus =
                    integer(&entry.n?).filter(|modulus| RSA_MODULUS_BYTES.contains(&modulus.len()))?;
                Material::Rsa { modulus, exponent: integer(&entry.e?)? }
            }
            ("EC", Some(name @ ("P-256" | "P-384"))) => {
                let bytes = if name == "P-256" { 32 } else { 48 };
                // SEC 1's uncompressed form.
                let point = [vec![4], coordinate(&entry.x?, bytes)?, coordinate(&entry.y?, bytes)?].concat();
                Material::Curve { name: name.to_owned(), point }
            }
            ("OKP", Some(name @ "Ed25519")) => {
                Material::Curve { name: name.to_owned(), point: decode(&entry.x?)? }
            }
            _ => return None,
        };
        is_usable.then_some(Key { id: entry.kid, algorithm: entry.alg, material })
    }
}

/// Some providers publish padded standard Base64 instead of Base64url.
fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=').replace('+', "-").replace('/', "_")).ok()
}

/// A big-endian integer without leading zeros. Providers written in Java often add one, which ring rejects.
fn integer(text: &str) -> Option<Vec<u8>> {
    Some(decode(text)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

fn coordinate(text: &str, bytes: usize) -> Option<Vec<u8>> {
    let value = integer(text)?;
    Some([vec![0; bytes.checked_sub(value.len())?], value].concat())
}
