//! The rounds by which a standby follows its source's ACLs, users and quotas. The metadata has a digest of each entry that
//! the mirror has created. An entry that an operator has created or changed here has another, so the mirror leaves it alone.

use super::client::SourceClient;
use super::{Manager, acls, refusal};
use crate::Context;
use crate::source::{check_code, only, within};
use flumen_engine::metadata::{Command, MetadataView, MirrorChange, MirrorId};
use flumen_engine::security::SecurityChange;
use flumen_io::IoBackend;
use flumen_io::local::ScanPacer;
use flumen_kafka::source::{DescribeConfigs, MIRROR_USERS, ResourceKind};
use flumen_model::Result;
use flumen_model::security::{Acl, AclFilter, PatternFilter, Permission, ResourceType};
use siphasher::sip::SipHasher24;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

const DIGESTS_PER_CHANGE: usize = 2000;

/// The changes that create one entry each, by their digests.
type Entries = BTreeMap<u64, SecurityChange>;

fn digest(entry: &SecurityChange) -> u64 {
    SipHasher24::new().hash(&Command::Security(entry.clone()).encode())
}

fn of_acl(acl: &Acl) -> SecurityChange {
    SecurityChange::CreateAcls(vec![acl.clone()])
}

async fn by_digest<B: IoBackend>(context: &Context<B>, all: impl Iterator<Item = SecurityChange>) -> Entries {
    let (mut pacer, mut entries) = (ScanPacer::new(context.backend()), Entries::new());
    for entry in all {
        entries.insert(digest(&entry), entry);
        pacer.pause().await;
    }
    entries
}

/// What a user or a rate is called. An entry with the same name and another value replaces it.
fn name_of(entry: &SecurityChange) -> Option<String> {
    match entry {
        SecurityChange::AlterUser { name, .. } => Some(format!("user {name}")),
        SecurityChange::AlterQuota { entity, rates } => {
            Some(format!("quota {:?} of {entity:?}", rates.first()?.0))
        }
        _ => None,
    }
}

/// The change that removes an entry. `DeleteUser` would also remove ACLs and quotas that are not the mirror's.
fn removal(entry: &SecurityChange) -> SecurityChange {
    match entry.clone() {
        SecurityChange::AlterUser { name, upsert, .. } => SecurityChange::AlterUser {
            name,
            upsert: Vec::new(),
            delete: upsert.iter().map(|one| one.mechanism).collect(),
            must_be_new: false,
        },
        SecurityChange::AlterQuota { entity, rates } => SecurityChange::AlterQuota {
            entity,
            rates: rates.iter().map(|(kind, _)| (*kind, None)).collect(),
        },
        SecurityChange::CreateAcls(mut acls) => {
            let acl = acls.remove(0);
            SecurityChange::DeleteAcls(AclFilter {
                resource_type: Some(acl.resource_type),
                resource_name: Some(acl.resource_name),
                pattern: PatternFilter::Exact(acl.pattern_type),
                principal: Some(acl.principal),
                host: Some(acl.host),
                operation: Some(acl.operation),
                permission: Some(acl.permission),
            })
        }
        _ => unreachable!("an entry is an ACL, a user or a rate"),
    }
}

/// The change that turns a user or a rate into another of the same name.
fn replacement(old: &SecurityChange, new: &SecurityChange) -> SecurityChange {
    match (removal(old), new.clone()) {
        (SecurityChange::AlterUser { mut delete, .. }, SecurityChange::AlterUser { name, upsert, .. }) => {
            delete.retain(|mechanism| upsert.iter().all(|kept| kept.mechanism != *mechanism));
            SecurityChange::AlterUser { name, upsert, delete, must_be_new: false }
        }
        (_, new) => new,
    }
}

/// Stores entries as the mirror's. That precedes their creation, so that no crash leaves a right that is never revoked.
async fn claim<B: IoBackend>(context: &Context<B>, mirror: MirrorId, digests: &[u64]) -> Result<()> {
    for some in digests.chunks(DIGESTS_PER_CHANGE).filter(|_| context.has_options()) {
        context.change(MirrorChange::Entries(mirror, some.to_vec(), Vec::new())).await?;
    }
    Ok(())
}

pub(super) async fn claim_acls<B: IoBackend>(
    context: &Context<B>,
    mirror: MirrorId,
    acls: &[Acl],
) -> Result<()> {
    claim(context, mirror, &Vec::from_iter(by_digest(context, acls.iter().map(of_acl)).await.into_keys()))
        .await
}

/// The version of a Flumen source's security tables and their users and quotas, unless the version is no newer than `known`.
async fn read_users<B: IoBackend>(
    client: &SourceClient<B>,
    known: u64,
) -> Result<Option<(u64, Vec<SecurityChange>)>> {
    let key = format!("{MIRROR_USERS}{known}");
    let (error, entries) =
        only(client.call(None, &DescribeConfigs(ResourceKind::Broker, &[""], Some(&key))).await?);
    check_code(error, "the rights of a super user, with TLS,")?;
    let mut values = entries.iter().filter(|entry| entry.key == key).map(|entry| entry.value.as_str());
    let head = values.next().and_then(|head| head.split_once(' '));
    let Some((version, count)) =
        head.and_then(|(version, count)| Some((version.parse::<u64>().ok()?, count.parse::<usize>().ok()?)))
    else {
        return Err(refusal(
            "the source must be Flumen 0.1.3 or later, because Kafka does not give out credentials",
        ));
    };
    let all = Vec::from_iter(values.filter_map(SecurityChange::user_or_quota_from_text));
    match all.len() == count {
        true => Ok((version > known).then_some((version, all))),
        false => Err(refusal("the source's list is incomplete; upgrade this cluster to its release")),
    }
}

/// Checks that the source gives out what a mirror's options need.
pub(super) async fn check_source<B: IoBackend>(client: &SourceClient<B>) -> Result<()> {
    if client.mirror.options.follows_acls {
        acls::list(client).await?;
    }
    if client.mirror.options.follows_users {
        read_users(client, u64::MAX).await.map_err(|error| within("failed to read the users", error))?;
    }
    Ok(())
}

#[derive(Default)]
pub(super) struct SecuritySync {
    /// The last result of [`read_users`]. The source audits each one.
    users: RefCell<(u64, Vec<SecurityChange>)>,
    warnings: RefCell<Vec<String>>,
}

impl SecuritySync {
    pub(super) fn warnings(&self) -> Vec<String> {
        self.warnings.borrow().clone()
    }

    /// A failure is a warning, because it loses no record.
    pub(super) async fn run<B: IoBackend>(&self, manager: &Manager<B>) {
        let (client, mut warnings) = (manager.client(), Vec::new());
        let mut note = |what: &str, result: Result<Vec<String>>| {
            warnings.extend(result.unwrap_or_else(|error| {
                vec![format!("failed to follow the source's {what}: {}", error.message)]
            }));
        };
        if client.mirror.options.follows_acls {
            note("ACLs", Box::pin(follow_acls(manager, &client)).await.map(|()| Vec::new()));
        }
        if client.mirror.options.follows_users {
            note("users", Box::pin(self.follow_users(manager, &client)).await);
        }
        note("ACLs and users", Box::pin(forget_others(manager)).await.map(|()| Vec::new()));
        self.warnings.replace(warnings);
    }

    /// Returns the conflicts with entries of this cluster.
    async fn follow_users<B: IoBackend>(
        &self,
        manager: &Manager<B>,
        client: &SourceClient<B>,
    ) -> Result<Vec<String>> {
        let (context, known) = (&manager.context, self.users.borrow().0);
        if let Some(newer) = read_users(client, known).await? {
            self.users.replace(newer);
        }
        let listed = self.users.borrow().1.clone();
        let (view, created, mut conflicts) = (context.view()?, manager.mirror()?.created_entries, Vec::new());
        let (source, local) = (
            by_digest(context, listed.into_iter()).await,
            by_digest(context, view.security().users_and_quotas()).await,
        );
        let mut unmatched = BTreeMap::from_iter(
            local
                .iter()
                .filter(|(digest, _)| !source.contains_key(digest))
                .filter_map(|(digest, entry)| Some((name_of(entry)?, (digest, entry)))),
        );
        let (mut changes, mut digests) = (Vec::new(), Vec::new());
        for (digest, entry) in source.iter().filter(|(digest, _)| !local.contains_key(digest)) {
            let name = name_of(entry).unwrap_or_default();
            changes.push(match unmatched.remove(&name) {
                None if !view.security().concerns_super_user(entry) => entry.clone(),
                Some((own, old)) if created.contains(own) => replacement(old, entry),
                _ => {
                    conflicts.push(format!("{name:.300} is not copied, because this cluster has its own"));
                    continue;
                }
            });
            digests.push(*digest);
        }
        changes.extend(
            unmatched
                .into_values()
                .filter(|(digest, _)| created.contains(digest))
                .map(|(_, entry)| removal(entry)),
        );
        claim(context, manager.id, &digests).await?;
        apply(manager, changes).await.map(|()| conflicts)
    }
}

async fn apply<B: IoBackend>(manager: &Manager<B>, changes: Vec<SecurityChange>) -> Result<()> {
    for change in changes {
        // An operator may have made the user a super user meanwhile.
        if !manager.context.view()?.security().concerns_super_user(&change) {
            let object = match &change {
                SecurityChange::DeleteAcls(filter) => format!("removal of {filter:?}"),
                _ => name_of(&change).unwrap_or_default(),
            };
            manager.context.controller()?.change_security(change).await?;
            tracing::info!(
                mirror = manager.client().mirror.name,
                ?object,
                "followed a change of the source's security"
            );
        }
    }
    Ok(())
}

async fn follow_acls<B: IoBackend>(manager: &Manager<B>, client: &SourceClient<B>) -> Result<()> {
    let (context, listed) = (&manager.context, acls::list(client).await?);
    let added = async {
        let mut missing = acls::missing(context, client, listed.clone()).await?;
        let view = context.view()?;
        missing.retain(|acl| !is_of_promoted_topics(&view, manager.id, acl));
        claim_acls(context, manager.id, &missing).await?;
        acls::add(context, &missing).await
    };
    // An ACL that cannot be copied must not keep revoked rights alive.
    let added = added.await.map_err(|error| within("no further ACL is added", error));
    let (view, created, mut listed) =
        (context.view()?, manager.mirror()?.created_entries, BTreeSet::from_iter(listed));
    let is_removed =
        |listed: &BTreeSet<Acl>, acl: &Acl| !listed.contains(acl) && created.contains(&digest(&of_acl(acl)));
    let mut removed =
        Vec::from_iter(view.security().acls(&AclFilter::default()).filter(|acl| is_removed(&listed, acl)));
    removed.retain(|acl| {
        (added.is_ok() || acl.permission == Permission::Allow)
            && !is_of_promoted_topics(&view, manager.id, acl)
    });
    if !removed.is_empty() {
        // One broker's list can be outdated, so the next one must agree.
        client.disconnect();
        listed.extend(acls::list(client).await?);
        removed.retain(|acl| !listed.contains(acl));
    }
    // The denials are removed last.
    removed.sort_by_key(|acl| acl.permission == Permission::Deny);
    apply(manager, removed.into_iter().map(|acl| removal(&of_acl(acl))).collect()).await.and(added)
}

/// Whether all of the mirror's topics that an ACL covers are promoted. Their rights no longer depend on the source.
fn is_of_promoted_topics(view: &MetadataView, mirror: MirrorId, acl: &Acl) -> bool {
    let topics = view.topics_of_mirror(mirror).map(|(topic, _)| topic);
    let mut covered = topics.filter(|topic| acl.matches_name(topic.name.as_str())).peekable();
    acl.resource_type == ResourceType::Topic
        && covered.peek().is_some()
        && covered.all(|topic| topic.active_link().is_none())
}

/// Drops the digests that no entry has, so that an operator's later entry of the same content is not the mirror's.
async fn forget_others<B: IoBackend>(manager: &Manager<B>) -> Result<()> {
    let (context, view, created) =
        (&manager.context, manager.context.view()?, manager.mirror()?.created_entries);
    if created.is_empty() {
        return Ok(());
    }
    let local = by_digest(
        context,
        view.security().acls(&AclFilter::default()).map(of_acl).chain(view.security().users_and_quotas()),
    )
    .await;
    for some in Vec::from_iter(created.iter().copied().filter(|digest| !local.contains_key(digest)))
        .chunks(DIGESTS_PER_CHANGE)
    {
        context.change(MirrorChange::Entries(manager.id, Vec::new(), some.to_vec())).await?;
    }
    Ok(())
}
