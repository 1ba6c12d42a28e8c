//! A private key with its certificate chain, and the set of trusted CAs.

use crate::certificate::Certificate;
use crate::explain::{CA_AS_LEAF, VERSION_1};
use crate::pem::Pem;
use crate::provider::provider;
use flumen_model::Result;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use std::sync::Arc;

/// The certificates of a CA file. Each is a trust anchor, whether it is a root or an intermediate.
pub(crate) struct TrustedCas {
    pub(crate) certificates: Vec<Certificate>,
    pub(crate) roots: Arc<RootCertStore>,
}

impl TrustedCas {
    pub(crate) fn load(ca: &Pem) -> Result<TrustedCas> {
        let certificates = ca.certificates()?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().map(|certificate| certificate.der.clone()));
        if roots.is_empty() {
            return Err(ca.error("it holds no usable CA certificate; copy the file again from your CA"));
        }
        Ok(TrustedCas { certificates, roots: Arc::new(roots) })
    }
}

/// What one side presents in a handshake.
pub(crate) struct Identity {
    pub(crate) leaf: Certificate,
    /// The leaf's issuer, that issuer's issuer and so on, as far as the files hold them.
    pub(crate) issuers: Vec<Certificate>,
    certified_key: Arc<CertifiedKey>,
}

impl Identity {
    /// Finds the leaf by its key and sorts the chain. Intermediates that are only in the CA file are sent
    /// too, because the other side may trust only the root.
    pub(crate) fn load(certificate: &Pem, key: &Pem, cas: &TrustedCas) -> Result<Identity> {
        let certificates = certificate.certificates()?;
        let (leaf, signing_key) = match_key(&certificates, certificate, key)?;
        if !leaf.is_version_3 {
            return Err(certificate.error(format_args!("the certificate {VERSION_1}")));
        }
        if leaf.is_ca {
            return Err(certificate.error(format_args!("the certificate {CA_AS_LEAF}")));
        }
        let issuers = issuers_of(leaf, &certificates.iter().chain(&cas.certificates).collect::<Vec<_>>());
        let mut chain = vec![leaf.der.clone()];
        // The file's other CAs may be cross-signed alternatives that some clients need.
        for ca in issuers.iter().chain(certificates.iter().filter(|other| other.is_ca)) {
            if !ca.is_self_signed() && !chain.contains(&ca.der) {
                chain.push(ca.der.clone());
            }
        }
        let certified_key = Arc::new(CertifiedKey::new(chain, signing_key));
        Ok(Identity { leaf: leaf.clone(), issuers, certified_key })
    }

    pub(crate) fn intermediates(&self) -> &[CertificateDer<'static>] {
        &self.certified_key.cert[1..]
    }

    pub(crate) fn has_p384_key(&self) -> bool {
        self.certified_key.key.choose_scheme(&[rustls::SignatureScheme::ECDSA_NISTP384_SHA384]).is_some()
    }

    pub(crate) fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(self.certified_key.clone().into())
    }
}

/// Loads the key and finds its certificate. If a renewal was appended to the file, the one that expires last
/// wins.
pub(crate) fn match_key<'a>(
    certificates: &'a [Certificate],
    certificate: &Pem,
    key: &Pem,
) -> Result<(&'a Certificate, Arc<dyn SigningKey>)> {
    let signing_key = provider().key_provider.load_private_key(key.private_key()?).map_err(|_| {
        key.error(
            "the private key is malformed or of an unsupported type, such as P-521; use ECDSA with P-256 or \
             P-384, Ed25519, or RSA with 2048 to 4096 bits",
        )
    })?;
    let public_key = signing_key.public_key().map(|der| der.to_vec());
    let matching = certificates.iter().filter(|candidate| Some(&candidate.public_key) == public_key.as_ref());
    let newest = matching.max_by_key(|candidate| candidate.info.not_after).ok_or_else(|| {
        key.error(format_args!(
            "the private key does not match any certificate in {}; use the key that the certificate was \
             issued for, and replace both files together",
            certificate.name
        ))
    })?;
    Ok((newest, signing_key))
}

pub(crate) fn issuers_of(leaf: &Certificate, candidates: &[&Certificate]) -> Vec<Certificate> {
    let mut issuers: Vec<Certificate> = Vec::new();
    let mut last = leaf;
    while !last.is_self_signed() {
        // CAs that cross-sign each other form a cycle.
        let unused =
            candidates.iter().filter(|candidate| issuers.iter().all(|used| used.der != candidate.der));
        let named = unused.filter(|candidate| last.names_as_issuer(candidate));
        let Some(issuer) = named.max_by_key(|issuer| (issuer.info.not_after, issuer.is_self_signed())) else {
            break;
        };
        last = issuer;
        issuers.push(last.clone());
    }
    issuers
}
