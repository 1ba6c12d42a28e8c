//! The cryptography provider, which is ring. aws-lc verifies ECDSA signatures with P-521 or SHA-512.

use ring::rand::{SecureRandom, SystemRandom};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::{CipherSuite, NamedGroup, SignatureScheme};
use std::sync::{Arc, LazyLock};
use webpki::aws_lc_rs as aws_lc;

static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    // AES-128-GCM takes the least CPU time per byte.
    const PREFERRED: [CipherSuite; 3] = [
        CipherSuite::TLS13_AES_128_GCM_SHA256,
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
    ];
    // The deprecation is about post-quantum key exchange, which ring lacks.
    #[allow(deprecated)]
    let mut provider = rustls::crypto::ring::default_provider();
    provider.cipher_suites.sort_by_key(|suite| !PREFERRED.contains(&suite.suite()));
    // A client sends a key share for the first group; see `server_provider`.
    provider.kx_groups.sort_by_key(|group| group.name() == NamedGroup::secp384r1);
    provider.signature_verification_algorithms =
        with_p521_and_sha512(provider.signature_verification_algorithms);
    Arc::new(provider)
});

fn with_p521_and_sha512(ring: WebPkiSupportedAlgorithms) -> WebPkiSupportedAlgorithms {
    // TLS 1.3 uses only the first. In TLS 1.2, a signature scheme does not fix the curve.
    let sha512: &[_] =
        vec![aws_lc::ECDSA_P521_SHA512, aws_lc::ECDSA_P384_SHA512, aws_lc::ECDSA_P256_SHA512].leak();
    let mapping = ring.mapping.iter().map(|&(scheme, known)| match scheme {
        SignatureScheme::ECDSA_NISTP256_SHA256 => {
            (scheme, &*[known, &[aws_lc::ECDSA_P521_SHA256]].concat().leak())
        }
        SignatureScheme::ECDSA_NISTP384_SHA384 => {
            (scheme, &*[known, &[aws_lc::ECDSA_P521_SHA384]].concat().leak())
        }
        _ => (scheme, known),
    });
    WebPkiSupportedAlgorithms {
        all: [ring.all, sha512, &[aws_lc::ECDSA_P521_SHA256, aws_lc::ECDSA_P521_SHA384]].concat().leak(),
        mapping: Vec::from_iter(mapping.chain([(SignatureScheme::ECDSA_NISTP521_SHA512, sha512)])).leak(),
    }
}

/// The provider for every TLS configuration.
pub fn provider() -> &'static Arc<CryptoProvider> {
    &PROVIDER
}

/// The provider for a node's ports. A rustls server picks P-384 for the key exchange whenever it may, which
/// costs most clients another round trip, and both sides a millisecond of CPU time.
pub(crate) fn server_provider(allows_p384: bool) -> Arc<CryptoProvider> {
    let mut provider = CryptoProvider::clone(&PROVIDER);
    provider.kx_groups.retain(|group| allows_p384 || group.name() != NamedGroup::secp384r1);
    Arc::new(provider)
}

/// Bytes from the operating system's secure random number generator.
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the kernel provides random bytes");
    bytes
}
