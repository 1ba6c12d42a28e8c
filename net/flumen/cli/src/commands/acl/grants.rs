//! The ACLs that `--produce`, `--read`, `--consume` and `--redrive` stand for.

use crate::args::acl::{GrantArgs, NamePattern};
use crate::print;
use flumen_model::node::topic::DEAD_LETTER_PREFIX;
use flumen_model::node::topic::REDRIVE_GROUP_PREFIX;
use flumen_model::security::{Acl, Operation, PatternType, ResourceType, WILDCARD};
use std::collections::BTreeSet;

/// Write on any topic also allows an idempotent producer. Create is for producers that rely on auto-creation,
/// as with `kafka-acls --producer`.
const PRODUCER: &[Operation] = &[Operation::Write, Operation::Create, Operation::DescribeConfigs];
const CONSUMER: &[Operation] = &[Operation::Read, Operation::DescribeConfigs];

/// The ACLs of a principal that produces and consumes.
pub(crate) fn acls(principal: &str, grants: &GrantArgs, groups: &[NamePattern]) -> Vec<Acl> {
    let mut readable_groups = implied_groups(grants, groups);
    // Otherwise the groups belong to `--operation`.
    if !grants.read.is_empty() || !grants.consume.is_empty() {
        readable_groups.extend_from_slice(groups);
    }
    let all = allow(principal, PRODUCER, ResourceType::Topic, &grants.produce)
        .chain(allow(principal, CONSUMER, ResourceType::Topic, &grants.read))
        .chain(allow(principal, CONSUMER, ResourceType::Topic, &grants.consume))
        .chain(allow(principal, &[Operation::Read], ResourceType::Group, &readable_groups))
        .chain(grants.redrive.iter().flat_map(|queue| redrive(principal, queue)));
    all.collect::<BTreeSet<_>>().into_iter().collect()
}

/// The groups that `--consume` allows besides the named ones.
fn implied_groups(grants: &GrantArgs, named: &[NamePattern]) -> Vec<NamePattern> {
    match named {
        _ if grants.consume.is_empty() => Vec::new(),
        // Many clients generate their group id.
        [] => vec![NamePattern::literal(WILDCARD)],
        // A queue's workers belong to the group with its name. The wildcard would undo the restriction.
        _ => grants.consume.iter().filter(|topic| topic.name != WILDCARD).cloned().collect(),
    }
}

/// Warns if the command allows more groups than it seems to, or none.
pub(crate) fn warn_of_groups(grants: &GrantArgs, named: &[NamePattern]) {
    if named.is_empty() && grants.read.is_empty() {
        return;
    }
    if named.is_empty() && grants.consume.is_empty() {
        print::note("note: --read allows no consumer group by itself; most Kafka consumers need --group");
    }
    for group in implied_groups(grants, named) {
        if named.iter().any(|named| covers(named, &group)) {
            continue;
        }
        let asterisk = if group.pattern_type == PatternType::Prefixed { "*" } else { "" };
        print::note(&format!(
            "warning: --consume also allows the group {}{asterisk}, and the group with a queue's name can \
             delete its jobs; --read allows only the groups of --group, and `flumen acl delete` revokes \
             this one",
            group.name
        ));
    }
}

/// Whether `outer` matches every name that `inner` matches.
fn covers(outer: &NamePattern, inner: &NamePattern) -> bool {
    let is_prefix = outer.pattern_type == PatternType::Prefixed && inner.name.starts_with(&outer.name);
    is_prefix || outer == inner || outer.name == WILDCARD
}

fn redrive(principal: &str, queue: &NamePattern) -> Vec<Acl> {
    let prefix = |name: &str| NamePattern { name: name.to_owned(), pattern_type: PatternType::Prefixed };
    let dead_letters = match queue.name.as_str() {
        WILDCARD => prefix(DEAD_LETTER_PREFIX),
        name => NamePattern { name: format!("{DEAD_LETTER_PREFIX}{name}"), ..*queue },
    };
    let read_and_delete = [Operation::Read, Operation::Delete];
    allow(
        principal,
        &[Operation::Write, Operation::DescribeConfigs],
        ResourceType::Topic,
        std::slice::from_ref(queue),
    )
    .chain(allow(principal, &read_and_delete, ResourceType::Topic, &[dead_letters]))
    .chain(allow(principal, &read_and_delete, ResourceType::Group, &[prefix(REDRIVE_GROUP_PREFIX)]))
    .collect()
}

/// The ACLs of a transactional producer.
pub(crate) fn transactional(principal: &str, ids: &[NamePattern]) -> impl Iterator<Item = Acl> {
    allow(principal, &[Operation::Write], ResourceType::TransactionalId, ids)
}

/// One ACL for each name and operation.
pub(super) fn allow(
    principal: &str,
    operations: &[Operation],
    resource_type: ResourceType,
    names: &[NamePattern],
) -> impl Iterator<Item = Acl> {
    names.iter().flat_map(move |pattern| {
        operations.iter().map(move |operation| Acl {
            pattern_type: pattern.pattern_type,
            ..Acl::allow(principal, *operation, resource_type, &pattern.name)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consumer_may_use_any_group_unless_groups_are_given() {
        let groups = |produce: &[&str], consume: &[&str], groups: &[&str]| -> Vec<String> {
            let [produce, consume, groups]: [Vec<_>; 3] = [produce, consume, groups]
                .map(|names| names.iter().map(|name| NamePattern::literal(name)).collect());
            let grants = GrantArgs { produce, read: Vec::new(), consume, redrive: Vec::new() };
            let acls = acls("User:app", &grants, &groups).into_iter();
            acls.filter(|acl| acl.resource_type == ResourceType::Group).map(|acl| acl.resource_name).collect()
        };
        assert!(groups(&["orders"], &[], &[]).is_empty());
        assert_eq!(groups(&[], &["jobs"], &[]), ["*"]);
        assert_eq!(groups(&[], &["jobs"], &["mine"]), ["jobs", "mine"]);
        assert_eq!(groups(&[], &["*"], &["mine"]), ["mine"]);
    }
}
