//! Fuzz targets. Each accepts arbitrary bytes, and panics only if an invariant of this crate is violated.

use crate::certificate::{Certificate, format_time};
use crate::{Pem, client_config, subject_of};
use rustls::pki_types::CertificateDer;

/// Fuzzes the reading of a certificate, as DER from a handshake and as a PEM file, and of a typed subject.
pub fn certificate(data: &[u8]) {
    let der = CertificateDer::from(data.to_vec());
    let subject = subject_of(&der).ok();
    if let Some(certificate) = Certificate::parse(der) {
        assert!(!certificate.info.subject.contains('\0'), "NUL is escaped");
        assert!(!format_time(certificate.info.not_after).is_empty());
        assert_eq!(subject.unwrap_or_default(), certificate.info.subject);
    }
    let spelled = crate::subjects_spelled(&String::from_utf8_lossy(data));
    assert!(spelled.len() <= 6 && spelled.iter().all(|subject| subject.contains('=')));
    let pem = Pem::new("file", data);
    for error in
        [pem.private_key().err(), client_config(&pem, Some((&pem, &pem))).err()].into_iter().flatten()
    {
        assert!(error.message.starts_with("failed to load file: "), "{error}");
    }
}
