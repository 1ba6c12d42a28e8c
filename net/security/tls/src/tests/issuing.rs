//! Tests of the certificates that Flumen issues.

use super::*;

fn save(pki: &Pki, name: &str, text: &str) {
    std::fs::write(pki.0.path().join(name), text).unwrap();
}

#[test]
fn openssl_accepts_the_certificates_in_strict_mode_for_their_roles_only() {
    let pki = Pki::new();
    let authority = Authority::generate(now()).unwrap();
    let long_name = format!("{0}.{0}.example", "a".repeat(60));
    save(&pki, "ca.pem", &authority.certificate_pem());
    save(&pki, "node.pem", &authority.node(&[&long_name, "10.0.0.1"], now()).unwrap().certificate);
    save(&pki, "app.pem", &authority.client("app", now()).unwrap().certificate);
    let verify = "openssl verify -x509_strict -CAfile ca.pem -purpose";
    pki.shell(&format!(
        "{verify} sslserver -verify_ip 10.0.0.1 -verify_hostname {long_name} node.pem
         {verify} sslclient node.pem app.pem
         ! {verify} sslserver app.pem"
    ));
}

#[test]
fn new_keys_are_p256() {
    let pki = Pki::new();
    let authority = Authority::generate(now()).unwrap();
    save(&pki, "ca.pem", &authority.certificate_pem());
    save(&pki, "app.pem", &authority.client("app", now()).unwrap().certificate);
    for file in ["ca.pem", "app.pem"] {
        pki.shell(&format!("openssl x509 -in {file} -noout -text | grep prime256v1"));
    }
}

#[test]
fn a_new_certificate_is_valid_on_a_slow_clock_and_never_outlasts_its_ca() {
    let created = now();
    let authority = Authority::generate(created).unwrap();
    let (certificate, key) = files_of(&authority.node(&["node"], created).unwrap());
    NodeTls::new(&ca_of(&authority), &certificate, &key, UnixMillis(created.0 - DAY_MS / 2)).unwrap();

    let authority = authority.with_validity_days(Some(7));
    assert_eq!(node_of(&authority, &["node"], created).certificate().not_after.0, created.0 + 7 * DAY_MS);
    let authority = authority.with_validity_days(Some(u32::MAX));
    let node = node_of(&authority, &["node"], created);
    assert_eq!(node.certificate().not_after, node.ca_expiry());
    refused(authority.client("app", in_days(30 * 365)), "the CA expired on");
}

#[test]
fn an_intermediate_of_a_company_issues_certificates_with_their_chain() {
    let pki = Pki::new();
    pki.issue("team", "root", INTERMEDIATE);
    let authority = Authority::load(&pki.read("root.pem team.pem"), &pki.read("team.key")).unwrap();
    let (certificate, key) = files_of(&authority.node(&["node"], now()).unwrap());
    NodeTls::new(&pki.read("root.pem"), &certificate, &key, now()).unwrap();

    pki.issue("node", "root", NODE);
    refused(Authority::load(&pki.read("node.pem"), &pki.read("node.key")), "is not a CA");
    pki.root("domain", "/DC=com/DC=example/CN=Root", 10);
    let authority = Authority::load(&pki.read("domain.pem"), &pki.read("domain.key")).unwrap();
    refused(authority.client("app", now()), "repeats an attribute type");
}
