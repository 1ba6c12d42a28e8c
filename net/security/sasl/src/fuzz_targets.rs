//! Fuzz targets, one per parser. Each accepts any bytes and panics only when an invariant of this crate is
//! violated.

use crate::bearer::BearerMessage;
use crate::plain::PlainMessage;
use crate::scram::{ClientFirst, ServerExchange, decoy_credential};
use crate::{ClientExchange, Credentials, KeySet, NONCE_BYTES, OAuthVerifier};
use flumen_model::UnixMillis;
use flumen_model::security::ScramMechanism;
use std::sync::LazyLock;

/// A key for each kind of signature, none of which has a known private key.
static VERIFIER: LazyLock<OAuthVerifier> = LazyLock::new(|| {
    let verifier = OAuthVerifier::new("issuer", "audience", "sub");
    verifier.finish_refresh(Some(KeySet::parse(sample_jwks().as_bytes()).expect("the sample is valid")));
    verifier
});
/// Shared, so that inputs with the same salt share one PBKDF2.
static CREDENTIALS: LazyLock<Credentials> =
    LazyLock::new(|| Credentials::scram(ScramMechanism::Sha256, "user", "password"));

/// A JWKS with made-up keys, also a fuzz seed.
pub fn sample_jwks() -> String {
    let modulus = "xyz1".repeat(86);
    let value = format!("{}E", "B".repeat(42));
    format!(
        r#"{{"keys":[{{"kty":"RSA","kid":"r","use":"sig","n":"{modulus}","e":"AQAB"}},
{{"kty":"EC","kid":"e","alg":"ES256","crv":"P-256","x":"{value}","y":"{value}"}},
{{"kty":"OKP","key_ops":["verify"],"crv":"Ed25519","x":"{value}"}}]}}"#
    )
}

/// The two messages of one side, separated by a newline.
fn two_messages(data: &[u8]) -> (&[u8], &[u8]) {
    let mut messages = data.splitn(2, |byte| *byte == b'\n');
    (messages.next().unwrap_or_default(), messages.next().unwrap_or_default())
}

/// A PLAIN message.
pub fn sasl_plain(data: &[u8]) {
    if let Ok(message) = PlainMessage::parse(data) {
        assert!(data.ends_with(&crate::plain::encode(message.user, message.password)));
    }
}

/// An OAUTHBEARER message.
pub fn sasl_bearer(data: &[u8]) {
    if let Ok(message) = BearerMessage::parse(data) {
        let encoded = crate::bearer::encode(message.token);
        assert!(BearerMessage::parse(&encoded).is_ok_and(|again| again.token == message.token));
    }
}

/// A client's SCRAM messages, as the server reads them.
pub fn scram_server(data: &[u8]) {
    let (first, last) = two_messages(data);
    let Ok(first) = ClientFirst::parse(first) else { return };
    let credential = decoy_credential(ScramMechanism::Sha256, &[0; 32], &first.user);
    let (exchange, _) = ServerExchange::start(&first, credential, [0; NONCE_BYTES]);
    assert!(exchange.finish(last).is_err(), "an unknown user never logs in");
}

/// A server's SCRAM messages, as the client reads them.
pub fn scram_client(data: &[u8]) {
    let (first, last) = two_messages(data);
    let (mut exchange, _) = ClientExchange::start(&CREDENTIALS, [0; NONCE_BYTES]);
    if let Ok(response) = exchange.step(first) {
        assert!(response.is_some(), "the login is not complete before the server's proof");
        assert!(exchange.step(last).is_err(), "a server without the credential is never accepted");
    }
}

/// A token, or its claims: mutation cannot get past the signature.
pub fn jwt(data: &[u8]) {
    if let Ok(token) = str::from_utf8(data) {
        assert!(VERIFIER.verify(token, UnixMillis(0)).is_err(), "a forged token is never accepted");
    }
    if let Ok(token) = VERIFIER.check_claims(data, UnixMillis(0)) {
        assert!(!token.user.is_empty() && !token.lifetime.is_zero());
    }
}

/// A JWKS document.
pub fn jwks(data: &[u8]) {
    assert!(!KeySet::parse(data).is_ok_and(|keys| keys.is_empty()), "a refresh never removes all keys");
}
