//! The source's ACLs that a mirror's clients need, and their copy on request.

use super::client::SourceClient;
use super::{Manager, refusal};
use crate::Context;
use crate::api::{Plan, ROWS_MAX};
use crate::source::{check_code, within};
use flumen_engine::metadata::MetadataView;
use flumen_engine::security::SecurityChange;
use flumen_io::IoBackend;
use flumen_kafka::source::DescribeAcls;
use flumen_model::security::{Acl, AclFilter, Operation, PatternType, Permission, ResourceType, WILDCARD};
use flumen_model::{Code, Result};
use std::collections::BTreeSet;

const ACLS_PER_CHANGE: usize = 200;
const ALL_USERS: &str = "User:*";

/// All ACLs of the source.
pub(super) async fn list<B: IoBackend>(client: &SourceClient<B>) -> Result<Vec<Acl>> {
    let (error, acls) = client.call(None, &DescribeAcls).await?;
    if error == Code::SecurityDisabled.kafka() {
        return Err(refusal(
            "failed to read the ACLs: the source has no authorizer, and so no ACLs; leave out --acls and \
             --follow-acls",
        ));
    }
    check_code(error, "Describe on the cluster")
        .map(|()| acls)
        .map_err(|error| within("failed to read the ACLs", error))
}

/// The resources that a mirror's clients use. Rights to administer the cluster stay behind.
pub(super) struct Scope<'a, B: IoBackend> {
    client: &'a SourceClient<B>,
    topics: BTreeSet<String>,
    groups: BTreeSet<String>,
    /// This cluster's topics that the mirror does not select.
    other_topics: BTreeSet<String>,
}

impl<'a, B: IoBackend> Scope<'a, B> {
    pub(super) async fn read(context: &Context<B>, client: &'a SourceClient<B>) -> Result<Self> {
        let topics = BTreeSet::from_iter(client.metadata().await?.topics.into_iter().map(|topic| topic.name));
        let mut groups = BTreeSet::new();
        if client.groups.may_match() {
            for broker in client.source.brokers() {
                let names = client.groups(broker).await?.into_iter().map(|group| group.name);
                groups.extend(names.filter(|name| client.matches_group(name)));
            }
        }
        let view = context.view()?;
        let local = view.topics().map(|topic| topic.name.to_string());
        let other_topics = local.filter(|name| !client.matches_topic(name)).collect();
        Ok(Scope { client, topics, groups, other_topics })
    }

    /// Whether an ACL is about such a resource.
    pub(super) fn contains(&self, acl: &Acl) -> bool {
        let name = &acl.resource_name;
        let is_prefixed = acl.pattern_type == PatternType::Prefixed;
        let covers = |names: &BTreeSet<String>| {
            name == WILDCARD
                || names.range(name.clone()..).next().is_some_and(|first| acl.matches_name(first))
        };
        match acl.resource_type {
            ResourceType::Topic => {
                covers(&self.topics)
                    || self.client.matches_topic(name)
                    || is_prefixed && !covers(&self.other_topics) && self.client.topics.may_match_from(name)
            }
            ResourceType::Group => {
                covers(&self.groups)
                    || self.client.matches_group(name)
                    || is_prefixed && self.client.groups.may_match_from(name)
            }
            ResourceType::TransactionalId => true,
            _ => acl.operation == Operation::IdempotentWrite,
        }
    }

    /// Whether an ACL applies to a topic of this cluster that the mirror does not select.
    pub(super) fn covers_other_topic(&self, acl: &Acl) -> bool {
        // A wildcard sorts before every valid name.
        let first = self.other_topics.range(acl.resource_name.clone()..).next();
        acl.resource_type == ResourceType::Topic && first.is_some_and(|name| acl.matches_name(name))
    }

    /// A copied wildcard also covers other resources, so it must not come without their denials.
    pub(super) fn needs(&self, acl: &Acl) -> bool {
        self.contains(acl)
            || acl.permission == Permission::Deny
                && matches!(acl.resource_type, ResourceType::Topic | ResourceType::Group)
    }

    /// The source's ACLs that the clients need, and that this cluster lacks.
    pub(super) fn missing(&self, view: &MetadataView, listed: &[Acl]) -> MissingAcls {
        let existing = BTreeSet::from_iter(view.security().acls(&AclFilter::default()));
        MissingAcls::of(
            listed.iter().filter(|acl| !existing.contains(acl) && self.needs(acl)).cloned().collect(),
        )
    }
}

pub(super) struct MissingAcls {
    /// The ACLs that can be copied, in the order in which they are added: the denials first.
    pub(super) valid: Vec<Acl>,
    /// Why each of the others cannot be copied.
    pub(super) problems: Vec<String>,
}

impl MissingAcls {
    fn of(mut acls: Vec<Acl>) -> MissingAcls {
        let mut problems = Vec::new();
        for invalid in Vec::from_iter(acls.extract_if(.., |acl| acl.validate().is_err())) {
            // Without its denial, a right could be wider here than at the source.
            let limited = acls.extract_if(.., |acl| may_limit(&invalid, acl)).count();
            let others =
                if limited > 0 { format!(", and the {limited} that it limits") } else { String::new() };
            problems.extend(invalid.validate().err().map(|error| {
                format!(
                    "failed to copy the ACL `{}`{others}: {}; replace it at the source",
                    describe(&invalid),
                    error.message
                )
            }));
        }
        acls.sort_by(|one, other| (one.permission, one).cmp(&(other.permission, other)));
        MissingAcls { valid: acls, problems }
    }

    /// For a copy that is made only once.
    pub(super) fn all_or_none(self) -> Result<Vec<Acl>> {
        self.problems.first().map_or(Ok(self.valid), |problem| Err(refusal(problem)))
    }
}

/// Whether the first ACL may deny something that the second allows.
fn may_limit(denial: &Acl, right: &Acl) -> bool {
    (denial.permission, right.permission) == (Permission::Deny, Permission::Allow)
        && denial.resource_type == right.resource_type
        && (denial.matches_name(&right.resource_name) || right.matches_name(&denial.resource_name))
        && (denial.principal == right.principal
            || [denial, right].iter().any(|acl| acl.principal == ALL_USERS))
}

/// Whether an ACL allows or denies writing to a topic.
pub(super) fn is_about_writing(acl: &Acl, topic: &str) -> bool {
    acl.resource_type == ResourceType::Topic
        && matches!(acl.operation, Operation::Write | Operation::All)
        && acl.matches_name(topic)
}

/// Whether these ACLs let any user write to a topic.
pub(super) fn allows_writing(acls: &[&Acl], topic: &str) -> bool {
    let (rights, denials): (Vec<&Acl>, Vec<&Acl>) = acls
        .iter()
        .filter(|acl| is_about_writing(acl, topic))
        .partition(|acl| acl.permission == Permission::Allow);
    let is_denied = |right: &Acl| {
        denials.iter().any(|denial| {
            denial.host == WILDCARD
                && [right.principal.as_str(), ALL_USERS].contains(&denial.principal.as_str())
        })
    };
    !rights.into_iter().all(is_denied)
}

pub(super) fn check_security<B: IoBackend>(context: &Context<B>) -> Result<()> {
    context.view()?.security().mode().map(drop).ok_or_else(|| {
        refusal("this cluster has no security, so it cannot have ACLs or users; see `flumen security init`")
    })
}

pub(super) fn describe(acl: &Acl) -> String {
    let Acl { resource_type, resource_name, pattern_type, principal, host, operation, permission } = acl;
    format!(
        "{permission} {principal:.250} from {host:.50}: {operation} on {pattern_type} {resource_type} \
         {resource_name:.250}"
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
    let _turn = manager.take_turn().await?;
    let client = manager.client();
    client.disconnect();
    let acls = async {
        let listed = list(&client).await?;
        Scope::read(&manager.context, &client).await?.missing(&manager.context.view()?, &listed).all_or_none()
    }
    .await
    .map_err(|error| refusal(error.message))?;
    if !dry_run {
        check_security(&manager.context)?;
        super::security::claim_acls(&manager.context, manager.id, &acls).await?;
        add(&manager.context, &acls).await?;
    }
    Ok(Plan { acls: preview(&acls), ..Plan::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(permission: Permission, user: &str, topic: &str, host: &str) -> Acl {
        Acl {
            resource_type: ResourceType::Topic,
            resource_name: topic.into(),
            pattern_type: PatternType::Literal,
            principal: format!("User:{user}"),
            host: host.into(),
            operation: Operation::Write,
            permission,
        }
    }

    #[test]
    fn an_invalid_acl_holds_back_only_the_rights_that_it_may_deny() {
        let unrelated =
            [write(Permission::Allow, "bob", "a", "*"), write(Permission::Allow, "ann", "b", "*")];
        let others = [
            write(Permission::Deny, "ann", "a", "10.0.0.0/8"),
            write(Permission::Allow, "ann", "*", "*"),
            write(Permission::Allow, "*", "a", "*"),
            write(Permission::Allow, "bob", "a", "app.example"),
        ];
        let missing = MissingAcls::of([&unrelated[..], &others].concat());
        assert_eq!((&missing.valid[..], missing.problems.len()), (&unrelated[..], 2));
        assert!(missing.all_or_none().unwrap_err().message.contains("and the 2 that it limits"));
    }

    #[test]
    fn a_denial_ends_writing_only_if_it_covers_every_writer() {
        let right = write(Permission::Allow, "ann", "a", "*");
        for (user, host, is_allowed) in
            [("bob", "*", true), ("ann", "::1", true), ("ann", "*", false), ("*", "*", false)]
        {
            assert_eq!(allows_writing(&[&right, &write(Permission::Deny, user, "*", host)], "a"), is_allowed);
        }
        assert!(!allows_writing(&[&right], "b"));
    }
}
