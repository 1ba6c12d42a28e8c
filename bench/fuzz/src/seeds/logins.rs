//! Seeds for logins: the messages of each SASL mechanism, tokens, key sets and certificates.

use super::{Seed, seed};
use flumen_model::UnixMillis;
use flumen_sasl::TestIssuer;
use flumen_sasl::fuzz_targets::sample_jwks;
use flumen_tls::rustls::pki_types::CertificateDer;
use flumen_tls::rustls::pki_types::pem::PemObject;

/// A fixed certificate, because new ones have random keys and signatures.
const CERTIFICATE: &[u8] = include_bytes!("certificate.pem");

pub(super) fn seeds() -> Vec<Seed> {
    // The targets use nonces of zeros, and a newline between two messages.
    let nonce = "0".repeat(48);
    let proof = format!("{}=", "A".repeat(43));
    let issuer = TestIssuer::new(1);
    let claims = r#"{"iss":"issuer","aud":["audience"],"sub":"app","exp":9.5,"nbf":1,"iat":0}"#;
    vec![
        seed("sasl_plain", "login", "app\0app\0password"),
        seed("sasl_bearer", "login", "n,a=app,\x01auth=Bearer a.b.c\x01trace=1\x01\x01"),
        seed("scram_server", "login", format!("n,,n=a=2Cb,r=c,x=1\nc=biws,r=c{nonce},p={proof}")),
        seed("scram_client", "login", format!("r={nonce}s,s=c2FsdA==,i=4096\nv={proof}")),
        seed("jwt", "eddsa", issuer.token("app", UnixMillis(1000))),
        seed("jwt", "rsa", issuer.sign(r#"{"alg":"RS256","kid":"r"}"#, claims)),
        seed("jwt", "claims", claims),
        seed("jwks", "keys", sample_jwks()),
        seed("certificate", "pem", CERTIFICATE),
        seed("certificate", "der", CertificateDer::from_pem_slice(CERTIFICATE).expect("the file is PEM")),
    ]
}
