//! Messages for TLS failures, each with its cause and remedy.

use crate::certificate::format_time;
use flumen_model::{Code, Error, UnixMillis};
use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, InvalidMessage};

/// The number of characters that a message quotes from the other side's certificate.
const QUOTED_CHARS_MAX: usize = 300;

pub(crate) const VERSION_1: &str = "is X.509 version 1, which is not supported; reissue it with an \
    extension, for example by passing `-extfile <(echo basicConstraints=CA:FALSE)` to `openssl x509 -req`";
pub(crate) const CA_AS_LEAF: &str = "is a CA certificate (CA:TRUE), which cannot identify a node or a \
    client; use the CA to issue a separate certificate with basicConstraints=CA:FALSE, as `flumen security \
    cert` does";

/// The role of the local end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// This process opened the connection.
    Client,
    /// This process accepted the connection.
    Server,
}

/// Explains an error that the local end, which is `side`, got from rustls. A server's refusal of a client's
/// certificate is a failed login, with [`Code::AuthenticationFailed`]. All others have [`Code::Tls`].
pub fn explain(error: &rustls::Error, side: Side) -> Error {
    let (local, remote) = match side {
        Side::Client => ("client", "server"),
        Side::Server => ("server", "client"),
    };
    let code = match (error, side) {
        (rustls::Error::InvalidCertificate(_), Side::Server) => Code::AuthenticationFailed,
        _ => Code::Tls,
    };
    let message = match error {
        rustls::Error::InvalidCertificate(error) => {
            format!("the {remote}'s certificate {}", certificate_problem(error))
        }
        rustls::Error::NoCertificatesPresented => {
            format!(
                "the {remote} sent no certificate, and this port requires one; configure its certificate and \
                 key"
            )
        }
        rustls::Error::AlertReceived(alert) => alert_message(*alert, local, remote),
        rustls::Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => match side {
            Side::Client => {
                "the server did not respond with TLS; check the port, and that the node was started \
                             with --security"
                    .to_owned()
            }
            Side::Server => {
                "the client sent plaintext to a TLS port; set security.protocol to SASL_SSL or SSL \
                             in a Kafka client, or pass --credentials to flumen"
                    .to_owned()
            }
        },
        rustls::Error::PeerIncompatible(reason) => format!(
            "the {remote} supports no TLS version, cipher suite or signature scheme that the {local} does \
             ({reason:?}); enable TLS 1.3, or TLS 1.2 with ECDHE and AES-GCM, and the curve X25519 or P-256"
        ),
        rustls::Error::DecryptError => {
            "failed to decrypt a TLS record: the data was changed in transit; check proxies and the network"
                .to_owned()
        }
        other => {
            format!("TLS protocol error: {other}; check that the {remote} and any proxy use TLS 1.2 or 1.3")
        }
    };
    Error::new(code, message)
}

/// The rest of a sentence that starts with "the certificate".
pub(crate) fn certificate_problem(error: &CertificateError) -> String {
    let time = |time: &UnixTime| {
        format_time(UnixMillis(i64::try_from(time.as_secs()).unwrap_or(i64::MAX).saturating_mul(1000)))
    };
    match error {
        CertificateError::UnknownIssuer => "is not signed by a trusted CA, or its chain is incomplete; use \
            the same ca.pem on both sides, and append any intermediate certificates to the certificate file"
            .to_owned(),
        CertificateError::BadSignature => "has a wrong signature: its chain leads to another CA with the \
            same name, or it was used with the wrong key; use the ca.pem of the CA that issued it"
            .to_owned(),
        CertificateError::Revoked => "or its CA has been revoked; get a new certificate".to_owned(),
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("expired on {}; renew it with `flumen security cert` or at your CA", time(not_after))
        }
        CertificateError::NotValidYetContext { time: now, not_before } => format!(
            "is not valid until {}, and this machine's clock says {}; correct the clock, or wait",
            time(not_before),
            time(now)
        ),
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names: String = presented.join(", ").chars().take(QUOTED_CHARS_MAX).collect();
            format!(
                "is not valid for {0}: its subject alternative names (SAN) are [{1}]; connect to one of \
                 those names, or reissue it with `flumen security cert DIR --host HOST --alt-names {0}` or \
                 at your CA",
                expected.to_str(),
                names.replace(char::is_control, "?")
            )
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "lacks the extended key usage for its role; reissue it with clientAuth for a client, and with \
             serverAuth for a node"
                .to_owned()
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "is signed with an unsupported algorithm, such as SHA-1 or Ed448; reissue it with SHA-256, \
             SHA-384 or SHA-512 from a CA with an RSA, P-256, P-384 or P-521 key"
                .to_owned()
        }
        // rustls passes these causes on from its certificate library.
        CertificateError::Other(other) => match other.0.downcast_ref::<webpki::Error>() {
            Some(webpki::Error::UnsupportedCertVersion) => VERSION_1.to_owned(),
            Some(webpki::Error::CaUsedAsEndEntity) => CA_AS_LEAF.to_owned(),
            Some(webpki::Error::EndEntityUsedAsCa) => {
                "is signed by a certificate that is not a CA; reissue the intermediate with CA:TRUE"
                    .to_owned()
            }
            Some(webpki::Error::UnsupportedCriticalExtension) => {
                "or its CA has a critical extension that is not supported, such as certificatePolicies; \
                 reissue it with that extension non-critical"
                    .to_owned()
            }
            Some(webpki::Error::NameConstraintViolation | webpki::Error::UnsupportedNameType) => {
                "violates a name constraint of its CA, or the CA constrains directory names or URIs, which \
                 is not supported; use another CA"
                    .to_owned()
            }
            _ => format!("is invalid ({:?}); inspect it with `openssl x509 -text`, and reissue it", other.0),
        },
        other => format!("is invalid ({other}); inspect it with `openssl x509 -text`, and reissue it"),
    }
}

fn alert_message(alert: AlertDescription, local: &str, remote: &str) -> String {
    match alert {
        AlertDescription::UnknownCA => format!(
            "the {remote} does not trust the CA of the {local}'s certificate; use the same ca.pem on both \
             sides, and append any intermediate certificates to the certificate file"
        ),
        AlertDescription::CertificateExpired => format!(
            "the {remote} rejected the {local}'s certificate as expired or not yet valid; renew it, or \
             correct the clocks"
        ),
        AlertDescription::CertificateRevoked => {
            format!("the {remote} rejected the {local}'s certificate as revoked; get a new one")
        }
        AlertDescription::CertificateRequired => {
            format!("the {remote} requires a certificate; configure the {local}'s certificate and key")
        }
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::DecryptError => format!(
            "the {remote} rejected the {local}'s certificate ({alert:?}); check that the {remote} trusts its \
             CA and that its names and key usage fit, and see the {remote}'s log"
        ),
        AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure => format!(
            "the {remote} refused the TLS handshake ({alert:?}); enable TLS 1.3 or 1.2 on it, check that it \
             trusts the CA, and see its log"
        ),
        _ => format!("the {remote} ended the TLS session with the alert {alert:?}; see its log"),
    }
}
