//! Tests of file formats: those that work, and the messages for those that do not.

use super::*;
use crate::client_config;

const NO_CERTIFICATE: &str = "it is not a complete PEM file with a certificate";
const NO_KEY: &str = "it is not a complete PEM file with an unencrypted private key";

fn with_node() -> Pki {
    let pki = Pki::new();
    pki.issue("node", "root", NODE);
    pki
}

/// Runs the manual's command for a format, which converts the file `given`.
fn convert(pki: &Pki, format: &str) {
    let manual = include_str!("../../../../../docs/reference/certificates.md");
    let row = manual.lines().find(|line| line.starts_with(&format!("| {format} |"))).expect(format);
    let command = row.split('`').nth(1).unwrap().replace("FILE", "given");
    let asks_for_password = command.contains("pkcs12") || format.contains("encrypted");
    pki.shell(&format!("{command} {}", if asks_for_password { "-passin pass:secret" } else { "" }));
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
fn a_file_in_utf_16_works() {
    let pki = with_node();
    pki.shell("for file in root.pem node.pem node.key; do iconv -t UTF-16 $file > wide-$file; done");
    pki.node("wide-root.pem", "wide-node.pem", "wide-node.key").unwrap();
}

#[test]
fn the_commands_of_the_manual_convert_a_key() {
    let pki = with_node();
    for (make, format) in [
        ("pkey -in node.key -aes256 -passout pass:secret", "An encrypted key"),
        ("ec -in node.key -aes256 -passout pass:secret", "An encrypted key"),
        ("pkcs12 -export -in node.pem -inkey node.key -passout pass:secret", "The key in PKCS#12"),
        ("pkey -in node.key -outform DER", "A key in DER"),
        ("pkcs8 -topk8 -nocrypt -in node.key -outform DER", "A key in DER"),
    ] {
        pki.shell(&format!("rm -f converted.pem; openssl {make} -out given"));
        refused(pki.node("root.pem", "node.pem", "given"), NO_KEY);
        convert(&pki, format);
        pki.node("root.pem", "node.pem", "converted.pem").unwrap();
    }
}

#[test]
fn the_commands_of_the_manual_convert_a_certificate() {
    let pki = with_node();
    for (make, format) in [
        ("x509 -in node.pem -outform DER", "A certificate in DER"),
        ("x509 -in node.pem -trustout", "OpenSSL's trusted certificate"),
        ("crl2pkcs7 -nocrl -certfile node.pem", "Certificates in PKCS#7"),
        ("pkcs12 -export -in node.pem -inkey node.key -passout pass:secret", "The certificates in PKCS#12"),
    ] {
        pki.shell(&format!("rm -f converted.pem; openssl {make} -out given"));
        refused(pki.node("root.pem", "given", "node.key"), NO_CERTIFICATE);
        convert(&pki, format);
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
    for wrong in ["store.jks", "empty", "cut", "text", "node.csr", "node.key"] {
        refused(pki.node("root.pem", wrong, "node.key"), &format!("{wrong}: {NO_CERTIFICATE}"));
    }
    for (certificate, key, text) in [
        ("node.pem", "node.pem", NO_KEY),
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
        refused(NodeTls::new(&pki.read("root.pem"), &pki.read("node.pem"), &one_line, now()), NO_KEY);
    assert!(message.len() < 250 && !message.contains(key.lines().nth(1).unwrap()), "{message}");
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
