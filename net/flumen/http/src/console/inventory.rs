//! The console's lists of nodes, members, settings, transactions, users and ACLs, as JSON.

use super::Console;
use super::viewer::Viewer;
use crate::probe::Probe;
use flumen_access::Resource::{Group, Topic, TransactionalId};
use flumen_admin::monitor::Sample;
use flumen_admin::node_client::NodeClient;
use flumen_model::Result;
use flumen_model::node::topic::{Source, TopicSettings};
use flumen_model::security::Operation::Describe;
use flumen_wire::node::{
    DescribeMembersReply, DescribeTransactionRequest, ListAclsRequest, ListTransactionsRequest,
    ListUsersRequest,
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Each takes a request to the coordinator.
const TRANSACTIONS_MAX: usize = 100;

pub(super) fn nodes(console: &Console, sample: &Sample, probe: &Probe) -> Value {
    let mut drives = BTreeMap::<_, Vec<_>>::new();
    for node in &sample.cluster.nodes {
        for (shard, status) in node.shards.iter().enumerate() {
            drives.entry((node.node, status["directory"].as_str())).or_default().push((shard, status));
        }
    }
    let drives = drives.into_iter().map(|((node, directory), shards)| {
        let state = shards.iter().find_map(|(_, status)| {
            let is_full = status["full"] == true;
            let is_slow = status["cluster"]["drive_slow"] == true;
            status["offline"].as_str().or(is_full.then_some("full")).or(is_slow.then_some("slow"))
        });
        json!({
            "node": node,
            "directory": directory,
            "state": state,
            "shards": Vec::from_iter(shards.iter().map(|(shard, _)| shard)),
            "disk": sample.disk(node, shards[0].0),
        })
    });
    let own = json!({ "native": probe.address, "kafka": console.kafka_listeners });
    json!({ "status": sample.cluster, "drives": Value::from_iter(drives), "own": own })
}

pub(super) fn members(group: DescribeMembersReply, viewer: &Viewer) -> Value {
    let members = group.members.into_iter().map(|mut member| {
        member.assignment.retain(|(topic, _)| viewer.may(Describe, Topic(topic)));
        json!({
            "id": member.id,
            "instance": member.instance,
            "client_id": member.client_id,
            "address": member.host.trim_start_matches('/'),
            "assignment": member.assignment,
        })
    });
    json!({
        "state": group.state,
        "protocol": group.protocol,
        "assignor": group.assignor,
        "count": group.count,
        "members": Value::from_iter(members),
    })
}

/// A topic's own settings, and the defaults that affect it.
pub(super) fn settings(console: &Console, set: &[(String, String)]) -> Option<Value> {
    // The node reports its configured defaults among the topic's settings.
    let own = set
        .iter()
        .filter(|(key, value)| !console.topic_defaults.pairs().any(|one| one.0 == key && one.1 == *value));
    let own = TopicSettings::default().altered(own.map(|(key, value)| (&**key, &**value))).ok()?;
    let mut all = own.effective_over(&console.topic_defaults, &console.limits);
    all.retain(|one| {
        one.source == Source::Topic || (one.has_effect && (own.is_queue() || !one.key.starts_with("queue.")))
    });
    all.sort_by_key(|one| one.source as u8);
    let rows = all.iter().map(|one| {
        let source = format!("{:?}", one.source);
        json!({ "key": one.key, "value": one.value, "source": source, "about": one.about })
    });
    Some(rows.collect())
}

/// The oldest come first, because they hold back `read_committed` consumers.
pub(super) fn open_transactions(client: &mut NodeClient, viewer: &Viewer) -> Result<Value> {
    let mut open = Vec::new();
    let mut after = Some(String::new());
    while let Some(last) = after {
        let page = client.call_node(&ListTransactionsRequest { after: last })?.transactions;
        after = page.last().map(|last| last.id.clone());
        open.extend(
            page.into_iter()
                .filter(|one| one.started.is_some() && viewer.may(Describe, TransactionalId(&one.id))),
        );
    }
    open.sort_by_key(|one| one.started);
    let rows = open.iter().take(TRANSACTIONS_MAX).map(|one| {
        let mut reply = client.call_node(&DescribeTransactionRequest { id: one.id.clone() })?;
        reply.partitions.retain(|(topic, _)| viewer.may(Describe, Topic(topic)));
        reply.groups.retain(|group| viewer.may(Describe, Group(group)));
        Ok(json!({
            "id": one.id,
            "state": one.status.name(),
            "age_ms": one.age_ms,
            "timeout_ms": one.timeout_ms,
            "topics": BTreeSet::from_iter(reply.partitions.iter().map(|(topic, _)| topic)),
            "partitions": reply.partitions.len(),
            "groups": reply.groups,
        }))
    });
    Ok(json!({ "transactions": rows.collect::<Result<Value>>()?, "count": open.len() }))
}

pub(super) fn users_and_acls(client: &mut NodeClient) -> Result<Value> {
    let reply = client.call_node(&ListUsersRequest {})?;
    let mut logins =
        BTreeMap::from_iter(reply.super_users.iter().map(|principal| (principal.clone(), Vec::new())));
    for user in &reply.users {
        logins.insert(
            format!("User:{}", user.name),
            user.credentials.iter().map(|(mechanism, _)| mechanism.name()).collect(),
        );
    }
    let users = logins.iter().map(|(principal, logins)| {
        let is_super = reply.super_users.contains(principal);
        json!({ "principal": principal, "logins": logins, "is_super": is_super })
    });
    let acls =
        client.call_node(&ListAclsRequest { filter: Default::default() })?.acls.into_iter().map(|acl| {
            json!({
                "principal": acl.principal,
                "permission": acl.permission.name(),
                "operation": acl.operation.name(),
                "resource": acl.resource_type.name(),
                "name": acl.resource_name,
                "pattern": acl.pattern_type.name(),
                "host": acl.host,
            })
        });
    Ok(json!({ "users": Value::from_iter(users), "acls": Value::from_iter(acls) }))
}
