//! `flumen acl`: adds, lists and deletes ACLs.

pub(super) mod grants;
mod subjects;

use crate::args::acl::{AclCommand, AclFilterArgs, AddAclArgs, NamePattern};
use crate::print::table::{Align, Table};
use crate::print::{self, OutputFormat, units};
use flumen_admin::node_client::NodeClient;
use flumen_client::Servers;
use flumen_model::security::*;
use flumen_model::{Code, Error, Result};
use flumen_wire::node::{CreateAclsRequest, DeleteAclsRequest, ListAclsRequest};
use serde::Serialize;

/// An ACL in the output.
#[derive(Serialize)]
pub(super) struct AclRow {
    principal: String,
    permission: &'static str,
    operation: &'static str,
    resource_type: &'static str,
    resource_name: String,
    pattern_type: &'static str,
    host: String,
}

#[derive(Serialize)]
struct AclList {
    acls: Vec<AclRow>,
}

pub(super) fn run(command: &AclCommand, servers: &Servers, output: OutputFormat) -> Result<()> {
    let (acls, action) = match command {
        AclCommand::Add(args) => (add(args, servers)?, Some("added")),
        AclCommand::List(args) => {
            let mut filter = filter(args);
            if filter.pattern == PatternFilter::Exact(PatternType::Literal) {
                filter.pattern = PatternFilter::Match;
            }
            (list(filter, servers)?, None)
        }
        AclCommand::Delete { filter: args, dry_run: true, .. } => {
            (list(filter(args), servers)?, Some("would delete"))
        }
        AclCommand::Delete { filter: args, .. } => (delete(args, servers)?, Some("deleted")),
    };
    output.print(&AclList { acls: rows(acls) }, |list| match action {
        Some(action) => summary(action, &list.acls),
        None => table(&list.acls),
    });
    Ok(())
}

fn add(args: &AddAclArgs, servers: &Servers) -> Result<Vec<Acl>> {
    let reads = !args.grants.read.is_empty() || !args.grants.consume.is_empty();
    if args.operations.is_empty() && !reads && !args.groups.is_empty() {
        return Err(Error::new(Code::InvalidRequest, "--group needs --operation, --read or --consume"));
    }
    let mut node_client = NodeClient::connect(servers)?;
    let mut principals = args.principals.clone();
    for other in args.principals.iter().flat_map(|typed| subjects::alternatives(&mut node_client, typed)) {
        // An allow must not reach a principal that the operator did not name.
        match args.deny {
            true => principals.push(other),
            false => print::note(&format!(
                "note: ACLs match exactly, and a certificate with this subject may be {other}"
            )),
        }
    }
    for path in &args.certificates {
        principals.push(subjects::of_certificate(&mut node_client, path)?);
    }
    let request = CreateAclsRequest { acls: new_acls(args, &principals) };
    node_client.call_node(&request)?;
    grants::warn_of_groups(&args.grants, &args.groups);
    Ok(request.acls)
}

fn new_acls(args: &AddAclArgs, principals: &[String]) -> Vec<Acl> {
    let cluster: Vec<_> = args.cluster.then(|| NamePattern::literal(CLUSTER_NAME)).into_iter().collect();
    let resources = [
        (ResourceType::Topic, &args.topics),
        (ResourceType::Group, &args.groups),
        (ResourceType::TransactionalId, &args.transactional_ids),
        (ResourceType::Cluster, &cluster),
    ];
    let mut acls = Vec::new();
    for principal in principals {
        acls.extend(grants::acls(principal, &args.grants, &args.groups));
        for (resource_type, names) in resources {
            acls.extend(grants::allow(principal, &args.operations, resource_type, names));
        }
    }
    let permission = if args.deny { Permission::Deny } else { Permission::Allow };
    acls.into_iter().map(|acl| Acl { permission, host: args.host.clone(), ..acl }).collect()
}

fn list(filter: AclFilter, servers: &Servers) -> Result<Vec<Acl>> {
    Ok(NodeClient::connect(servers)?.call_node(&ListAclsRequest { filter })?.acls)
}

fn delete(args: &AclFilterArgs, servers: &Servers) -> Result<Vec<Acl>> {
    let mut node_client = NodeClient::connect(servers)?;
    let filter = filter(args);
    let deleted = node_client.call_node(&DeleteAclsRequest { filter: filter.clone() })?.acls;
    for other in filter
        .principal
        .iter()
        .flat_map(|typed| subjects::alternatives(&mut node_client, typed))
        .collect::<Vec<_>>()
    {
        let filter = AclFilter { principal: Some(other.clone()), ..filter.clone() };
        if node_client.call_node(&ListAclsRequest { filter }).is_ok_and(|reply| !reply.acls.is_empty()) {
            print::note(&format!(
                "note: the ACLs of {other}, which may be the same certificate, were not deleted"
            ));
        }
    }
    if filter.resource_name.is_some() {
        // A revocation that a wildcard or prefix defeats must not look complete. The caller may have deleted
        // its own right to list.
        let filter = AclFilter { pattern: PatternFilter::Match, ..filter };
        let left = node_client.call_node(&ListAclsRequest { filter }).map_or(Vec::new(), |reply| reply.acls);
        if !left.is_empty() {
            print::note(&format!(
                "note: these ACLs still apply to that name:\n{}",
                table(&rows(left)).trim_end()
            ));
        }
    }
    Ok(deleted)
}

/// Selects by the exact name and pattern type.
fn filter(args: &AclFilterArgs) -> AclFilter {
    let named = [
        (ResourceType::Topic, &args.topic),
        (ResourceType::Group, &args.group),
        (ResourceType::TransactionalId, &args.transactional_id),
    ];
    let named = named.into_iter().find_map(|(resource_type, name)| Some((resource_type, name.as_ref()?)));
    AclFilter {
        resource_type: named
            .map(|(resource_type, _)| resource_type)
            .or(args.cluster.then_some(ResourceType::Cluster)),
        resource_name: named.map(|(_, pattern)| pattern.name.clone()),
        pattern: named.map_or(PatternFilter::Any, |(_, pattern)| PatternFilter::Exact(pattern.pattern_type)),
        principal: args.principal.clone(),
        host: args.host.clone(),
        operation: args.operation,
        permission: args.allow.then_some(Permission::Allow).or(args.deny.then_some(Permission::Deny)),
    }
}

/// The ACLs, sorted by principal and then by resource.
pub(super) fn rows(mut acls: Vec<Acl>) -> Vec<AclRow> {
    acls.sort_by(|a, b| (&a.principal, a).cmp(&(&b.principal, b)));
    acls.dedup();
    let row = |acl: Acl| AclRow {
        principal: acl.principal,
        permission: acl.permission.name(),
        operation: acl.operation.name(),
        resource_type: acl.resource_type.name(),
        resource_name: acl.resource_name,
        pattern_type: acl.pattern_type.name(),
        host: acl.host,
    };
    acls.into_iter().map(row).collect()
}

/// A line such as `added 2 ACLs`, and their table.
pub(super) fn summary(action: &str, acls: &[AclRow]) -> String {
    let table = if acls.is_empty() { String::new() } else { table(acls) };
    format!("{action} {}\n{table}", units::counted(acls.len() as u64, "ACL"))
}

pub(super) fn table(acls: &[AclRow]) -> String {
    let columns = ["PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "NAME", "PATTERN", "HOST"];
    let mut table = Table::new(&columns.map(|title| (title, Align::Left)));
    for acl in acls {
        let AclRow { principal, resource_name, host, .. } = acl;
        let cells = [
            principal,
            acl.permission,
            acl.operation,
            acl.resource_type,
            resource_name,
            acl.pattern_type,
            host,
        ];
        table.row(cells.map(str::to_owned));
    }
    table.to_string()
}
