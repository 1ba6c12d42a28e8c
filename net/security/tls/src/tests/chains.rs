//! Tests of a node's certificate from a company's CA: chains, validity periods, names and key usage.

use super::*;
use crate::client_config;

/// root signs upper, upper signs lower, and lower signs node.
fn with_intermediates() -> Pki {
    let pki = Pki::new();
    pki.issue_with("upper", "root", INTERMEDIATE, "-days 50");
    pki.issue("lower", "upper", INTERMEDIATE);
    pki.issue("node", "lower", NODE);
    pki
}

#[test]
fn a_client_that_trusts_only_the_root_gets_the_sorted_chain() {
    let pki = with_intermediates();
    let expected: Vec<_> = pki
        .read("node.pem lower.pem upper.pem")
        .certificates()
        .unwrap()
        .into_iter()
        .map(|one| one.der)
        .collect();
    for (ca, certificate) in [
        ("root.pem", "root.pem upper.pem lower.pem node.pem"),
        ("root.pem", "upper.pem node.pem lower.pem node.pem upper.pem"),
        ("upper.pem root.pem lower.pem", "node.pem"),
    ] {
        let server = pki.node(ca, certificate, "node.key").unwrap().server_config();
        let config = client_config(&pki.read("root.pem"), None).unwrap();
        let mut client =
            Connection::from(ClientConnection::new(config, "node.example".try_into().unwrap()).unwrap());
        let mut server = Connection::from(ServerConnection::new(server).unwrap());
        assert_eq!(transfer(&mut client, &mut server, Side::Server), None);
        assert_eq!(transfer(&mut server, &mut client, Side::Client), None);
        assert_eq!(client.peer_certificates().unwrap(), expected, "{ca}; {certificate}");
    }
    pki.node("lower.pem", "node.pem", "node.key").expect("an intermediate can be the trust anchor");
}

#[test]
fn a_wrong_or_incomplete_chain_names_the_missing_issuer() {
    let pki = with_intermediates();
    refused(pki.node("root.pem", "node.pem lower.pem", "node.key"), "ends at the issuer \"CN=upper\"");
    pki.root("other", "/CN=Other", 10);
    let chain = "node.pem lower.pem upper.pem";
    refused(pki.node("other.pem", chain, "node.key"), "\"CN=Root,O=Example\", which is not in other.pem");
    pki.root("twin", "/O=Example/CN=Root", 10);
    refused(pki.node("twin.pem", chain, "node.key"), "another CA with the same name");
    pki.node("twin.pem other.pem root.pem", chain, "node.key")
        .expect("a bundle may hold both during a rotation");
}

#[test]
fn only_the_cas_of_the_chain_count_for_expiry() {
    let pki = with_intermediates();
    pki.root("old", "/CN=Old", 1);
    let ca = pki.read("old.pem root.pem");
    let certificate = pki.read("node.pem lower.pem upper.pem");
    let at = |days| NodeTls::new(&ca, &certificate, &pki.read("node.key"), in_days(days));
    assert_eq!(at(10).unwrap().ca_expiry(), pki.read("upper.pem").certificates().unwrap()[0].info.not_after);
    refused(at(60), "the certificate of its CA \"CN=upper\" expired on");
    refused(at(101), "the certificate expired on");
    refused(at(-1), "is not valid until");
}

#[test]
fn an_appended_renewal_replaces_the_older_certificate_of_the_key() {
    let pki = Pki::new();
    pki.issue_with("node", "root", NODE, "-days 1");
    pki.shell("mv node.pem old.pem");
    pki.issue("node", "root", NODE);
    for files in ["old.pem node.pem", "node.pem old.pem"] {
        assert!(pki.node("root.pem", files, "node.key").unwrap().certificate().not_after > in_days(90));
    }
}

#[test]
fn certificates_that_rustls_rejects_get_a_remedy() {
    let pki = Pki::new();
    refused(pki.node("root.pem", "root.pem", "root.key"), "is a CA certificate");
    pki.issue_with("sha1", "root", NODE, "-sha1");
    refused(pki.node("root.pem", "sha1.pem", "sha1.key"), "such as SHA-1");
    pki.issue("client", "root", "extendedKeyUsage=clientAuth");
    refused(pki.node("root.pem", "client.pem", "client.key"), "serverAuth");

    pki.issue("any", "root", "subjectAltName=DNS:node.example");
    pki.node("root.pem", "any.pem", "any.key").unwrap();
}

#[test]
fn a_missing_name_is_reported_with_what_the_certificate_lists() {
    let pki = Pki::new();
    pki.issue("node", "root", "subjectAltName=DNS:*.example.com,DNS:10.0.0.1,IP:10.0.0.2,IP:::1");
    let tls = pki.node("root.pem", "node.pem", "node.key").unwrap();
    tls.check_names(&["a.example.com", "A.Example.COM", "10.0.0.2", "[::1]"]).unwrap();
    let message = refused(tls.check_names(&["10.0.0.2", "example.com"]), "not valid for example.com");
    assert!(message.contains("*.example.com, 10.0.0.1, 10.0.0.2, ::1"), "{message}");
    let message = refused(tls.check_names(&["10.0.0.1"]), "as a DNS name");
    assert!(message.contains("subjectAltName=IP:10.0.0.1"), "{message}");

    pki.issue("bare", "root", "basicConstraints=CA:FALSE");
    refused(
        pki.node("root.pem", "bare.pem", "bare.key").unwrap().check_names(&["bare"]),
        "no subject alternative name",
    );
}
