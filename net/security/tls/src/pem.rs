//! PEM files, and the detection of the other formats that users mistake for them.

use crate::certificate::Certificate;
use crate::tls_error;
use flumen_model::{Error, Result};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fmt;
use std::io::Read;
use std::path::Path;

/// Several times the size of an operating system's whole CA bundle.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The contents of a file that should hold PEM blocks.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    /// The file's name, for messages.
    pub name: String,
    /// The file's contents.
    pub bytes: Vec<u8>,
}

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pem").field("name", &self.name).finish_non_exhaustive()
    }
}

/// What a file is expected to hold.
#[derive(Clone, Copy)]
enum Content {
    Certificates,
    Key,
}

impl Pem {
    /// Wraps contents that are already in memory.
    pub fn new(name: impl Into<String>, bytes: impl Into<Vec<u8>>) -> Pem {
        Pem { name: name.into(), bytes: bytes.into() }
    }

    /// Reads a file. This blocks, so a node's cores must not call it.
    #[allow(clippy::disallowed_methods)]
    pub fn read(path: &Path) -> Result<Pem> {
        let mut pem = Pem::new(path.display().to_string(), []);
        std::fs::File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut pem.bytes))
            .map_err(|error| {
                tls_error(format!("failed to read {}: {error}; check the path and its permissions", pem.name))
            })?;
        if pem.bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(pem.error(
                "it is larger than 4 MiB, the limit for certificates and revocation lists; check the path",
            ));
        }
        Ok(pem)
    }

    /// The file's certificates as PEM, without any key or other text that the file also holds.
    #[cfg(feature = "issue")]
    pub fn certificates_only(&self) -> Result<String> {
        Ok(self.certificates()?.iter().map(Certificate::to_pem).collect())
    }

    pub(crate) fn error(&self, cause: impl fmt::Display) -> Error {
        tls_error(format!("failed to load {}: {cause}", self.name))
    }

    /// All certificates in file order; at least one.
    pub(crate) fn certificates(&self) -> Result<Vec<Certificate>> {
        let text = self.normalized();
        let mut certificates = Vec::new();
        for der in CertificateDer::pem_slice_iter(text.as_bytes()) {
            let der = der.map_err(|_| self.diagnose(&text, Content::Certificates))?;
            certificates.push(Certificate::parse(der).ok_or_else(|| {
                self.error(format_args!(
                    "its certificate number {} is not valid X.509; copy the file again from its source",
                    certificates.len() + 1
                ))
            })?);
        }
        if certificates.is_empty() {
            return Err(self.diagnose(&text, Content::Certificates));
        }
        Ok(certificates)
    }

    /// The first private key, in PKCS#8, PKCS#1 or SEC1.
    pub(crate) fn private_key(&self) -> Result<PrivateKeyDer<'static>> {
        let text = self.normalized();
        PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| self.diagnose(&text, Content::Key))
    }

    /// The parser needs each marker at the start of a line. Byte order marks, indentation, and files that
    /// were concatenated without a final newline would otherwise hide blocks from it.
    pub(crate) fn normalized(&self) -> String {
        let text = String::from_utf8_lossy(&self.bytes).replace("-----BEGIN ", "\n-----BEGIN ");
        text.lines().flat_map(|line| [line.trim(), "\n"]).collect()
    }

    /// Explains why the file lacks the content. The parser's own errors are not shown, because they can quote
    /// a key.
    fn diagnose(&self, text: &str, content: Content) -> Error {
        self.error(if text.contains("-----BEGIN ") {
            diagnose_blocks(&self.name, text, content)
        } else {
            diagnose_format(&self.name, &self.bytes, content)
        })
    }
}

fn diagnose_blocks(name: &str, text: &str, content: Content) -> String {
    let has = |label: &str| text.contains(&format!("-----BEGIN {label}-----"));
    match content {
        Content::Key if has("ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") => format!(
            "the private key is encrypted with a passphrase; decrypt it with `openssl pkey -in {name} -out \
             decrypted.pem`, and make that file readable only by its owner"
        ),
        Content::Key if has("OPENSSH PRIVATE KEY") => {
            "it is an SSH key; use the private key that belongs to the certificate".to_owned()
        }
        Content::Key if !text.contains("PRIVATE KEY-----") => {
            "it holds no private key; use the file with a BEGIN PRIVATE KEY line, and check that the \
             certificate and the key are not swapped"
                .to_owned()
        }
        Content::Certificates if has("PKCS7") => format!(
            "it is a PKCS#7 bundle; convert it with `openssl pkcs7 -print_certs -in {name} -out \
             converted.pem`"
        ),
        Content::Certificates if has("TRUSTED CERTIFICATE") => format!(
            "it is in OpenSSL's TRUSTED CERTIFICATE format; convert it with `openssl x509 -in {name} -out \
             converted.pem`"
        ),
        Content::Certificates if !has("CERTIFICATE") && text.contains("CERTIFICATE REQUEST-----") => {
            "it is a certificate signing request; have your CA sign it, and use the certificate that the CA \
             returns"
                .to_owned()
        }
        Content::Certificates if !has("CERTIFICATE") => {
            "it holds no certificate; use the file with a BEGIN CERTIFICATE line, and check that the \
             certificate and the key are not swapped"
                .to_owned()
        }
        _ => {
            "a PEM block is truncated or malformed; copy the file again from its source, with its line breaks"
                .to_owned()
        }
    }
}

fn diagnose_format(name: &str, bytes: &[u8], content: Content) -> String {
    let from_pkcs12 = |file: &str| match content {
        Content::Certificates => format!("`openssl pkcs12 -in {file} -nokeys -out converted.pem`"),
        Content::Key => format!("`openssl pkcs12 -in {file} -nocerts -nodes -out converted.pem`"),
    };
    match (bytes, content) {
        ([], _) => "the file is empty; copy it again from its source".to_owned(),
        ([0xfe, 0xed, 0xfe, 0xed, ..] | [0xce, 0xce, 0xce, 0xce, ..], _) => format!(
            "it is a Java keystore (JKS), not PEM; convert it with `keytool -importkeystore -srckeystore \
             {name} -destkeystore store.p12 -deststoretype PKCS12` and then {}",
            from_pkcs12("store.p12")
        ),
        // A sequence, with any form of length, that starts with the version number 3.
        (
            [0x30, 0x80, 2, 1, 3, ..]
            | [0x30, 0x81, _, 2, 1, 3, ..]
            | [0x30, 0x82, _, _, 2, 1, 3, ..]
            | [0x30, 0x83, _, _, _, 2, 1, 3, ..],
            _,
        ) => format!("it is a PKCS#12 keystore, not PEM; convert it with {}", from_pkcs12(name)),
        ([0x30, 0x81..=0x83, ..], Content::Certificates) => format!(
            "it is binary DER, not PEM; convert it with `openssl x509 -inform DER -in {name} -out \
             converted.pem`"
        ),
        ([0x30, 0x81..=0x83, ..] | [0x30, _, 2, 1, ..], Content::Key) => format!(
            "it is binary DER, not PEM; convert it with `openssl pkey -inform DER -in {name} -out \
             converted.pem`"
        ),
        ([0xff, 0xfe, ..] | [0xfe, 0xff, ..], _) => {
            format!("it is UTF-16 text; convert it with `iconv -f UTF-16 -t UTF-8 -o converted.pem {name}`")
        }
        _ => "it is not a PEM file; use a file with -----BEGIN and -----END lines".to_owned(),
    }
}
