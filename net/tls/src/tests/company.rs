//! Certificates as the CAs of companies issue them.

use super::*;
use crate::client_config;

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
