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
    // Otherwise the groups belong to `--operation`.
    let readable_groups = if grants.read.is_empty() && grants.consume.is_empty() { &[] } else { groups };
    let all = allow(principal, PRODUCER, ResourceType::Topic, &grants.produce)
        .chain(allow(principal, CONSUMER, ResourceType::Topic, &grants.read))
        .chain(allow(principal, CONSUMER, ResourceType::Topic, &grants.consume))
        .chain(allow(principal, &[Operation::Read], ResourceType::Group, readable_groups))
        .chain(grants.redrive.iter().flat_map(|queue| redrive(principal, queue)));
    all.collect::<BTreeSet<_>>().into_iter().collect()
}

/// Notes that the command allows no group.
pub(crate) fn warn_of_groups(grants: &GrantArgs, named: &[NamePattern]) {
    if named.is_empty() && !grants.read.is_empty() {
        print::note("note: --read allows no consumer group by itself; most Kafka consumers need --group");
    }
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
    fn a_consumer_may_use_only_the_named_groups() {
        let groups = |produce: &[&str], consume: &[&str], groups: &[&str]| -> Vec<String> {
            let [produce, consume, groups]: [Vec<_>; 3] = [produce, consume, groups]
                .map(|names| names.iter().map(|name| NamePattern::literal(name)).collect());
            let grants = GrantArgs { produce, read: Vec::new(), consume, redrive: Vec::new() };
            let acls = acls("User:app", &grants, &groups).into_iter();
            acls.filter(|acl| acl.resource_type == ResourceType::Group).map(|acl| acl.resource_name).collect()
        };
        assert!(groups(&["orders"], &[], &[]).is_empty());
        assert_eq!(groups(&[], &["jobs"], &["mine"]), ["mine"]);
        assert_eq!(groups(&[], &["*"], &["mine"]), ["mine"]);
    }
}
