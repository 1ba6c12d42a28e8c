//! ACLs, users and quotas as a mirror's entries. The metadata has a digest of each one that the mirror has
//! created. An entry that an operator has created or changed here has another, so the mirror leaves it alone.

use crate::Context;
use crate::manager::Manager;
use flumen_engine::metadata::{Command, MirrorChange, MirrorId};
use flumen_engine::security::SecurityChange;
use flumen_io::IoBackend;
use flumen_io::local::ScanPacer;
use flumen_model::Result;
use flumen_model::security::{Acl, AclFilter, PatternFilter, QuotaName};
use siphasher::sip::SipHasher24;
use std::collections::BTreeMap;

const DIGESTS_PER_CHANGE: usize = 2000;

/// The changes that create one entry each, by their digests.
pub(super) type Entries = BTreeMap<u64, SecurityChange>;

pub(super) fn digest(entry: &SecurityChange) -> u64 {
    SipHasher24::new().hash(&Command::Security(entry.clone()).encode())
}

pub(super) fn of_acl(acl: &Acl) -> SecurityChange {
    SecurityChange::CreateAcls(vec![acl.clone()])
}

pub(super) async fn by_digest<B: IoBackend>(
    context: &Context<B>,
    all: impl Iterator<Item = SecurityChange>,
) -> Entries {
    let mut pacer = ScanPacer::new(context.backend());
    let mut entries = Entries::new();
    for entry in all {
        entries.insert(digest(&entry), entry);
        pacer.pause().await;
    }
    entries
}

/// What a user or a rate is called. An entry with the same name and another value replaces it.
pub(super) fn name_of(entry: &SecurityChange) -> Option<String> {
    match entry {
        SecurityChange::AlterUser { name, .. } => Some(format!("user {name}")),
        SecurityChange::AlterQuota { entity, rates } => {
            let parts = [("user", &entity.user), ("client id", &entity.client_id)].map(|(kind, name)| {
                match name.as_ref()? {
                    QuotaName::Default => Some(format!("the default {kind}")),
                    QuotaName::Named(name) => Some(format!("{kind} {name:?}")),
                }
            });
            Some(format!(
                "quota {} of {}",
                rates.first()?.0,
                Vec::from_iter(parts.into_iter().flatten()).join(" and ")
            ))
        }
        _ => None,
    }
}

/// The change that removes an entry. `DeleteUser` would also remove ACLs and quotas that are not the
/// mirror's.
pub(super) fn removal(entry: &SecurityChange) -> SecurityChange {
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
pub(super) fn replacement(old: &SecurityChange, new: &SecurityChange) -> SecurityChange {
    match (removal(old), new.clone()) {
        (SecurityChange::AlterUser { mut delete, .. }, SecurityChange::AlterUser { name, upsert, .. }) => {
            delete.retain(|mechanism| upsert.iter().all(|kept| kept.mechanism != *mechanism));
            SecurityChange::AlterUser { name, upsert, delete, must_be_new: false }
        }
        (_, new) => new,
    }
}

/// Stores entries as the mirror's. That precedes their creation, so that no crash leaves a right that is
/// never revoked.
pub(super) async fn claim<B: IoBackend>(
    context: &Context<B>,
    mirror: MirrorId,
    digests: &[u64],
) -> Result<()> {
    if !context.has_options() {
        return Ok(());
    }
    for some in digests.chunks(DIGESTS_PER_CHANGE) {
        context.change(MirrorChange::Entries(mirror, some.to_vec(), Vec::new())).await?;
    }
    Ok(())
}

pub(in crate::manager) async fn claim_acls<B: IoBackend>(
    context: &Context<B>,
    mirror: MirrorId,
    acls: &[Acl],
) -> Result<()> {
    claim(context, mirror, &Vec::from_iter(by_digest(context, acls.iter().map(of_acl)).await.into_keys()))
        .await
}

pub(super) async fn apply<B: IoBackend>(manager: &Manager<B>, changes: Vec<SecurityChange>) -> Result<()> {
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

/// Drops the digests that no entry has, so that an operator's later entry of the same content is not the
/// mirror's.
pub(super) async fn forget_others<B: IoBackend>(manager: &Manager<B>) -> Result<()> {
    let context = &manager.context;
    let view = manager.context.view()?;
    let created = manager.mirror()?.created_entries;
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
