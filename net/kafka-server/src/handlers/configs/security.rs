//! The broker settings from which tools learn how a cluster is secured. A node without security has none.

use super::ConfigEntry;
use super::broker::entry;
use crate::context::RequestContext;
use flumen_access::{ClientCertificates, NodeSecurity, SecurityProtocol};
use flumen_io::IoBackend;
use flumen_model::node::topic::SettingType;
use flumen_model::security::SecurityMode;
use flumen_sasl::Mechanism;

/// Tools only test whether an authorizer is set.
const AUTHORIZER: &str = "flumen";

pub(super) fn security_settings<B: IoBackend>(context: &RequestContext<B>) -> Vec<ConfigEntry> {
    use SettingType::{List, Long, String};
    let Some(node) = context.access.node() else { return Vec::new() };
    let protocols =
        protocol_map(&node, node.mode(context.view().security()), context.setup.config.listeners.len());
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
            "The protocols that the listeners accept in the current security mode.",
        ),
        entry("sasl.enabled.mechanisms", List, mechanisms, "", "The SASL mechanisms of this listener."),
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

/// Listeners have no names, so each protocol stands for itself.
fn protocol_map(node: &NodeSecurity, mode: SecurityMode, listeners: usize) -> String {
    use SecurityProtocol::{Auto, Plaintext, SaslPlaintext, SaslSsl, Ssl};
    let is_accepted = |protocol: &SecurityProtocol| {
        (0..listeners).any(|position| match node.listener(Some(position)).protocol {
            Auto => protocol.has_tls() || mode != SecurityMode::Enforce,
            own => own == *protocol,
        })
    };
    let accepted = [SaslSsl, Ssl, SaslPlaintext, Plaintext].into_iter().filter(is_accepted);
    Vec::from_iter(accepted.map(|protocol| format!("{0}:{0}", protocol.name()))).join(",")
}
