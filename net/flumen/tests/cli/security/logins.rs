//! Tests of the logins that need a real node: bearer tokens with a JWKS file, and SASL beside a client certificate.

use crate::common::output_text;
use crate::common::security::SecuredNode;
use flumen_model::UnixMillis;
use flumen_sasl::TestIssuer;
use std::process::Output;

/// Runs `flumen user list`, which needs a right on the cluster, with these client settings.
fn list_users(secured: &SecuredNode, settings: &str) -> Output {
    let file = secured.files.dir().join("test.toml");
    std::fs::write(&file, settings).unwrap();
    secured.node.run_as(Some(&file), &["user", "list"])
}

#[test]
fn a_token_logs_in_as_the_user_in_the_configured_claim() {
    let (issuer, jwks) = (TestIssuer::new(1), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(jwks.path(), issuer.jwks()).unwrap();
    let secured = SecuredNode::start_with(&[
        &format!("oauth_jwks={}", jwks.path().display()),
        &format!("oauth_issuer={}", TestIssuer::ISSUER),
        &format!("oauth_audience={}", TestIssuer::AUDIENCE),
        "oauth_principal_claim=azp",
    ]);
    let with_token = |token: &str| {
        std::fs::write(secured.files.dir().join("token"), format!("{token}\n")).unwrap();
        let output = list_users(&secured, "mechanism = 'OAUTHBEARER'\ntoken_file = 'token'");
        assert!(!output_text(&output).contains(token));
        output
    };
    let token_of = |user: &str| {
        let (iss, aud) = (TestIssuer::ISSUER, TestIssuer::AUDIENCE);
        let claims = serde_json::json!({"iss": iss, "aud": aud, "exp": 1e11, "sub": "admin", "azp": user});
        issuer.sign(r#"{"alg":"EdDSA"}"#, &claims.to_string())
    };
    let output = with_token(&token_of("admin"));
    assert!(output.status.success(), "{}", output_text(&output));
    assert_eq!(with_token(&token_of("app")).status.code(), Some(77));
    assert!(
        output_text(&with_token(&issuer.token("admin", UnixMillis(0)))).contains("the token has expired")
    );
}

#[test]
fn a_login_takes_precedence_over_a_client_certificate_and_its_failure_does_not_fall_back() {
    let secured = SecuredNode::start();
    secured.files.run("cert", &["--client", "app"]);
    let certificate = "certificate = 'app/cert.pem'\nkey = 'app/key.pem'\n";
    let with_password = |file: &str| {
        list_users(&secured, &format!("{certificate}username = 'admin'\npassword_file = '{file}'"))
    };
    assert_eq!(list_users(&secured, certificate).status.code(), Some(77));
    let output = with_password("admin/password");
    assert!(output.status.success(), "{}", output_text(&output));
    std::fs::write(secured.files.dir().join("wrong"), "guess").unwrap();
    assert!(output_text(&with_password("wrong")).contains("wrong user name or password"));
}
