//! Certificate revocation lists (CRLs), which rustls' webpki parses and searches. Each list's signature is
//! verified once, when it is loaded, so that a bad list changes nothing and a core can check its open
//! connections cheaply.

use crate::certificate::{Certificate, CertificateId};
use crate::identity::issuers_of;
use crate::pem::Pem;
use crate::provider::provider;
use crate::subject::rfc2253;
use flumen_model::{Result, UnixMillis};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use std::collections::BTreeMap;
use webpki::{CertRevocationList, OwnedCertRevocationList};
use x509_parser::revocation_list::CertificateRevocationList;

const MALFORMED: &str =
    "it is truncated, or is not a certificate revocation list in PEM or DER; download it again";

/// The lists of one file. The certificates of a CA without a list are not revoked.
#[derive(Debug)]
pub(super) struct Revocations {
    by_issuer: BTreeMap<String, IssuerLists>,
    cas: Vec<Certificate>,
}

#[derive(Debug, Default)]
struct IssuerLists {
    lists: Vec<CertRevocationList<'static>>,
    next_update: Option<UnixMillis>,
}

impl Revocations {
    /// Each list must be signed by one of `cas`, or by a certificate in the file itself.
    pub(super) fn load(file: Option<&Pem>, cas: Vec<Certificate>) -> Result<Revocations> {
        let mut revocations = Revocations { by_issuer: BTreeMap::new(), cas };
        let Some(file) = file else { return Ok(revocations) };
        revocations.cas.extend(file.certificates().unwrap_or_default());
        let text = file.normalized();
        for der in CertificateRevocationListDer::pem_slice_iter(text.as_bytes()) {
            revocations.add(file, &der.map_err(|_| file.error(MALFORMED))?)?;
        }
        if revocations.by_issuer.is_empty() {
            revocations.add(file, &file.bytes)?;
        }
        Ok(revocations)
    }

    fn add(&mut self, file: &Pem, der: &[u8]) -> Result<()> {
        let Ok(([], list)) = x509_parser::parse_x509_crl(der) else { return Err(file.error(MALFORMED)) };
        let issuer = rfc2253(list.issuer());
        let refuse = |cause: &str| file.error(format_args!("the revocation list of \"{issuer}\" {cause}"));
        let parsed = OwnedCertRevocationList::from_der(der).map_err(|error| match list.version() {
            None => refuse(
                "is of version 1; create one of version 2, for example with `crlnumber` in openssl.cnf",
            ),
            Some(_) => refuse(&format!(
                "is not supported ({error:?}); use a complete, direct list with a CRL number and a next \
                 update"
            )),
        })?;
        let mut named = self.cas.iter().filter(|ca| ca.info.subject == issuer).peekable();
        if named.peek().is_none() {
            return Err(refuse(
                "is from a CA that is in no CA file; append that CA's certificate to the CA file or to the \
                 list",
            ));
        }
        if !named.any(|ca| is_signed_by(&list, ca)) {
            return Err(refuse("has a wrong or unsupported signature; download it again from that CA"));
        }
        let next_update = list.next_update().map(|time| UnixMillis(time.timestamp().saturating_mul(1000)));
        let known = self.by_issuer.entry(issuer).or_default();
        known.lists.push(parsed.into());
        known.next_update = known.next_update.max(next_update);
        Ok(())
    }

    /// The time by which the first CA publishes a newer list.
    pub(super) fn next_update(&self) -> Option<UnixMillis> {
        self.by_issuer.values().filter_map(|issuer| issuer.next_update).min()
    }

    /// The certificates of a handshake, and the known CAs above them.
    pub(super) fn ids_of<'a>(
        &self,
        chain: impl IntoIterator<Item = &'a CertificateDer<'a>>,
    ) -> Vec<CertificateId> {
        let chain =
            Vec::from_iter(chain.into_iter().filter_map(|der| Certificate::parse(der.clone().into_owned())));
        // Only known CAs count as issuers, so that an extra certificate cannot divert the search.
        let cas = Vec::from_iter(&self.cas);
        let issuers = Vec::from_iter(chain.iter().flat_map(|certificate| issuers_of(certificate, &cas)));
        chain.into_iter().chain(issuers).map(|certificate| certificate.id).collect()
    }

    pub(super) fn lists_any(&self, ids: &[CertificateId]) -> bool {
        ids.iter().any(|id| {
            let mut lists = self.by_issuer.get(&id.issuer).into_iter().flat_map(|issuer| &issuer.lists);
            lists.any(|list| !matches!(list.find_serial(&id.serial), Ok(None)))
        })
    }

    pub(super) fn check<'a>(
        &self,
        chain: impl IntoIterator<Item = &'a CertificateDer<'a>>,
    ) -> std::result::Result<(), rustls::Error> {
        match !self.by_issuer.is_empty() && self.lists_any(&self.ids_of(chain)) {
            true => Err(rustls::CertificateError::Revoked.into()),
            false => Ok(()),
        }
    }
}

fn is_signed_by(list: &CertificateRevocationList<'_>, ca: &Certificate) -> bool {
    let Ok((_, ca)) = x509_parser::parse_x509_certificate(&ca.der) else { return false };
    let key = &ca.public_key().subject_public_key.data;
    let signature = &list.signature_value.data;
    let mut algorithms = provider().signature_verification_algorithms.all.iter();
    algorithms
        .any(|algorithm| algorithm.verify_signature(key, list.tbs_cert_list.as_ref(), signature).is_ok())
}
