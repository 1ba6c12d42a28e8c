//! The fields of an X.509 certificate that chain building and messages need. rustls does all verification.

use crate::pem::Pem;
use crate::subject::rfc2253;
use flumen_model::{Result, UnixMillis};
use rustls::pki_types::CertificateDer;
use std::net::IpAddr;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::time::ASN1Time;

/// A summary of a certificate, for logs and metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The subject in RFC 2253 form.
    pub subject: String,
    /// The issuer in RFC 2253 form.
    pub issuer: String,
    /// The URIs among the subject alternative names.
    pub uris: Vec<String>,
    /// The DNS names and IP addresses among the subject alternative names.
    pub names: Vec<String>,
    /// The start of the validity period.
    pub not_before: UnixMillis,
    /// The end of the validity period.
    pub not_after: UnixMillis,
}

impl CertificateInfo {
    /// Summarizes the first certificate in a file that is not a CA's, or else the first one.
    pub fn from_pem(pem: &Pem) -> Result<CertificateInfo> {
        let mut certificates = pem.certificates()?;
        let leaf = certificates.iter().position(|certificate| !certificate.is_ca).unwrap_or(0);
        Ok(certificates.swap_remove(leaf).info)
    }
}

/// How a revocation list names a certificate.
#[derive(Clone, Debug)]
pub(crate) struct CertificateId {
    pub(crate) issuer: String,
    pub(crate) serial: Vec<u8>,
}

#[derive(Clone, Debug)]
pub(crate) struct Certificate {
    pub(crate) der: CertificateDer<'static>,
    pub(crate) info: CertificateInfo,
    pub(crate) id: CertificateId,
    /// The DER of the SubjectPublicKeyInfo.
    pub(crate) public_key: Vec<u8>,
    pub(crate) is_ca: bool,
    pub(crate) is_version_3: bool,
    key_id: Option<Vec<u8>>,
    issuer_key_id: Option<Vec<u8>>,
}

impl Certificate {
    pub(crate) fn parse(der: CertificateDer<'static>) -> Option<Certificate> {
        let (_, x509) = x509_parser::parse_x509_certificate(&der).ok()?;
        let mut names = Vec::new();
        let mut uris = Vec::new();
        let mut key_id = None;
        let mut issuer_key_id = None;
        for extension in x509.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectAlternativeName(alternatives) => {
                    names.extend(alternatives.general_names.iter().filter_map(host_name));
                    uris.extend(alternatives.general_names.iter().filter_map(|name| match name {
                        GeneralName::URI(uri) => Some((*uri).to_owned()),
                        _ => None,
                    }));
                }
                ParsedExtension::SubjectKeyIdentifier(id) => key_id = Some(id.0.to_vec()),
                ParsedExtension::AuthorityKeyIdentifier(authority) => {
                    issuer_key_id = authority.key_identifier.as_ref().map(|id| id.0.to_vec());
                }
                _ => {}
            }
        }
        let millis = |time: ASN1Time| UnixMillis(time.timestamp().saturating_mul(1000));
        Some(Certificate {
            info: CertificateInfo {
                subject: rfc2253(x509.subject()),
                issuer: rfc2253(x509.issuer()),
                uris,
                names,
                not_before: millis(x509.validity().not_before),
                not_after: millis(x509.validity().not_after),
            },
            id: CertificateId { issuer: rfc2253(x509.issuer()), serial: x509.raw_serial().to_vec() },
            public_key: x509.public_key().raw.to_vec(),
            is_ca: x509.is_ca(),
            is_version_3: x509.version() == x509_parser::x509::X509Version::V3,
            key_id,
            issuer_key_id,
            der: der.clone(),
        })
    }

    /// Compares names and key identifiers, not signatures.
    pub(crate) fn names_as_issuer(&self, other: &Certificate) -> bool {
        let key_ids = self.issuer_key_id.as_ref().zip(other.key_id.as_ref());
        self.info.issuer == other.info.subject && key_ids.is_none_or(|(named, actual)| named == actual)
    }

    pub(crate) fn is_self_signed(&self) -> bool {
        self.names_as_issuer(self)
    }

    #[cfg(feature = "issue")]
    pub(crate) fn to_pem(&self) -> String {
        use base64::Engine;
        // 48 bytes fill a line of 64 characters.
        let lines = self.der.chunks(48).map(|line| base64::prelude::BASE64_STANDARD.encode(line) + "\n");
        format!("-----BEGIN CERTIFICATE-----\n{}-----END CERTIFICATE-----\n", lines.collect::<String>())
    }
}

fn host_name(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            Some(v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
        }
        _ => None,
    }
}

/// Formats a time as `2030-01-31 12:00 UTC`.
pub fn format_time(time: UnixMillis) -> String {
    match ASN1Time::from_timestamp(time.0.div_euclid(1000)).map(|time| time.to_datetime()) {
        Ok(time) => format!("{} {:02}:{:02} UTC", time.date(), time.hour(), time.minute()),
        Err(_) => format!("{} ms after 1970", time.0),
    }
}
