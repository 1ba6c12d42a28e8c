//! `flumen security status|observe|enforce|off`: the security mode, and the checks before it is enforced.

use super::report::Report;
use crate::args::security_mode::ModeCommand;
use crate::print::{self, OutputFormat, units};
use flumen_admin::node_client::NodeClient;
use flumen_client::Servers;
use flumen_model::security::SecurityMode;
use flumen_model::{Code, Error, Result};
use flumen_wire::node::SetSecurityModeRequest;
use std::time::{Duration, Instant};

/// Long enough for every node to apply a mode, and then to check each of its open connections.
const OBSERVATION_TIME: Duration = Duration::from_millis(2500);
/// How long a change waits for the reachable nodes to apply it.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn run(command: ModeCommand, servers: &Servers, output: OutputFormat) -> Result<()> {
    let mut node_client = NodeClient::connect(servers)?;
    let report = match command {
        ModeCommand::Status => Report::gather(&mut node_client)?,
        ModeCommand::Off => set_mode(&mut node_client, SecurityMode::Off)?,
        ModeCommand::Observe => observe(&mut node_client)?,
        ModeCommand::Enforce { force } => {
            check_before_enforcing(&mut node_client, force)?;
            set_mode(&mut node_client, SecurityMode::Enforce)?
        }
    };
    output.print(&report, Report::text);
    Ok(())
}

fn set_mode(node_client: &mut NodeClient, mode: SecurityMode) -> Result<Report> {
    node_client.call_node(&SetSecurityModeRequest { mode })?;
    let started = Instant::now();
    loop {
        let report = Report::gather(node_client)?;
        if report.has_applied(mode) || started.elapsed() > APPLY_TIMEOUT {
            return Ok(report);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Nothing is recorded in the off mode, so the nodes first get time to see their open connections.
fn observe(node_client: &mut NodeClient) -> Result<Report> {
    let was_off = Report::gather(node_client)?.mode() == SecurityMode::Off;
    let report = set_mode(node_client, SecurityMode::Observe)?;
    if !was_off {
        return Ok(report);
    }
    std::thread::sleep(OBSERVATION_TIME);
    Report::gather(node_client)
}

fn check_before_enforcing(node_client: &mut NodeClient, force: bool) -> Result<()> {
    let report = Report::gather(node_client)?;
    if let Some(nodes) = report.unsecured_nodes() {
        let message = format!(
            "failed to enforce security: these nodes run without --security: {nodes}; restart them with it \
             first"
        );
        return Err(Error::new(Code::SecurityDisabled, message));
    }
    match report.mode() {
        _ if force => Ok(()),
        SecurityMode::Enforce => Ok(()),
        SecurityMode::Observe => check_no_client_is_refused(&report),
        SecurityMode::Off => check_no_client_is_refused(&observe(node_client)?).or_else(|error| {
            node_client.call_node(&SetSecurityModeRequest { mode: SecurityMode::Off })?;
            Err(error)
        }),
    }
}

fn check_no_client_is_refused(report: &Report) -> Result<()> {
    let cause = match (report.connected_clients(), report.unreachable_nodes()) {
        (0, None) => return Ok(()),
        (0, Some(nodes)) => {
            format!("the clients of these nodes could not be checked: {nodes}; make them reachable")
        }
        (clients, _) => format!(
            "{} would be refused; give each a login and its rights, or disconnect it",
            units::counted(clients as u64, "connected client")
        ),
    };
    print::note(&report.text());
    Err(Error::new(Code::NotReady, format!("failed to enforce security: {cause}, or use --force")))
}
