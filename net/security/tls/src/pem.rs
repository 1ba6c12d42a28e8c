//! PEM files with certificates and keys.

use crate::certificate::Certificate;
use crate::tls_error;
use flumen_model::{Error, Result, text};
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
            let der = der.map_err(|_| self.lacks("a certificate"))?;
            certificates.push(Certificate::parse(der).ok_or_else(|| {
                self.error(format_args!(
                    "its certificate number {} is not valid X.509; copy the file again from its source",
                    certificates.len() + 1
                ))
            })?);
        }
        if certificates.is_empty() {
            return Err(self.lacks("a certificate"));
        }
        Ok(certificates)
    }

    /// The first private key, in PKCS#8, PKCS#1 or SEC1.
    pub(crate) fn private_key(&self) -> Result<PrivateKeyDer<'static>> {
        let text = self.normalized();
        PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| self.lacks("an unencrypted private key"))
    }

    /// The parser needs each marker at the start of a line. Byte order marks, indentation, and files that
    /// were concatenated without a final newline would otherwise hide blocks from it.
    pub(crate) fn normalized(&self) -> String {
        // Only the blocks count, so a comment between them may have any encoding.
        let text = text::decode(&self.bytes).unwrap_or_else(|_| String::from_utf8_lossy(&self.bytes));
        let text = text.replace("-----BEGIN ", "\n-----BEGIN ");
        text.lines().flat_map(|line| [line.trim(), "\n"]).collect()
    }

    /// The parser's own errors are not shown, because they can quote a key.
    fn lacks(&self, content: &str) -> Error {
        self.error(format_args!(
            "it is not a complete PEM file with {content}; check that the certificate and the key are not \
             swapped, or convert it as docs/reference/certificates.md shows"
        ))
    }
}
