//! A node's folder, which `flumen start --security` reads.

use super::folder::{self, ACCEPTED_SECRETS, ADMIN_VERIFIERS, CA, CERTIFICATE, Entry, KEY, PEER_SECRET};
use super::names;
use flumen_model::{Result, UnixMillis};
use flumen_tls::issue::Authority;
use flumen_tls::{CertificateInfo, NodeTls, Pem};
use serde::Serialize;
use std::path::Path;

/// In every node certificate, because the command line connects to 127.0.0.1 by default.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// What all node folders of a cluster are made from.
pub(super) struct ClusterFiles {
    pub(super) ca: String,
    /// None if the CA's key is not available, and the operator supplies the certificates.
    pub(super) authority: Option<Authority>,
    pub(super) peer_secret: String,
    pub(super) admin_verifiers: String,
}

/// A node folder that was written.
#[derive(Serialize)]
pub(super) struct NodeReport {
    pub(super) host: String,
    pub(super) directory: String,
    pub(super) names: Vec<String>,
    pub(super) expires_ms: Option<i64>,
}

impl ClusterFiles {
    /// Adds or renews the folder of `host`. An existing folder keeps its secret, its verifiers, and the names
    /// of its certificate.
    pub(super) fn write_node(
        &self,
        directory: &Path,
        host: &str,
        alt_names: &[String],
        now: UnixMillis,
    ) -> Result<NodeReport> {
        let path = directory.join(host);
        let previous = Pem::read(&path.join(CERTIFICATE)).and_then(|pem| CertificateInfo::from_pem(&pem));
        let previous_names = previous.map(|info| info.names).unwrap_or_default();
        let further = alt_names.iter().chain(&previous_names).map(String::as_str);
        let names = names::distinct([host].into_iter().chain(further).chain(LOOPBACK));

        let mut entries: Vec<Entry> =
            [(PEER_SECRET, &self.peer_secret), (ADMIN_VERIFIERS, &self.admin_verifiers)]
                .into_iter()
                .filter(|(name, _)| !path.join(name).exists())
                .chain([(CA, &self.ca)])
                .map(|(name, text)| (name, text.clone()))
                .collect();
        if !folder::is_node_folder(&path) {
            entries.extend(folder::read(directory, ACCEPTED_SECRETS)?.map(|text| (ACCEPTED_SECRETS, text)));
        }
        let mut expires_ms = None;
        if let Some(authority) = &self.authority {
            let issued = authority.node(&names, now)?;
            // A company's CA may have constraints that the new certificate violates.
            let certificate = Pem::new(format!("the new certificate of {host}"), issued.certificate.as_str());
            let tls = NodeTls::new(
                &Pem::new(CA, self.ca.as_str()),
                &certificate,
                &Pem::new(KEY, issued.key.as_str()),
                now,
            )?;
            expires_ms = Some(tls.certificate().not_after.0);
            entries.extend([(KEY, issued.key), (CERTIFICATE, issued.certificate)]);
        }
        folder::replace(&path, &entries)?;
        Ok(NodeReport {
            host: host.to_owned(),
            directory: path.display().to_string(),
            names: names.into_iter().map(str::to_owned).collect(),
            expires_ms,
        })
    }
}

impl NodeReport {
    /// One line about the folder's certificate.
    pub(super) fn summary(&self) -> String {
        match self.expires_ms {
            Some(expiry) => format!(
                "certificate for {}, valid until {}",
                self.names.join(", "),
                flumen_tls::format_time(UnixMillis(expiry))
            ),
            None => format!(
                "add {CERTIFICATE} and {KEY} from your CA, for {}, with the extended key usage serverAuth",
                self.host
            ),
        }
    }
}
