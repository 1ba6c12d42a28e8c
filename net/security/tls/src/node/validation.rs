//! Checks of a node's own certificate, so that a mistake is reported when the files are loaded and not in
//! every client's handshake.

use super::peer_verifier::PeerVerifier;
use crate::certificate::{Certificate, format_time};
use crate::explain::certificate_problem;
use crate::identity::Identity;
use crate::pem::Pem;
use crate::tls_error;
use flumen_model::{Error, Result, UnixMillis};
use rustls::CertificateError;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use std::net::IpAddr;
use std::time::Duration;

pub(super) fn check_server_use(
    identity: &Identity,
    verifier: &PeerVerifier,
    ca: &Pem,
    certificate: &Pem,
    now: UnixMillis,
) -> Result<()> {
    let renew = "renew it with `flumen security cert DIR --host HOST` or at your CA";
    check_period(&identity.leaf, "the certificate", renew, now).map_err(|cause| certificate.error(cause))?;
    // rustls ignores the validity period of a trust anchor, but OpenSSL and Go do not.
    for issuer in &identity.issuers {
        let object = format!("the certificate of its CA \"{}\"", issuer.info.subject);
        check_period(issuer, &object, "replace it with the CA's current certificate", now)
            .map_err(|cause| certificate.error(cause))?;
    }
    match verifier.verify_chain(&identity.leaf.der, identity.intermediates(), unix_time(now)) {
        Ok(()) => Ok(()),
        Err(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            let top = identity.issuers.last().unwrap_or(&identity.leaf);
            Err(certificate.error(format_args!(
                "the certificate chain is wrong or incomplete: it ends at the issuer \"{}\", which is not in \
                 {}; append the missing intermediate certificates to {}, or add the issuing CA to {1}",
                top.info.issuer, ca.name, certificate.name
            )))
        }
        Err(error) => Err(rejected(certificate, &error)),
    }
}

pub(super) fn check_names(leaf: &Certificate, file: &str, hosts: &[&str]) -> Result<()> {
    let parsed =
        ParsedCertificate::try_from(&leaf.der).map_err(|error| tls_error(format!("{file}: {error}")))?;
    let is_covered = |host: &str| {
        ServerName::try_from(host)
            .is_ok_and(|name| rustls::client::verify_server_name(&parsed, &name).is_ok())
    };
    let mut hosts = hosts.iter().map(|host| host.trim_start_matches('[').trim_end_matches(']'));
    let Some(host) = hosts.find(|host| !is_covered(host)) else { return Ok(()) };

    let names = &leaf.info.names;
    let cause = if names.is_empty() {
        "it has no subject alternative name (SAN), and clients ignore the common name".to_owned()
    } else if names.iter().any(|name| name == host) {
        "its subject alternative names (SAN) list that IP address as a DNS name".to_owned()
    } else {
        format!("its subject alternative names (SAN) are {}", names.join(", "))
    };
    let kind = if host.parse::<IpAddr>().is_ok() { "IP" } else { "DNS" };
    Err(tls_error(format!(
        "the certificate in {file} is not valid for {host}: {cause}; advertise a name that it lists, or \
         reissue it with `flumen security cert DIR --host HOST --alt-names {host}` or at your CA with \
         subjectAltName={kind}:{host}"
    )))
}

fn check_period(
    certificate: &Certificate,
    object: &str,
    remedy: &str,
    now: UnixMillis,
) -> std::result::Result<(), String> {
    let from = certificate.info.not_before;
    let until = certificate.info.not_after;
    if now > until {
        Err(format!("{object} expired on {}; {remedy}", format_time(until)))
    } else if now < from {
        Err(format!(
            "{object} is not valid until {}, and this machine's clock says {}; correct the clock, or wait",
            format_time(from),
            format_time(now)
        ))
    } else {
        Ok(())
    }
}

fn rejected(certificate: &Pem, error: &rustls::Error) -> Error {
    match error {
        rustls::Error::InvalidCertificate(error) => {
            certificate.error(format_args!("the certificate {}", certificate_problem(error)))
        }
        other => certificate.error(other),
    }
}

fn unix_time(now: UnixMillis) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_millis(now.0.try_into().unwrap_or(0)))
}
