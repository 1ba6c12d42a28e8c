//! TLS for nodes and clients: PEM files, rustls configurations, certificate subjects, and error messages that
//! give the cause and the remedy. The only I/O is [`Pem::read`].
#![forbid(unsafe_code)]

mod certificate;
mod client;
mod explain;
#[doc(hidden)]
pub mod fuzz_targets;
mod identity;
#[cfg(feature = "issue")]
pub mod issue;
mod node;
mod pem;
mod provider;
mod subject;
#[cfg(test)]
#[cfg(feature = "issue")]
mod tests;

pub use certificate::{CertificateInfo, format_time};
pub use client::client_config;
pub use explain::{Side, explain};
pub use node::{ClientCertificate, NodeFiles, NodeTls};
pub use pem::Pem;
pub use provider::{provider, random_bytes};
pub use rustls;
pub use subject::{subject_of, subjects_spelled};

fn tls_error(message: impl Into<String>) -> flumen_model::Error {
    flumen_model::Error::new(flumen_model::Code::Tls, message)
}
