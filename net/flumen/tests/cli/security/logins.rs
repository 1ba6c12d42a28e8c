//! Tests of the logins that need a real node: bearer tokens with a JWKS file, and client certificates.

use crate::common::output_text;
use crate::common::security::SecuredNode;
use flumen_client::{ProducerSettings, Security, Settings, SubscriberSettings, blocking};
use flumen_model::{Code, UnixMillis};
use flumen_sasl::TestIssuer;
use std::process::Output;
use std::time::Duration;

/// Runs `flumen user list`, which needs a right on the cluster, with these client settings.
fn list_users(secured: &SecuredNode, settings: &str) -> Output {
    let file = secured.files.dir().join("test.toml");
    std::fs::write(&file, settings).unwrap();
    secured.node.run_as(Some(&file), &["user", "list"])
}

#[test]
fn a_token_logs_in_as_the_user_in_the_configured_claim() {
    let issuer = TestIssuer::new(1);
    let jwks = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(jwks.path(), issuer.jwks()).unwrap();
    let secured = SecuredNode::start_with(&[
        &format!("oauth_jwks={}", jwks.path().display()),
        &format!("oauth_issuer={}", TestIssuer::ISSUER),
        &format!("oauth_audience={}", TestIssuer::AUDIENCE),
        "oauth_principal_claim=azp",
        "oauth_super_users=admin",
    ]);
    let with_token = |token: &str| {
        std::fs::write(secured.files.dir().join("token"), format!("{token}\n")).unwrap();
        let output = list_users(&secured, "mechanism = 'OAUTHBEARER'\ntoken_file = 'token'");
        assert!(!output_text(&output).contains(token));
        output
    };
    let token_of = |user: &str| {
        let iss = TestIssuer::ISSUER;
        let aud = TestIssuer::AUDIENCE;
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

#[test]
fn the_client_library_has_the_rights_of_its_certificates_subject() {
    let secured = SecuredNode::start();
    let SecuredNode { node, files } = &secured;
    node.ok(&["topic", "create", "orders", "--partitions", "1"]);
    node.ok(&["acl", "add", "--user", "CN=app", "--produce", "orders", "--consume", "orders", "--group=*"]);
    node.ok(&["acl", "add", "--user", "CN=reader", "--consume", "orders", "--group=*"]);
    let [app, reader] = ["app", "reader"].map(|name| {
        files.run("cert", &["--client", name]);
        let [certificate, key] = ["cert.pem", "key.pem"].map(|file| files.client(name).join(file));
        let servers = node.addr.to_string().parse().unwrap();
        blocking::Client::with_bootstrap_servers(servers, Settings::default())
            .with_security(Security::mutual_tls(files.ca(), certificate, key).unwrap())
    });
    let send = |client: &blocking::Client| {
        client.producer(ProducerSettings::default()).unwrap().send_and_wait("orders", 0, None, Some(b"x"))
    };
    send(&app).unwrap();
    assert_eq!(send(&reader).unwrap_err().code, Code::ClusterAuthorizationFailed);
    let mut subscriber = reader.subscriber(SubscriberSettings::default()).unwrap();
    subscriber.add_topic("orders");
    assert_eq!(subscriber.next(Some(Duration::from_secs(20))).unwrap().unwrap().value.unwrap(), "x");
}
