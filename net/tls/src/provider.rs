//! The cryptography provider, which is ring.

use ring::rand::{SecureRandom, SystemRandom};
use rustls::crypto::CryptoProvider;
use rustls::{CipherSuite, NamedGroup};
use std::sync::{Arc, LazyLock};

static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    // AES-128-GCM takes the least CPU time per byte.
    const PREFERRED: [CipherSuite; 3] = [
        CipherSuite::TLS13_AES_128_GCM_SHA256,
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
    ];
    // The deprecation is about post-quantum key exchange, which needs the far larger aws-lc library.
    #[allow(deprecated)]
    let mut provider = rustls::crypto::ring::default_provider();
    provider.cipher_suites.sort_by_key(|suite| !PREFERRED.contains(&suite.suite()));
    // A client sends a key share for the first group; see `server_provider`.
    provider.kx_groups.sort_by_key(|group| group.name() == NamedGroup::secp384r1);
    Arc::new(provider)
});

/// The provider for every TLS configuration.
pub fn provider() -> &'static Arc<CryptoProvider> {
    &PROVIDER
}

/// The provider for a node's ports. A rustls server picks P-384 for the key exchange whenever it may, which costs
/// most clients another round trip, and both sides a millisecond of CPU time.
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
