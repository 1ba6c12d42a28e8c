//! Tests of file formats: those that work, and the messages for those that do not.

use super::*;
use crate::client_config;

fn with_node() -> Pki {
    let pki = Pki::new();
    pki.issue("node", "root", NODE);
    pki
}

/// Runs the commands that a message quotes.
fn follow(pki: &Pki, message: &str, options: &str) {
    for command in message.split('`').skip(1).step_by(2) {
        pki.shell(&format!("{command} {options}"));
    }
}

#[test]
fn keys_in_pkcs8_pkcs1_and_sec1_complete_a_handshake() {
    let pki = Pki::new();
    for (generate, label) in [
        ("genrsa -traditional -out node.key 2048", "BEGIN RSA PRIVATE KEY"),
        (
            "ecparam -genkey -name prime256v1 -out node.key",
            "END EC PARAMETERS-----\n-----BEGIN EC PRIVATE KEY",
        ),
        ("ecparam -genkey -name secp384r1 -noout -out node.key", "BEGIN EC PRIVATE KEY"),
        ("genpkey -algorithm ed25519 -out node.key", "BEGIN PRIVATE KEY"),
    ] {
        assert!(pki.shell(&format!("openssl {generate}; cat node.key")).contains(label));
        pki.issue("node", "root", NODE);
        let server = pki.node("root.pem", "node.pem", "node.key").unwrap().server_config();
        let client = client_config(&pki.read("root.pem"), None).unwrap();
        assert_eq!(handshake(client, server, "node.example"), Ok(None), "{generate}");
    }
}

#[test]
fn files_work_as_editors_and_other_tools_save_them() {
    let pki = with_node();
    let text = |name| String::from_utf8(pki.read(name).bytes).unwrap();
    let edits: [fn(&str) -> Vec<u8>; 5] = [
        |text| format!("\u{feff}{}", text.replace('\n', "\r\n")).into(),
        |text| text.trim_end().into(),
        |text| format!("    {}", text.replace('\n', " \n    ")).into(),
        |text| format!("Bag Attributes\n    friendlyName: a\n{text}\ntrailing text").into(),
        |text| [b"# Autorit\xe9\n", text.as_bytes()].concat(),
    ];
    for edit in edits {
        // One file for everything, with the needed blocks last.
        let all =
            Pem::new("all.pem", ["root.pem", "node.pem", "node.key"].map(|name| edit(&text(name))).concat());
        let tls = NodeTls::new(&Pem::new("ca.pem", edit(&text("root.pem"))), &all, &all, now()).unwrap();
        assert_eq!(tls.certificate().subject, "CN=node");
    }
}

#[test]
fn the_command_in_the_message_converts_a_key() {
    let pki = with_node();
    for (make, cause, options) in [
        ("pkey -in node.key -aes256 -passout pass:secret", "encrypted", "-passin pass:secret"),
        ("ec -in node.key -aes256 -passout pass:secret", "encrypted", "-passin pass:secret"),
        (
            "pkcs12 -export -in node.pem -inkey node.key -passout pass:secret",
            "PKCS#12",
            "-passin pass:secret",
        ),
        ("pkey -in node.key -outform DER", "DER", ""),
        ("pkcs8 -topk8 -nocrypt -in node.key -outform DER", "DER", ""),
    ] {
        pki.shell(&format!("rm -f converted.pem decrypted.pem; openssl {make} -out given"));
        follow(&pki, &refused(pki.node("root.pem", "node.pem", "given"), cause), options);
        let converted = if cause == "encrypted" { "decrypted.pem" } else { "converted.pem" };
        pki.node("root.pem", "node.pem", converted).unwrap();
    }
}

#[test]
fn the_command_in_the_message_converts_a_certificate() {
    let pki = with_node();
    for (make, cause, options) in [
        ("openssl x509 -in node.pem -outform DER", "DER", ""),
        ("openssl x509 -in node.pem -trustout", "TRUSTED CERTIFICATE", ""),
        ("openssl crl2pkcs7 -nocrl -certfile node.pem", "PKCS#7", ""),
        ("openssl pkcs12 -export -in node.pem -inkey node.key -passout pass:a", "PKCS#12", "-passin pass:a"),
        ("iconv -t UTF-16 node.pem", "UTF-16", ""),
    ] {
        pki.shell(&format!("rm -f converted.pem; {make} > given"));
        follow(&pki, &refused(pki.node("root.pem", "given", "node.key"), cause), options);
        pki.node("root.pem", "converted.pem", "node.key").unwrap();
    }
}

#[test]
fn a_wrong_file_is_named_with_its_cause() {
    let pki = with_node();
    pki.shell(
        "printf '\\xfe\\xed\\xfe\\xed\\0\\0\\0\\2' > store.jks; : > empty; head -n 3 node.pem > cut; echo hello > text
         openssl ecparam -genkey -name secp521r1 -out p521.key",
    );
    for (certificate, key, text) in [
        (
            "store.jks",
            "node.key",
            "store.jks: it is a Java keystore (JKS), not PEM; convert it with `keytool",
        ),
        ("empty", "node.key", "empty: the file is empty"),
        ("cut", "node.key", "cut: a PEM block is truncated"),
        ("text", "node.key", "text: it is not a PEM file"),
        ("node.csr", "node.key", "node.csr: it is a certificate signing request"),
        ("node.key", "node.pem", "node.key: it holds no certificate"),
        ("node.pem", "node.pem", "node.pem: it holds no private key"),
        ("node.pem", "root.key", "root.key: the private key does not match any certificate in node.pem"),
        ("node.pem", "p521.key", "p521.key: the private key is malformed or of an unsupported type"),
    ] {
        refused(pki.node("root.pem", certificate, key), text);
    }
    refused(Pem::read(&pki.0.path().join("missing.pem")), "missing.pem");
    pki.shell("truncate -s 5M huge");
    refused(Pem::read(&pki.0.path().join("huge")), "larger than 4 MiB");
}

#[test]
fn no_message_or_debug_output_quotes_a_key() {
    let pki = with_node();
    let key = String::from_utf8(pki.read("node.key").bytes).unwrap();
    // As it arrives through an environment variable.
    let one_line = Pem::new("key.pem", key.replace('\n', "\\n"));
    let message =
        refused(NodeTls::new(&pki.read("root.pem"), &pki.read("node.pem"), &one_line, now()), "line breaks");
    assert!(message.len() < 150 && !message.contains(key.lines().nth(1).unwrap()), "{message}");
    assert_eq!(format!("{one_line:?}"), r#"Pem { name: "key.pem", .. }"#);
    assert_eq!(
        pki.read("root.key root.pem").certificates_only().unwrap().as_bytes(),
        pki.read("root.pem").bytes
    );
}

#[test]
fn corrupt_certificates_never_panic() {
    let der = with_node().read("node.pem").certificates().unwrap().remove(0).der.to_vec();
    for at in 0..der.len() {
        let mut corrupt = der.clone();
        corrupt[at] ^= 1 << (at % 8);
        crate::fuzz_targets::certificate(&corrupt);
        crate::fuzz_targets::certificate(&der[..at]);
    }
}
