//! A certificate authority that issues the certificates of nodes and clients. New keys are ECDSA P-256 in
//! PKCS#8, which every Kafka client reads.

mod bundle;

pub use bundle::CaBundle;

use crate::certificate::{Certificate, format_time};
use crate::identity::{issuers_of, match_key};
use crate::pem::Pem;
use crate::provider::random_bytes;
use crate::tls_error;
use flumen_model::{Error, Result, UnixMillis};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use std::fmt;
use x509_parser::time::ASN1Time;

const DAY_MS: i64 = 24 * 60 * 60 * 1000;
const CA_DAYS: u32 = 20 * 365;
/// Long, because nodes with an expired certificate cannot reconnect to each other.
const NODE_DAYS: u32 = 10 * 365;
const CLIENT_DAYS: u32 = 2 * 365;
/// The limit of RFC 5280.
const COMMON_NAME_CHARS_MAX: usize = 64;

/// A CA certificate with its private key.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: Certificate,
    /// The PEM that follows each issued certificate. It is empty for a root CA.
    intermediates: String,
    validity_days: Option<u32>,
}

/// A new certificate and its key.
pub struct Issued {
    /// The certificate, followed by any intermediates, as PEM.
    pub certificate: String,
    /// The private key, as PEM.
    pub key: String,
}

impl Authority {
    /// Creates a root CA. Its name is unique, so that a certificate of another cluster is reported as such.
    pub fn generate(now: UnixMillis) -> Result<Authority> {
        let mut params = CertificateParams::default();
        params.distinguished_name =
            common_name(&format!("Flumen CA {:08x}", u32::from_le_bytes(random_bytes())));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        set_validity(&mut params, now, days_after(now, CA_DAYS))?;
        let key = generate_key()?;
        let certificate = params.self_signed(&key).map_err(failed)?;
        Authority::load(&Pem::new("ca.pem", certificate.pem()), &Pem::new("ca-key.pem", key.serialize_pem()))
    }

    /// Loads a root or intermediate CA. `certificate` may be a bundle: the key selects the CA.
    pub fn load(certificate: &Pem, key: &Pem) -> Result<Authority> {
        let bundle = certificate.certificates()?;
        let (ca, _) = match_key(&bundle, certificate, key)?;
        if !ca.is_ca {
            return Err(
                certificate.error("the key's certificate is not a CA (CA:TRUE); use the CA's own files")
            );
        }
        let key_pair = KeyPair::try_from(&key.private_key()?).map_err(|_| {
            key.error(format_args!(
                "a CA's key must be in PKCS#8; convert it with `openssl pkey -in {} -out converted.pem`",
                key.name
            ))
        })?;
        let issuers = issuers_of(ca, &bundle.iter().collect::<Vec<_>>());
        let chain = std::iter::once(ca).chain(&issuers);
        Ok(Authority {
            issuer: Issuer::from_ca_cert_der(&ca.der, key_pair).map_err(|error| certificate.error(error))?,
            intermediates: chain.filter(|ca| !ca.is_self_signed()).map(Certificate::to_pem).collect(),
            certificate: ca.clone(),
            validity_days: None,
        })
    }

    /// Sets how long issued certificates are valid. The default is ten years for a node and two for a client,
    /// and none outlasts the CA.
    #[must_use]
    pub fn with_validity_days(self, validity_days: Option<u32>) -> Authority {
        Authority { validity_days, ..self }
    }

    /// The CA's certificate.
    pub fn certificate_pem(&self) -> String {
        self.certificate.to_pem()
    }

    /// The CA's private key.
    pub fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Issues a node's certificate for these host names and IP addresses. The first is also its common name.
    pub fn node(&self, names: &[&str], now: UnixMillis) -> Result<Issued> {
        let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
        let name: String =
            names.iter().take(1).flat_map(|name| name.chars()).take(COMMON_NAME_CHARS_MAX).collect();
        let mut params = CertificateParams::new(names).map_err(failed)?;
        // The unit keeps a node's principal apart from that of a client with the same name.
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationalUnitName, "Flumen nodes");
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.issue(params, NODE_DAYS, now)
    }

    /// Issues a client's certificate with the subject `CN=name`.
    pub fn client(&self, name: &str, now: UnixMillis) -> Result<Issued> {
        let mut params = CertificateParams::default();
        params.distinguished_name = common_name(name);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.issue(params, CLIENT_DAYS, now)
    }

    fn issue(&self, mut params: CertificateParams, default_days: u32, now: UnixMillis) -> Result<Issued> {
        let ca_expiry = self.certificate.info.not_after;
        if ca_expiry <= now {
            return Err(failed(format_args!("the CA expired on {}; replace the CA", format_time(ca_expiry))));
        }
        set_validity(
            &mut params,
            now,
            days_after(now, self.validity_days.unwrap_or(default_days)).min(ca_expiry),
        )?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // Strict verifiers, such as Python's since 3.13, require both key identifiers.
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        let key = generate_key()?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(failed)?;
        // rcgen keeps only one attribute of each type in the issuer's name.
        if !Certificate::parse(certificate.der().clone())
            .is_some_and(|new| new.names_as_issuer(&self.certificate))
        {
            return Err(failed(format_args!(
                "the CA's name \"{}\" repeats an attribute type; issue the certificate with the CA's own \
                 tools",
                self.certificate.info.subject
            )));
        }
        Ok(Issued { certificate: certificate.pem() + &self.intermediates, key: key.serialize_pem() })
    }
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("certificate", &self.certificate.info).finish_non_exhaustive()
    }
}

impl fmt::Debug for Issued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issued").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

fn common_name(name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, name);
    subject
}

fn days_after(now: UnixMillis, days: u32) -> UnixMillis {
    UnixMillis(now.0.saturating_add(i64::from(days) * DAY_MS))
}

/// The period starts a day early, for machines whose clocks are behind.
fn set_validity(params: &mut CertificateParams, now: UnixMillis, until: UnixMillis) -> Result<()> {
    let date =
        |millis: i64| ASN1Time::from_timestamp(millis / 1000).map(|time| time.to_datetime()).map_err(failed);
    params.not_before = date(now.0.saturating_sub(DAY_MS))?;
    params.not_after = date(until.0)?;
    Ok(())
}

/// rcgen's default is P-384, with which a handshake takes ring about ten times as long.
fn generate_key() -> Result<KeyPair> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)
}

fn failed(cause: impl fmt::Display) -> Error {
    tls_error(format!("failed to issue a certificate: {cause}"))
}
