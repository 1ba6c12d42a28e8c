//! The TLS configuration of a client.

use crate::identity::{Identity, TrustedCas};
use crate::pem::Pem;
use crate::provider::provider;
use flumen_model::Result;
use rustls::ClientConfig;
use rustls::client::Resumption;
use std::sync::Arc;

/// A configuration that verifies a node's certificate against `ca` and the node's name. `identity` is a
/// client certificate and its private key.
pub fn client_config(ca: &Pem, identity: Option<(&Pem, &Pem)>) -> Result<Arc<ClientConfig>> {
    let cas = TrustedCas::load(ca)?;
    let builder = ClientConfig::builder_with_provider(provider().clone())
        .with_safe_default_protocol_versions()
        .expect("ring supports TLS 1.2 and 1.3")
        .with_root_certificates(cas.roots.clone());
    let mut config = match identity {
        Some((certificate, key)) => {
            builder.with_client_cert_resolver(Identity::load(certificate, key, &cas)?.resolver())
        }
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}
