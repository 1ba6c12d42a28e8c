//! An identity provider for tests.

use super::{KeySet, OAuthVerifier};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use flumen_model::UnixMillis;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::json;

/// Issues tokens with a key that is derived from a number. Ed25519 signatures are deterministic, as
/// simulation needs.
pub struct TestIssuer {
    id: String,
    key: Ed25519KeyPair,
}

impl TestIssuer {
    /// The `iss` of its tokens.
    pub const ISSUER: &str = "https://issuer.test";
    /// The `aud` of its tokens.
    pub const AUDIENCE: &str = "flumen";

    /// Creates the issuer with the key of this number.
    pub fn new(number: u8) -> TestIssuer {
        let key = Ed25519KeyPair::from_seed_unchecked(&[number; 32]).expect("a seed has 32 bytes");
        TestIssuer { id: format!("key-{number}"), key }
    }

    /// The JWKS document with its key.
    pub fn jwks(&self) -> String {
        let x = URL_SAFE_NO_PAD.encode(self.key.public_key());
        format!(r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","kid":"{}","x":"{x}"}}]}}"#, self.id)
    }

    /// Its key.
    pub fn keys(&self) -> KeySet {
        KeySet::parse(self.jwks().as_bytes()).expect("the document is valid")
    }

    /// A verifier that accepts its tokens.
    pub fn verifier(&self) -> OAuthVerifier {
        let verifier = OAuthVerifier::new(Self::ISSUER, Self::AUDIENCE, "sub");
        verifier.finish_refresh(Some(self.keys()));
        verifier
    }

    /// A token for a user.
    pub fn token(&self, user: &str, expiry: UnixMillis) -> String {
        let issuer = Self::ISSUER;
        let audience = Self::AUDIENCE;
        let user = json!(user);
        let expiry = expiry.0 / 1000;
        let claims = format!(r#"{{"iss":"{issuer}","aud":"{audience}","sub":{user},"exp":{expiry}}}"#);
        self.sign(&format!(r#"{{"alg":"EdDSA","kid":"{}"}}"#, self.id), &claims)
    }

    /// A token with any header and claims.
    pub fn sign(&self, header: &str, claims: &str) -> String {
        let signed = format!("{}.{}", URL_SAFE_NO_PAD.encode(header), URL_SAFE_NO_PAD.encode(claims));
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(self.key.sign(signed.as_bytes())))
    }
}
