//! The broker settings from which tools learn how a cluster is secured. A node without security has none.

use super::ConfigEntry;
use super::broker::entry;
use crate::context::RequestContext;
use flumen_access::ClientCertificates;
use flumen_io::IoBackend;
use flumen_model::node::topic::SettingType;
use flumen_model::security::SecurityMode;
use flumen_sasl::Mechanism;

/// Tools only test whether an authorizer is set.
const AUTHORIZER: &str = "flumen";

pub(super) fn security_settings<B: IoBackend>(context: &RequestContext<B>) -> Vec<ConfigEntry> {
    use SettingType::{List, Long, String};
    let Some(node) = context.access.node() else { return Vec::new() };
    let protocols = match node.mode(context.view().security()) {
        SecurityMode::Enforce => "SASL_SSL:SASL_SSL,SSL:SSL",
        _ => "SASL_SSL:SASL_SSL,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT",
    };
    let mechanisms =
        context.access.mechanisms().into_iter().map(Mechanism::name).collect::<Vec<_>>().join(",");
    let lifetime_ms = node.login.session_lifetime.map_or(0, |lifetime| lifetime.as_millis());
    let client_auth = match node.login.policy.client_certificates {
        ClientCertificates::Off => "none",
        ClientCertificates::Optional => "requested",
        ClientCertificates::Required => "required",
    };
    vec![
        entry(
            "authorizer.class.name",
            String,
            AUTHORIZER,
            "",
            "ACLs are stored; they apply in the mode enforce.",
        ),
        entry(
            "listener.security.protocol.map",
            String,
            protocols,
            "PLAINTEXT:PLAINTEXT",
            "The protocols that each listener accepts in the current security mode.",
        ),
        entry("sasl.enabled.mechanisms", List, mechanisms, "", "The SASL mechanisms for logins."),
        entry("ssl.client.auth", String, client_auth, "none", "Whether clients present a certificate."),
        entry(
            "connections.max.reauth.ms",
            Long,
            lifetime_ms,
            0,
            "How often SASL clients must re-authenticate; 0 is never.",
        ),
    ]
}
