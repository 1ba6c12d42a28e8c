//! Tests of token verification, including the deviations of known identity providers.

use super::testing::TestIssuer;
use super::*;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

const NOW: UnixMillis = UnixMillis(1_000_000);
/// A JWKS, and under `tokens` a token for each algorithm. The private keys were discarded.
const SIGNED_BY_OPENSSL: &str = include_str!("signed_by_openssl.json");

fn verifier_of(jwks: &Value) -> OAuthVerifier {
    let verifier = OAuthVerifier::new(TestIssuer::ISSUER, TestIssuer::AUDIENCE, "sub");
    verifier.finish_refresh(Some(KeySet::parse(jwks.to_string().as_bytes()).unwrap()));
    verifier
}

fn vectors() -> Value {
    serde_json::from_str(SIGNED_BY_OPENSSL).unwrap()
}

/// Verifies a valid token after replacing one claim; null removes it.
fn with_claim(name: &str, value: Value) -> Result<VerifiedToken, Error> {
    let mut claims =
        json!({"iss": TestIssuer::ISSUER, "aud": TestIssuer::AUDIENCE, "sub": "app", "exp": 2000});
    claims[name] = value;
    claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    let issuer = TestIssuer::new(1);
    issuer
        .verifier()
        .verify(&issuer.sign(r#"{"alg":"EdDSA"}"#, &claims.to_string()), NOW)
        .map_err(TokenError::into_error)
}

#[test]
fn every_algorithm_accepts_its_token_and_refuses_changed_claims() {
    let vectors = vectors();
    let verifier = verifier_of(&vectors);
    let other = TestIssuer::new(1).token("admin", UnixMillis(2_000_000));
    for (algorithm, token) in vectors["tokens"].as_object().unwrap() {
        let token = token.as_str().unwrap();
        let expected = VerifiedToken {
            name: "app".to_owned(),
            groups: Vec::new(),
            user: "app".into(),
            lifetime: Duration::from_secs(1000),
        };
        assert_eq!(verifier.verify(token, NOW), Ok(expected), "{algorithm}");
        let changed = token.replace(token.split('.').nth(1).unwrap(), other.split('.').nth(1).unwrap());
        assert_eq!(verifier.verify(&changed, NOW), Err(TokenError::UnknownKey), "{algorithm}");
    }
}

#[test]
fn unsigned_tokens_shared_secrets_and_critical_extensions_are_refused() {
    let issuer = TestIssuer::new(1);
    let valid = issuer.token("app", UnixMillis(2_000_000));
    let claims =
        String::from_utf8(URL_SAFE_NO_PAD.decode(valid.split('.').nth(1).unwrap()).unwrap()).unwrap();
    let verify = |token: &str| issuer.verifier().verify(token, NOW);
    assert!(verify(&issuer.sign(r#"{"alg":"EdDSA"}"#, &claims)).is_ok());
    for header in [
        r#"{"alg":"none"}"#,
        r#"{"alg":"HS256"}"#,
        r#"{"alg":"ES256"}"#,
        r#"{"alg":"EdDSA","crit":["x"]}"#,
        r#"{"alg":"EdDSA","kid":"other"}"#,
        "{}",
    ] {
        let token = issuer.sign(header, &claims);
        assert!(verify(&token).is_err() && verify(&token[..=token.rfind('.').unwrap()]).is_err(), "{header}");
    }
    for token in ["", "opaque", "a.b.c.d.e", &format!("{valid}.")] {
        assert!(matches!(verify(token), Err(TokenError::Invalid(_))), "{token}");
    }
}

#[test]
fn a_key_verifies_only_algorithms_of_its_own_kind() {
    let vectors = vectors();
    let tokens = vectors["tokens"].as_object().unwrap();
    let mut accepted = 0;
    for key in vectors["keys"].as_array().unwrap() {
        let mut key = key.clone();
        key["kid"] = Value::Null;
        let verifier = verifier_of(&json!({"keys": [key]}));
        accepted +=
            tokens.values().filter(|token| verifier.verify(token.as_str().unwrap(), NOW).is_ok()).count();
    }
    assert_eq!(accepted, tokens.len(), "each token has one key");

    // A published secret must not sign tokens.
    let secret = json!({"kty": "oct", "k": URL_SAFE_NO_PAD.encode([7; 32])});
    assert!(KeySet::parse(json!({"keys": [secret]}).to_string().as_bytes()).is_err());
    let payload = tokens["RS256"].as_str().unwrap().split('.').nth(1).unwrap();
    let signed = format!("{}.{payload}", URL_SAFE_NO_PAD.encode(r#"{"alg":"HS256"}"#));
    let tag = ring::hmac::sign(&ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &[7; 32]), signed.as_bytes());
    let verifier = verifier_of(&json!({"keys": [secret, vectors["keys"][0]]}));
    let token = format!("{signed}.{}", URL_SAFE_NO_PAD.encode(tag));
    assert!(matches!(verifier.verify(&token, NOW), Err(TokenError::Invalid(_))));
}

#[test]
fn claims_are_checked_with_thirty_seconds_of_skew() {
    for (name, value) in [
        ("aud", json!(["account", "flumen"])),
        ("exp", json!(970.5)),
        ("exp", json!(1e30)),
        ("nbf", json!(1030)),
        ("iat", json!(1030)),
        ("sub", json!("auth0|someone@example.com")),
    ] {
        assert!(with_claim(name, value.clone()).is_ok(), "{name} {value}");
    }
    for (name, value, cause) in [
        ("iss", json!("https://issuer.test/"), "issuer"),
        ("iss", Value::Null, "issuer"),
        ("aud", json!(["flumen-test"]), "audience"),
        ("aud", Value::Null, "audience"),
        ("exp", json!(970), "expired"),
        ("exp", json!("2000"), "not a number"),
        ("exp", Value::Null, "no expiry"),
        ("nbf", json!(1031), "not valid yet"),
        ("iat", json!(1031), "not valid yet"),
        ("sub", Value::Null, "user name"),
        ("sub", json!("*"), "user name"),
        ("sub", json!("ANONYMOUS"), "user name"),
        ("sub", json!("a\nb"), "user name"),
    ] {
        assert!(with_claim(name, value.clone()).unwrap_err().message.contains(cause), "{name} {value}");
    }
}

#[test]
fn unusable_keys_are_skipped_and_sloppy_encodings_are_accepted() {
    let vectors = vectors();
    let rsa = &vectors["keys"][0];
    let token = vectors["tokens"]["RS256"].as_str().unwrap();
    let with = |name: &str, value: Value| {
        let mut key = rsa.clone();
        key[name] = value;
        let others =
            json!([{"kty": "AKP"}, {"kty": 7}, "text", {"kty": "oct", "k": "AQAB"}, vectors["keys"][1]]);
        let keys: Vec<_> = others.as_array().unwrap().iter().chain([&key]).collect();
        verifier_of(&json!({"keys": keys})).verify(token, NOW).is_ok()
    };
    let with_sign_byte = [vec![0], URL_SAFE_NO_PAD.decode(rsa["n"].as_str().unwrap()).unwrap()].concat();
    assert!(with("n", json!(STANDARD.encode(with_sign_byte))));
    assert!(
        with("x5c", json!("not a list")) && !with("alg", json!("RSA-OAEP")) && !with("alg", json!("new"))
    );
    assert!(with("kid", Value::Null) && with("use", json!("sig")) && with("alg", json!("RS256")));
    assert!(
        !with("use", json!("enc")) && !with("alg", json!("PS256")) && !with("key_ops", json!(["encrypt"]))
    );
    assert!(KeySet::parse(format!("\u{feff}{SIGNED_BY_OPENSSL}\r\n").as_bytes()).is_ok());
    let utf_16 =
        Vec::from_iter(format!("\u{feff}{SIGNED_BY_OPENSSL}").encode_utf16().flat_map(u16::to_le_bytes));
    assert_eq!(KeySet::parse(&utf_16), KeySet::parse(SIGNED_BY_OPENSSL.as_bytes()));
    for document in [
        "<html>",
        r#"{"jwks_uri":"x"}"#,
        r#"{"keys":[]}"#,
        r#"{"keys":[{"kty":"RSA","n":"AQAB","e":"AQAB"}]}"#,
    ] {
        assert!(KeySet::parse(document.as_bytes()).is_err(), "{document}");
    }
}

#[test]
fn an_unknown_key_requests_a_refresh_which_replaces_the_keys_unless_it_fails() {
    let (old, new) = (TestIssuer::new(1), TestIssuer::new(2));
    let verifier = OAuthVerifier::new(TestIssuer::ISSUER, TestIssuer::AUDIENCE, "sub");
    let verify =
        |issuer: &TestIssuer| verifier.verify(&issuer.token("app", UnixMillis(2_000_000)), NOW).map(drop);
    assert_eq!((verify(&old), verifier.take_refresh_request()), (Err(TokenError::NoKeys), true));
    verifier.finish_refresh(Some(old.keys()));
    verifier.finish_refresh(None);
    assert_eq!((verify(&old), verifier.take_refresh_request()), (Ok(()), false));
    assert_eq!((verify(&new), verifier.take_refresh_request()), (Err(TokenError::UnknownKey), true));
    verifier.finish_refresh(Some(new.keys()));
    assert_eq!((verify(&new), verify(&old)), (Ok(()), Err(TokenError::UnknownKey)));
}

#[test]
fn an_unknown_key_is_final_only_after_a_successful_refresh_that_began_after_the_token_arrived() {
    let old = TestIssuer::new(1);
    let token = TestIssuer::new(2).token("app", UnixMillis(2_000_000));
    let verifier = old.verifier();
    verifier.begin_refresh();
    let refresh = verifier.next_refresh();
    for (keys, expected) in [
        (Some(old.keys()), TokenError::NoKeys),
        (None, TokenError::NoKeys),
        (Some(old.keys()), TokenError::UnknownKey),
    ] {
        verifier.finish_refresh(keys);
        assert_eq!(verifier.verify_after(refresh, &token, NOW), Err(expected));
        verifier.begin_refresh();
    }
}

#[test]
fn a_token_may_have_one_of_several_audiences_a_prefix_and_groups() {
    let check = |claim: &str, more: &str| {
        let verifier =
            OAuthVerifier::new("i", "a, b", "sub").with_user_prefix("sso:").with_groups_claim(claim);
        let claims = format!(r#"{{"iss":"i","sub":"admin","exp":2000,{more}}}"#);
        verifier
            .check_claims(claims.as_bytes(), NOW)
            .ok()
            .map(|token| format!("{} {}", token.user, token.groups.join("|")))
    };
    for (claim, more, expected) in [
        ("", r#""aud":"b","":["x"]"#, Some("sso:admin ")),
        ("g", r#""aud":"a, b""#, Some("sso:admin ")),
        ("g", r#""aud":["c",""]"#, None),
        ("g", r#""aud":["c","a"],"g":["/x y","CN=z,O=e"]"#, Some("sso:admin /x y|CN=z,O=e")),
        ("r.g", r#""aud":"a","r":{"g":["x"]}"#, Some("sso:admin x")),
        ("https://e.test/g", r#""aud":"a","https://e.test/g":"x""#, Some("sso:admin x")),
        ("g", r#""aud":"a","g":["x\u0000User:admin"]"#, None),
        ("g", r#""aud":"a","g":[1]"#, None),
        ("g", r#""aud":"a","_claim_names":{"g":"source"}"#, None),
    ] {
        assert_eq!(check(claim, more).as_deref(), expected, "{more}");
    }
}
