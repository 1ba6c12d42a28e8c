//! The broker settings from which tools learn how a cluster is secured. A node without security has only its
//! advertised listener.

use super::ConfigEntry;
use super::broker::entry;
use crate::context::RequestContext;
use crate::setup::Broker;
use flumen_access::{ClientCertificates, NodeSecurity, SecurityProtocol};
use flumen_io::IoBackend;
use flumen_model::node::topic::SettingType;
use flumen_model::security::SecurityMode;
use flumen_sasl::Mechanism;
use std::ops::Range;

/// Tools only test whether an authorizer is set.
const AUTHORIZER: &str = "flumen";

pub(super) fn security_settings<B: IoBackend>(context: &RequestContext<B>) -> Vec<ConfigEntry> {
    use SettingType::{List, Long, String};
    let Some(node) = context.access.node() else {
        return vec![advertised_listener(context, SecurityProtocol::Plaintext)];
    };
    let mode = node.mode(context.view().security());
    let protocols = accepted_protocols(&node, mode, 0..context.setup.config.listeners.len());
    let protocols = Vec::from_iter(protocols.map(|protocol| format!("{0}:{0}", protocol.name()))).join(",");
    let position = context.setup.position;
    let own = accepted_protocols(&node, mode, position..position + 1).next();
    let mechanisms =
        context.access.mechanisms().into_iter().map(Mechanism::name).collect::<Vec<_>>().join(",");
    let lifetime_ms = node.login.session_lifetime.map_or(0, |lifetime| lifetime.as_millis());
    let client_auth = match node.login.policy.client_certificates {
        ClientCertificates::Off => "none",
        ClientCertificates::Optional => "requested",
        ClientCertificates::Required => "required",
    };
    vec![
        advertised_listener(context, own.expect("a listener accepts a protocol")),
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

/// Listeners have no names, so a protocol stands for one.
fn advertised_listener<B: IoBackend>(context: &RequestContext<B>, protocol: SecurityProtocol) -> ConfigEntry {
    let Broker { host, port, .. } = context.setup.own();
    let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
    entry(
        "advertised.listeners",
        SettingType::String,
        format!("{}://{host}:{port}", protocol.name()),
        "",
        "The address of the listener that this client has connected to.",
    )
}

/// The protocols that any of these listeners accepts, the strictest first.
fn accepted_protocols(
    node: &NodeSecurity,
    mode: SecurityMode,
    listeners: Range<usize>,
) -> impl Iterator<Item = SecurityProtocol> {
    use SecurityProtocol::{Auto, Plaintext, SaslPlaintext, SaslSsl, Ssl};
    let is_accepted = move |protocol: &SecurityProtocol| {
        listeners.clone().any(|position| match node.listener(Some(position)).protocol {
            Auto => protocol.has_tls() || mode != SecurityMode::Enforce,
            own => own == *protocol,
        })
    };
    [SaslSsl, Ssl, SaslPlaintext, Plaintext].into_iter().filter(is_accepted)
}
