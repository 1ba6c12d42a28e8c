//! The principals that a typed subject or a certificate file stands for. ACLs match exactly, so a deny with
//! another spelling would do nothing.

use crate::print;
use flumen_access::{LoginPolicy, PrincipalSource};
use flumen_admin::node_client::NodeClient;
use flumen_admin::status;
use flumen_model::security::principal_of;
use flumen_model::{Code, Error, Result, ShardId};
use flumen_tls::{CertificateInfo, Pem, subjects_spelled};
use std::collections::BTreeSet;
use std::path::Path;

/// The principal that the node gives a certificate.
pub(super) fn of_certificate(node_client: &mut NodeClient, path: &Path) -> Result<String> {
    let certificate = CertificateInfo::from_pem(&Pem::read(path)?)?;
    let principal = policy(node_client).principal_of(&certificate);
    principal.map_err(|error| {
        Error::new(Code::InvalidRequest, format!("{} cannot log in: {error}", path.display()))
    })
}

/// The principals, besides `typed` itself, of the certificates whose subject may be printed that way.
pub(super) fn alternatives(node_client: &mut NodeClient, typed: &str) -> BTreeSet<String> {
    let Some(name) = typed.strip_prefix("User:").filter(|name| name.contains('=')) else {
        return BTreeSet::new();
    };
    let policy = policy(node_client);
    let subjects = subjects_spelled(name);
    if subjects.is_empty() || policy.principal_source == PrincipalSource::Uri {
        print::note(
            "warning: this name may not be the principal of a certificate; `flumen acl add --certificate \
             FILE` finds that",
        );
    }
    let users = subjects.iter().filter_map(|subject| policy.principal_rules.apply(subject));
    users.map(|user| principal_of(&user)).filter(|principal| principal != typed).collect()
}

/// A node that does not report its rules has none.
fn policy(node_client: &mut NodeClient) -> LoginPolicy {
    let settings = &status::of_shard(node_client, ShardId(0)).unwrap_or_default()["security"]["settings"];
    LoginPolicy {
        principal_source: if settings["tls_principal_source"] == "uri" {
            PrincipalSource::Uri
        } else {
            PrincipalSource::Subject
        },
        principal_rules: settings["tls_principal_rules"]
            .as_str()
            .and_then(|text| text.parse().ok())
            .unwrap_or_default(),
        ..LoginPolicy::default()
    }
}
