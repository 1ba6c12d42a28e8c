//! `flumen quota`: sets, lists and removes byte rate quotas.

use crate::args::quota::QuotaCommand;
use crate::print::table::{Align, Table};
use crate::print::{OutputFormat, units};
use flumen_admin::node_client::NodeClient;
use flumen_client::Servers;
use flumen_model::Result;
use flumen_model::security::{QuotaEntity, QuotaKind, QuotaName};
use flumen_wire::node::{AlterQuotaRequest, ListQuotasRequest, Quota};
use serde::Serialize;
use std::collections::BTreeMap;

/// The quotas of one entity in the output.
#[derive(Serialize)]
pub(super) struct QuotaRow {
    user: Option<String>,
    default_user: bool,
    client_id: Option<String>,
    default_client_id: bool,
    produce_bytes_per_second: Option<u64>,
    consume_bytes_per_second: Option<u64>,
}

#[derive(Serialize)]
struct QuotaList {
    quotas: Vec<QuotaRow>,
}

/// After a change, prints the quotas that its entity now has.
pub(super) fn run(command: &QuotaCommand, servers: &Servers, output: OutputFormat) -> Result<()> {
    let mut node_client = NodeClient::connect(servers)?;
    let change = change(command);
    if let Some(change) = &change {
        node_client.call_node(change)?;
    }
    let mut quotas = node_client.call_node(&ListQuotasRequest {})?.quotas;
    quotas.retain(|quota| change.as_ref().is_none_or(|change| change.entity == quota.entity));
    output.print(&QuotaList { quotas: rows(quotas) }, |list| match list.quotas[..] {
        [] if change.is_some() => "no quota remains for this user or client id\n".to_owned(),
        _ => table(&list.quotas),
    });
    Ok(())
}

fn change(command: &QuotaCommand) -> Option<AlterQuotaRequest> {
    let (entity, produce, consume) = match command {
        QuotaCommand::List => return None,
        QuotaCommand::Set { entity, produce, consume } => (entity, produce.map(Some), consume.map(Some)),
        QuotaCommand::Delete { entity, produce, consume } => {
            (entity, (*produce || !consume).then_some(None), (*consume || !produce).then_some(None))
        }
    };
    let rates = [(QuotaKind::Produce, produce), (QuotaKind::Fetch, consume)];
    let rates = rates.into_iter().filter_map(|(kind, rate)| Some((kind, rate?))).collect();
    Some(AlterQuotaRequest { entity: entity.entity(), rates })
}

/// One row for each entity.
pub(super) fn rows(quotas: Vec<Quota>) -> Vec<QuotaRow> {
    let mut by_entity: BTreeMap<QuotaEntity, BTreeMap<QuotaKind, u64>> = BTreeMap::new();
    for Quota { entity, kind, bytes_per_second } in quotas {
        by_entity.entry(entity).or_default().insert(kind, bytes_per_second);
    }
    let name = |component: Option<QuotaName>| match component {
        Some(QuotaName::Named(name)) => Some(name),
        _ => None,
    };
    let row = |(entity, rates): (QuotaEntity, BTreeMap<QuotaKind, u64>)| QuotaRow {
        default_user: entity.user == Some(QuotaName::Default),
        user: name(entity.user),
        default_client_id: entity.client_id == Some(QuotaName::Default),
        client_id: name(entity.client_id),
        produce_bytes_per_second: rates.get(&QuotaKind::Produce).copied(),
        consume_bytes_per_second: rates.get(&QuotaKind::Fetch).copied(),
    };
    by_entity.into_iter().map(row).collect()
}

pub(super) fn table(quotas: &[QuotaRow]) -> String {
    let name = |name: &Option<String>, is_default: bool| {
        name.clone().unwrap_or_else(|| if is_default { "(default)" } else { "-" }.to_owned())
    };
    let rate = |rate: Option<u64>| rate.map_or("-".to_owned(), |rate| format!("{}/s", units::bytes(rate)));
    let mut table = Table::new(&[
        ("USER", Align::Left),
        ("CLIENT ID", Align::Left),
        ("PRODUCE", Align::Right),
        ("CONSUME", Align::Right),
    ]);
    for quota in quotas {
        table.row([
            name(&quota.user, quota.default_user),
            name(&quota.client_id, quota.default_client_id),
            rate(quota.produce_bytes_per_second),
            rate(quota.consume_bytes_per_second),
        ]);
    }
    table.to_string()
}
