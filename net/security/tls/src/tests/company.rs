//! Certificates as the CAs of companies issue them.

use super::*;
use crate::{NodeFiles, client_config};

const CLIENT: &str = "extendedKeyUsage=clientAuth";

/// Connects with a key and its chain, trusting `root.pem`.
fn connect(
    pki: &Pki,
    server: Arc<ServerConfig>,
    key: &str,
    chain: &str,
) -> std::result::Result<Option<String>, String> {
    let config = client_config(&pki.read("root.pem"), Some((&pki.read(chain), &pki.read(key))));
    handshake(config.unwrap(), server, "node.example")
}

#[test]
fn a_ca_may_use_p521_and_sha512() {
    for (curve, digest) in [(521, 512), (521, 384), (521, 256), (384, 512), (256, 512)] {
        let pki = Pki::new();
        pki.shell(&format!(
            "openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-{curve} -out root.key"
        ));
        pki.root("root", "/CN=Root", 300);
        pki.issue_with("node", "root", NODE, &format!("-sha{digest}"));
        pki.issue_with("app", "root", CLIENT, &format!("-sha{digest}"));
        let node = pki.node("root.pem", "node.pem", "node.key").unwrap();
        assert_eq!(connect(&pki, node.server_config(), "app.key", "app.pem"), Ok(Some("CN=app".into())));
    }
}

/// A root with `node` and the intermediate `issuing`, which has issued `app` and `other`.
fn company() -> Pki {
    let pki = Pki::new();
    pki.issue("node", "root", "subjectAltName=DNS:node.example\nextendedKeyUsage=serverAuth");
    pki.issue("issuing", "root", INTERMEDIATE);
    pki.issue_with("app", "issuing", CLIENT, "-set_serial 128");
    pki.issue_with("other", "issuing", CLIENT, "-set_serial 129");
    pki
}

fn node_with(pki: &Pki, client_ca: Option<&str>, crl: Option<&str>) -> Result<NodeTls> {
    let [ca, certificate, key] = ["root.pem", "node.pem", "node.key"].map(|name| pki.read(name));
    let [client_ca, crl] = [client_ca, crl].map(|names| names.map(|names| pki.read(names)));
    NodeTls::load(&NodeFiles { ca, certificate, key, client_ca, crl }, now())
}

/// Writes `FILE`, in which `issuer` revokes some certificates.
fn revoke(pki: &Pki, issuer: &str, names: &str, file: &str) {
    pki.shell(&format!(
        "printf '[ca]\\ndefault_ca=c\\n[c]\\ndatabase=index\\ndefault_md=sha256\\ncrlnumber=number\\n' >ca.cnf
         : >index; echo 01 >number
         ca='openssl ca -config ca.cnf -cert {issuer}.pem -keyfile {issuer}.key'
         for name in {names}; do $ca -revoke $name.pem; done
         $ca -gencrl -crldays 1 -out {file}"
    ));
}

#[test]
fn clients_can_have_their_own_ca_or_none() {
    let pki = company();
    pki.issue("billing", "root", CLIENT);
    let node = node_with(&pki, Some("issuing.pem"), None).unwrap();
    assert_eq!(connect(&pki, node.server_config(), "app.key", "app.pem"), Ok(Some("CN=app".into())));
    assert!(
        connect(&pki, node.server_config(), "billing.key", "billing.pem").unwrap_err().contains("trusted CA")
    );
    let node = node_with(&pki, None, None).unwrap();
    assert_eq!(connect(&pki, node.server_config(), "app.key", "app.pem"), Ok(None));
}

#[test]
fn a_peer_needs_a_server_certificate_of_the_nodes_ca_that_is_not_revoked() {
    let pki = company();
    pki.root("clients", "/CN=Clients", 300);
    pki.issue("impostor", "clients", NODE);
    pki.issue("retired", "root", NODE);
    revoke(&pki, "root", "retired", "crl");
    let node = node_with(&pki, Some("clients.pem"), Some("crl")).unwrap();
    let call =
        |from: &NodeTls, to: &NodeTls| handshake(from.peer_client_config(), to.peer_server_config(), "any");
    assert_eq!(call(&node, &node), Ok(Some("CN=node".into())));
    assert!(connect(&pki, node.peer_server_config(), "impostor.key", "impostor.pem").is_err());
    assert!(connect(&pki, node.peer_server_config(), "app.key", "app.pem issuing.pem").is_err());
    let retired = pki.node("root.pem", "retired.pem", "retired.key").unwrap();
    assert!(
        call(&retired, &node).unwrap_err().contains("revoked")
            && call(&node, &retired).unwrap_err().contains("revoked")
    );
}

#[test]
fn every_list_of_a_file_counts_and_a_ca_needs_none() {
    let pki = company();
    revoke(&pki, "root", "", "root-empty");
    revoke(&pki, "root", "issuing", "root-issuing");
    revoke(&pki, "issuing", "", "empty");
    revoke(&pki, "issuing", "app", "app");
    pki.shell(r"openssl crl -in app -outform DER -out app.der; printf '\xef\xbb\xbf' >app.txt; sed 's/$/\r/' app >>app.txt");
    for (lists, expected) in [
        ("empty", [true, true]),
        ("root-empty", [true, true]),
        ("app.der", [false, true]),
        ("app.txt", [false, true]),
        ("root-empty app", [false, true]),
        ("empty app", [false, true]),
        ("root-issuing", [false, false]),
    ] {
        let node = node_with(&pki, Some("issuing.pem"), Some(lists)).unwrap();
        let accepts = |name| {
            connect(&pki, node.server_config(), &format!("{name}.key"), &format!("{name}.pem")).is_ok()
        };
        assert_eq!(["app", "other"].map(accepts), expected, "{lists}");
    }
    let node = node_with(&pki, Some("root.pem"), Some("app issuing.pem")).unwrap();
    assert!(
        connect(&pki, node.server_config(), "app.key", "app.pem issuing.pem")
            .unwrap_err()
            .contains("revoked")
    );
    assert!(node.crl_expiry().is_some_and(|expiry| (now()..in_days(2)).contains(&expiry)));
}

#[test]
fn a_bad_revocation_list_is_refused_with_its_cause() {
    let pki = company();
    pki.root("namesake", "/O=Example/CN=Root", 300);
    revoke(&pki, "namesake", "", "forged");
    revoke(&pki, "issuing", "", "unknown");
    revoke(&pki, "root", "node", "own");
    pki.shell(
        ": >nothing; head -n 3 own >cut; sed -i /crlnumber/d ca.cnf
         openssl ca -config ca.cnf -cert root.pem -keyfile root.key -gencrl -crldays 1 -out old",
    );
    for (file, cause) in [
        ("nothing", "not a certificate revocation list"),
        ("root.pem", "not a certificate revocation list"),
        ("cut", "truncated"),
        ("old", "version 1"),
        ("forged", "signature"),
        ("unknown", "append that CA's certificate"),
        ("own", "revoked"),
    ] {
        let error = node_with(&pki, None, Some(file)).unwrap_err();
        assert!(error.message.contains(cause), "{file}: {error}");
    }
}
