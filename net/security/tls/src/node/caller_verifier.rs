//! Verification of the certificate of a connection's initiator.

use super::peer_verifier::PeerVerifier;
use super::revocation::Revocations;
use crate::provider::provider;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme, crypto};
use std::sync::Arc;

#[derive(Debug)]
pub(super) enum CallerVerifier {
    /// A client may present a certificate for client authentication.
    Client(Arc<dyn ClientCertVerifier>, Arc<Revocations>),
    /// A node must present its server certificate. Public CAs no longer allow client authentication in those.
    Peer(Arc<PeerVerifier>),
}

impl ClientCertVerifier for CallerVerifier {
    fn client_auth_mandatory(&self) -> bool {
        matches!(self, CallerVerifier::Peer(_))
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        match self {
            CallerVerifier::Client(verifier, _) => verifier.root_hint_subjects(),
            CallerVerifier::Peer(_) => &[],
        }
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self {
            CallerVerifier::Client(verifier, revocations) => {
                let verified = verifier.verify_client_cert(leaf, intermediates, now)?;
                revocations.check([leaf].into_iter().chain(intermediates)).map(|()| verified)
            }
            CallerVerifier::Peer(verifier) => {
                verifier.verify_chain(leaf, intermediates, now).map(|()| ClientCertVerified::assertion())
            }
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(
            message,
            certificate,
            signature,
            &provider().signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(
            message,
            certificate,
            signature,
            &provider().signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}
