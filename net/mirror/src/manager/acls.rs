//! The source's ACLs that a mirror's clients need, and their copy on request.

use super::client::SourceClient;
use super::{Manager, refusal};
use crate::Context;
use crate::api::{Plan, ROWS_MAX};
use crate::source::{check_code, within};
use flumen_engine::security::SecurityChange;
use flumen_io::IoBackend;
use flumen_kafka::source::DescribeAcls;
use flumen_model::Result;
use flumen_model::security::{Acl, AclFilter, Operation, Permission, ResourceType};
use std::collections::BTreeSet;

const ACLS_PER_CHANGE: usize = 200;

/// All ACLs of the source.
pub(super) async fn list<B: IoBackend>(client: &SourceClient<B>) -> Result<Vec<Acl>> {
    let (error, acls) = client.call(None, &DescribeAcls).await?;
    check_code(error, "Describe on the cluster")
        .map(|()| acls)
        .map_err(|error| within("failed to read the ACLs", error))
}

/// Those of `acls` that the mirror's clients need, and that this cluster lacks. Rights to administer the cluster stay behind.
pub(super) async fn missing<B: IoBackend>(
    context: &Context<B>,
    client: &SourceClient<B>,
    mut acls: Vec<Acl>,
) -> Result<Vec<Acl>> {
    let topics = BTreeSet::from_iter(client.metadata().await?.topics.into_iter().map(|topic| topic.name));
    let mut groups = BTreeSet::new();
    for broker in client.source.brokers().into_iter().filter(|_| !client.mirror.source.groups.is_empty()) {
        groups.extend(
            client
                .groups(broker)
                .await?
                .into_iter()
                .map(|group| group.name)
                .filter(|name| client.matches_group(name)),
        );
    }
    let view = context.view()?;
    let existing = BTreeSet::from_iter(view.security().acls(&AclFilter::default()));
    acls.retain(|acl| {
        let name = &acl.resource_name;
        // A copied wildcard also covers other resources, so it must not come without their denials.
        let is_general = name == "*" || acl.permission == Permission::Deny;
        let covers = |names: &BTreeSet<String>| {
            is_general || names.range(name.clone()..).next().is_some_and(|first| acl.matches_name(first))
        };
        let is_needed = match acl.resource_type {
            ResourceType::Topic => covers(&topics) || client.matches_topic(name),
            ResourceType::Group => covers(&groups) || client.matches_group(name),
            ResourceType::TransactionalId => true,
            _ => acl.operation == Operation::IdempotentWrite,
        };
        is_needed && !existing.contains(acl)
    });
    acls.iter().try_for_each(|acl| {
        acl.validate()
            .map_err(|error| within(format_args!("failed to copy the ACL `{}`", describe(acl)), error))
    })?;
    // The denials are added first.
    acls.sort_by(|one, other| (one.permission, one).cmp(&(other.permission, other)));
    Ok(acls)
}

pub(super) fn check_security<B: IoBackend>(context: &Context<B>) -> Result<()> {
    context.view()?.security().mode().map(drop).ok_or_else(|| {
        refusal("this cluster has no security, so it cannot have ACLs or users; see `flumen security init`")
    })
}

fn describe(acl: &Acl) -> String {
    let Acl { resource_type, resource_name, pattern_type, principal, host, operation, permission } = acl;
    format!(
        "{permission} {principal:.250} from {host:.50}: {operation} on {pattern_type} {resource_type} {resource_name:.250}"
    )
}

pub(super) fn preview(acls: &[Acl]) -> Vec<String> {
    let more = (acls.len() > ROWS_MAX).then(|| format!("and {} more", acls.len() - ROWS_MAX));
    acls.iter().take(ROWS_MAX).map(describe).chain(more).collect()
}

pub(super) async fn add<B: IoBackend>(context: &Context<B>, acls: &[Acl]) -> Result<()> {
    for some in acls.chunks(ACLS_PER_CHANGE) {
        context.controller()?.change_security(SecurityChange::CreateAcls(some.to_vec())).await?;
    }
    Ok(())
}

pub(super) async fn copy<B: IoBackend>(manager: &Manager<B>, dry_run: bool) -> Result<Plan> {
    let (_turn, client) = (manager.take_turn().await?, manager.client());
    client.disconnect();
    let acls = async { missing(&manager.context, &client, list(&client).await?).await }
        .await
        .map_err(|error| refusal(error.message))?;
    if !dry_run {
        check_security(&manager.context)?;
        super::security::claim_acls(&manager.context, manager.id, &acls).await?;
        add(&manager.context, &acls).await?;
    }
    Ok(Plan { acls: preview(&acls), ..Plan::default() })
}
