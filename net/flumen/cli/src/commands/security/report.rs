//! The security status of a cluster, gathered from each of its nodes.

use crate::commands::credentials;
use crate::print::table::{Align, Table};
use crate::print::{escape, units};
use flumen_admin::health::security;
use flumen_admin::node_client::{NodeClient, settings};
use flumen_admin::status;
use flumen_client::blocking::RawConnection;
use flumen_client::{Security, Settings};
use flumen_model::security::SecurityMode;
use flumen_model::{Code, Error, NodeId, Result, ShardId, UnixMillis};
use flumen_wire::node::{SecurityStatusReply, SecurityStatusRequest};
use flumen_wire::{HelloReply, StatusRequest};
use serde::{Serialize, Serializer};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

/// A node that takes longer to accept a connection, or to respond, counts as unreachable.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// The output of `flumen security status`.
#[derive(Serialize)]
pub(super) struct Report {
    /// The mode of the node that was contacted first.
    mode: Mode,
    nodes: Vec<NodeRow>,
    clients: Vec<ClientRow>,
}

#[derive(Clone, Copy)]
struct Mode(SecurityMode);

impl Serialize for Mode {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.serialize_str(self.0.name())
    }
}

#[derive(Serialize, Default)]
struct NodeRow {
    node: u32,
    address: String,
    /// Whether it runs with `--security`; `None` if that could not be found out.
    secured: Option<bool>,
    mode: Option<Mode>,
    certificate_expiry_ms: Option<i64>,
    ca_expiry_ms: Option<i64>,
    issuer: Option<String>,
    trusted_cas: Option<u64>,
    secret_rotation: Option<String>,
    /// Its problems and warnings.
    findings: Vec<String>,
    error: Option<String>,
}

/// A client that the enforce mode would refuse.
#[derive(Serialize)]
struct ClientRow {
    node: u32,
    address: String,
    principal: String,
    client_id: String,
    reason: String,
    connected: bool,
    age_ms: u64,
}

impl Report {
    /// Polls the contacted node, and then the other members in parallel.
    pub(super) fn gather(node_client: &mut NodeClient) -> Result<Report> {
        let first = node_client.call_node(&SecurityStatusRequest {})?;
        let hello = node_client.hello();
        let mut report = Report { mode: Mode(first.mode), nodes: Vec::new(), clients: Vec::new() };
        std::thread::scope(|scope| {
            let others = first.members.iter().filter(|(node, _)| *node != first.node);
            let polls: Vec<_> = others
                .map(|(node, address)| (node, address, scope.spawn(move || poll(*node, address, hello))))
                .collect();
            for (node, address, poll) in polls {
                report.add(*node, address, poll.join().expect("polling a node does not panic"));
            }
        });
        let shard = status::of_shard(node_client, ShardId(0))?;
        report.add(first.node, node_client.server(), Ok((first, shard)));
        report.nodes.sort_by_key(|row| row.node);
        report.clients.sort_by_key(|row| (!row.connected, row.node));
        Ok(report)
    }

    /// Adds a node's security status with that of its first shard.
    fn add(&mut self, NodeId(node): NodeId, address: &str, status: Result<(SecurityStatusReply, Value)>) {
        let row = NodeRow { node, address: address.to_owned(), ..NodeRow::default() };
        self.nodes.push(match status {
            Err(error) => NodeRow { error: Some(error.message), ..row },
            Ok((status, shard)) if status.is_secured => {
                let text = |key| shard["security"][key].as_str().map(str::to_owned);
                self.clients.extend(status.observed.into_iter().map(|client| ClientRow {
                    node,
                    address: client.address,
                    principal: client.principal,
                    client_id: client.client_id,
                    reason: client.reason,
                    connected: client.is_connected,
                    age_ms: client.age_ms,
                }));
                NodeRow {
                    secured: Some(true),
                    issuer: text("issuer"),
                    trusted_cas: shard["security"]["trusted_cas"].as_u64(),
                    secret_rotation: text("secret_rotation"),
                    findings: [security::problems(&shard), security::warnings(&shard)].concat(),
                    mode: Some(Mode(status.mode)),
                    certificate_expiry_ms: status.certificate_expiry.map(|time| time.0),
                    ca_expiry_ms: status.ca_expiry.map(|time| time.0),
                    ..row
                }
            }
            Ok(_) => NodeRow { secured: Some(false), ..row },
        });
    }

    pub(super) fn mode(&self) -> SecurityMode {
        self.mode.0
    }

    /// Whether every node that reports a mode reports this one.
    pub(super) fn has_applied(&self, mode: SecurityMode) -> bool {
        self.nodes.iter().filter_map(|row| row.mode).all(|applied| applied.0 == mode)
    }

    /// The number of clients that would be refused and are still connected.
    pub(super) fn connected_clients(&self) -> usize {
        let connected = self.clients.iter().filter(|row| row.connected);
        connected.map(|row| (&row.address, &row.principal, &row.client_id)).collect::<BTreeSet<_>>().len()
    }

    /// The nodes that run without `--security`, if there are any.
    pub(super) fn unsecured_nodes(&self) -> Option<String> {
        self.nodes_with(Some(false))
    }

    /// The nodes that gave no status, if there are any.
    pub(super) fn unreachable_nodes(&self) -> Option<String> {
        self.nodes_with(None)
    }

    fn nodes_with(&self, secured: Option<bool>) -> Option<String> {
        let nodes = self.nodes.iter().filter(|row| row.secured == secured);
        let names: Vec<_> =
            nodes.map(|row| format!("{} ({})", row.node, escape::line(&row.address))).collect();
        (!names.is_empty()).then(|| names.join(", "))
    }

    pub(super) fn text(&self) -> String {
        let columns = ["NODE", "ADDRESS", "CERTIFICATE EXPIRES", "CA EXPIRES", "SECURITY"];
        let mut nodes = Table::new(&columns.map(|title| (title, Align::Left)));
        let time = |time: Option<i64>| time.map_or("-".to_owned(), |time| units::time(UnixMillis(time)));
        for row in &self.nodes {
            let security = match (&row.error, row.mode) {
                (Some(error), _) => format!("unknown: {error}"),
                (None, Some(mode)) => mode.0.to_string(),
                (None, None) => "runs without --security".to_owned(),
            };
            let certificate = time(row.certificate_expiry_ms);
            let ca = time(row.ca_expiry_ms);
            nodes.row([row.node.to_string(), row.address.clone(), certificate, ca, security]);
        }
        format!("security mode: {}\n{nodes}{}{}", self.mode(), self.details_text(), self.clients_text())
    }

    /// The findings, and the progress of rotations.
    fn details_text(&self) -> String {
        let lines = self.nodes.iter().flat_map(|row| {
            let cas = row.trusted_cas.filter(|count| *count > 1).zip(row.issuer.as_ref());
            let cas = cas.map(|(count, issuer)| {
                format!("node {} trusts {count} CAs, and its certificate is from {issuer}", row.node)
            });
            let secret = row
                .secret_rotation
                .iter()
                .map(|step| format!("node {} has loaded the step `{step}` of rotate-secret", row.node));
            cas.into_iter().chain(secret).chain(row.findings.iter().map(|text| format!("warning: {text}")))
        });
        lines.map(|line| escape::line(&line).to_string() + "\n").collect()
    }

    fn clients_text(&self) -> String {
        if self.clients.is_empty() {
            let is_observing = self.mode() == SecurityMode::Observe;
            return if is_observing { "\nno client has been seen that enforce would refuse\n" } else { "" }
                .to_owned();
        }
        let columns = ["NODE", "ADDRESS", "PRINCIPAL", "CLIENT ID", "LAST SEEN", "REASON"];
        let mut table = Table::new(&columns.map(|title| (title, Align::Left)));
        for row in &self.clients {
            let seen = match row.connected {
                true => "connected".to_owned(),
                false => format!("{} ago", units::duration(Duration::from_millis(row.age_ms))),
            };
            let cells =
                [&row.node.to_string(), &row.address, &row.principal, &row.client_id, &seen, &row.reason];
            table.row(cells.map(String::clone));
        }
        format!("\nclients that enforce would refuse:\n{table}")
    }
}

/// A node without `--security` cannot complete a TLS handshake or a login, so after a failure it is polled
/// again without credentials.
fn poll(node: NodeId, address: &str, cluster: &HelloReply) -> Result<(SecurityStatusReply, Value)> {
    if address.is_empty() {
        return Err(Error::new(Code::NotReady, "the node has not announced its address yet"));
    }
    let settings = Settings { connect_timeout: NODE_TIMEOUT, request_timeout: NODE_TIMEOUT, ..settings() };
    let request = |security: &Security| {
        let mut connection = RawConnection::connect_secure(address, None, &settings, security)?;
        let status = connection.call(&SecurityStatusRequest {})?;
        if connection.hello().node != cluster.node || status.node != node {
            return Err(Error::new(
                Code::Closed,
                "another node responds at this address; check what it advertises",
            ));
        }
        let shard = status::parse(ShardId(0), &connection.call(&StatusRequest {})?.json)?;
        Ok((status, shard))
    };
    request(&credentials::security()).or_else(|error| match request(&Security::plaintext()) {
        Ok((status, shard)) if !status.is_secured => Ok((status, shard)),
        _ => Err(error),
    })
}
