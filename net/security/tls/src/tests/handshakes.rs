//! Tests of handshakes with clients and peers, of their messages, and of reloading.

use super::*;
use crate::client_config;
use crate::provider::provider;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

fn client_of(trusted: &Authority, issued: &Issued) -> Arc<ClientConfig> {
    let (certificate, key) = files_of(issued);
    client_config(&ca_of(trusted), Some((&certificate, &key))).unwrap()
}

#[track_caller]
fn assert_fails(result: std::result::Result<Option<String>, String>, texts: &[&str]) {
    let messages = result.unwrap_err();
    assert!(texts.iter().all(|text| messages.contains(text)), "{messages}");
}

#[test]
fn a_client_certificate_is_optional_but_must_be_valid() {
    let ours = Authority::generate(in_days(-900)).unwrap();
    let other = Authority::generate(now()).unwrap();
    let node = node_of(&ours, &["node.example", "10.0.0.1"], now());
    let connect = |client| handshake(client, node.server_config(), "10.0.0.1");
    assert_eq!(connect(client_config(&ca_of(&ours), None).unwrap()), Ok(None));
    assert_eq!(connect(client_of(&ours, &ours.client("app", now()).unwrap())), Ok(Some("CN=app".to_owned())));
    assert_fails(
        connect(client_of(&ours, &other.client("app", now()).unwrap())),
        &["the client's certificate is not signed by a trusted CA", "the server does not trust the CA"],
    );
    assert_fails(
        connect(client_of(&ours, &ours.client("app", in_days(-800)).unwrap())),
        &["the client's certificate expired on", "the server rejected the client's certificate as expired"],
    );
}

#[test]
fn the_key_exchange_is_p384_only_on_a_node_with_such_a_key() {
    use rustls::{HandshakeKind, NamedGroup};
    let expected = [
        ("P-256", NamedGroup::X25519, HandshakeKind::Full),
        ("P-384", NamedGroup::secp384r1, HandshakeKind::FullWithHelloRetryRequest),
    ];
    for (curve, group, kind) in expected {
        let pki = Pki::new();
        pki.shell(&format!("openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:{curve} -out node.key"));
        pki.issue("node", "root", NODE);
        let node = pki.node("root.pem", "node.pem", "node.key").unwrap();
        let config = client_config(&pki.read("root.pem"), None).unwrap();
        let mut client = ClientConnection::new(config, "node.example".try_into().unwrap()).unwrap().into();
        let mut server = ServerConnection::new(node.server_config()).unwrap().into();
        for _ in 0..3 {
            assert_eq!(transfer(&mut client, &mut server, Side::Server), None);
            assert_eq!(transfer(&mut server, &mut client, Side::Client), None);
        }
        assert_eq!(server.negotiated_key_exchange_group().unwrap().name(), group);
        assert_eq!(server.handshake_kind(), Some(kind));
    }
}

#[test]
fn a_client_checks_the_ca_and_the_name() {
    let ours = Authority::generate(now()).unwrap();
    let other = Authority::generate(now()).unwrap();
    let node = node_of(&ours, &["node.example"], now());
    let connect = |ca, name| handshake(client_config(&ca_of(ca), None).unwrap(), node.server_config(), name);
    assert_fails(
        connect(&other, "node.example"),
        &["the server's certificate is not signed by a trusted CA"],
    );
    assert_fails(
        connect(&ours, "10.0.0.1"),
        &["not valid for 10.0.0.1", "node.example", "--alt-names 10.0.0.1"],
    );
}

#[test]
fn peers_need_a_certificate_of_the_ca_under_any_name() {
    let ours = Authority::generate(now()).unwrap();
    let other = Authority::generate(now()).unwrap();
    let (one, two) = (node_of(&ours, &["one"], now()), node_of(&ours, &["two"], now()));
    let subject = handshake(one.peer_client_config(), two.peer_server_config(), "10.9.9.9");
    assert_eq!(subject, Ok(Some("CN=one,OU=Flumen nodes".to_owned())));

    let foreign = node_of(&other, &["two"], now()).peer_server_config();
    assert_fails(
        handshake(one.peer_client_config(), foreign, "two"),
        &["the server's certificate is not signed"],
    );
    let anonymous = client_config(&ca_of(&ours), None).unwrap();
    assert_fails(handshake(anonymous, two.peer_server_config(), "two"), &["the client sent no certificate"]);
}

/// Other clients do not check their own certificate before they send it.
#[test]
fn a_version_1_or_ca_certificate_from_a_client_is_explained() {
    let pki = Pki::new();
    pki.issue("node", "root", NODE);
    let server = pki.node("root.pem", "node.pem", "node.key").unwrap().server_config();
    let der = |name| pki.read(name).certificates().unwrap().remove(0).der.to_vec();
    // OpenSSL 3.2 and later no longer write version 1.
    let mut version_1 = der("node.pem");
    let at = version_1.windows(5).position(|bytes| bytes == [0xa0, 3, 2, 1, 2]).unwrap();
    version_1[at + 4] = 0;
    for (der, key, text) in
        [(version_1, "node.key", "X.509 version 1"), (der("root.pem"), "root.key", "CA:TRUE")]
    {
        let key = provider().key_provider.load_private_key(pki.read(key).private_key().unwrap()).unwrap();
        let mut client = ClientConfig::clone(&client_config(&pki.read("root.pem"), None).unwrap());
        let identity = CertifiedKey::new(vec![CertificateDer::from(der)], key);
        client.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity));
        assert_fails(handshake(Arc::new(client), server.clone(), "node.example"), &[text]);
    }
}

#[test]
fn plaintext_on_a_tls_port_names_the_setting() {
    let node = node_of(&Authority::generate(now()).unwrap(), &["node"], now());
    let mut server = ServerConnection::new(node.server_config()).unwrap();
    server.read_tls(&mut [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0, 0].as_slice()).unwrap();
    let error = server.process_new_packets().unwrap_err();
    assert!(explain(&error, Side::Server).message.contains("security.protocol"));
    assert!(explain(&error, Side::Client).message.contains("--security"));
}

#[test]
fn a_reload_takes_a_good_set_and_keeps_the_old_one_after_a_bad_set() {
    let authority = Authority::generate(now()).unwrap();
    let ca = ca_of(&authority);
    let node = node_of(&authority, &["old"], now());
    let connect = |name| handshake(client_config(&ca, None).unwrap(), node.server_config(), name);
    let [(certificate, key), (_, other_key)] =
        [(); 2].map(|()| files_of(&authority.node(&["new"], now()).unwrap()));

    refused(NodeTls::new(&ca, &certificate, &other_key, now()), "does not match");
    assert_eq!((connect("old"), &node.certificate().names[..]), (Ok(None), &["old".to_owned()][..]));
    node.replace(NodeTls::new(&ca, &certificate, &key, now()).unwrap());
    assert_eq!((connect("new"), &node.certificate().names[..]), (Ok(None), &["new".to_owned()][..]));
}
