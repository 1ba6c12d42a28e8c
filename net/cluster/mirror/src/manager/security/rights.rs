//! The round of `--follow-acls`, and the comparison of ACLs that were copied without it.

use super::entries::{apply, claim_acls, digest, of_acl, removal};
use super::{Report, is_followed};
use crate::advice;
use crate::manager::client::SourceClient;
use crate::manager::{Manager, acls};
use crate::source::within;
use flumen_engine::metadata::{MetadataView, MirrorId};
use flumen_io::IoBackend;
use flumen_io::local::ScanPacer;
use flumen_model::Result;
use flumen_model::security::{Acl, AclFilter, Permission, ResourceType};
use std::collections::BTreeSet;

pub(super) async fn follow<B: IoBackend>(
    manager: &Manager<B>,
    client: &SourceClient<B>,
    report: &mut Report,
) -> Result<()> {
    let context = &manager.context;
    let all = acls::list(client).await?;
    let view = context.view()?;
    let created = manager.mirror()?.created_entries;
    let promoted = PromotedRights::of(&view, manager.id);
    let mut listed = BTreeSet::from_iter(all.iter().cloned());
    let local =
        Vec::from_iter(view.security().acls(&AclFilter::default()).filter(|acl| !promoted.contains(acl)));
    for acl in view.security().acls(&AclFilter::default()) {
        let is_kept =
            acl.permission == Permission::Allow && promoted.is_of_topics(acl) && !listed.contains(acl);
        if is_kept && created.contains(&digest(&of_acl(acl))) {
            report.promoted_principals.insert(acl.principal.clone());
        }
    }
    let added = async {
        let scope = acls::Scope::read(context, client).await?;
        let mut pacer = ScanPacer::new(context.backend());
        for &acl in &local {
            let is_at_source = listed.contains(acl);
            let is_relevant = scope.contains(acl) || is_at_source && scope.needs(acl);
            let digest = digest(&of_acl(acl));
            if is_relevant && !is_followed(&view, digest, |options| options.follows_acls) {
                let is_kept = scope.covers_other_topic(acl);
                let remark =
                    if is_kept { " (--all keeps it: it covers a topic that is not mirrored)" } else { "" };
                report.add_local(digest, is_at_source, || format!("ACL `{}`{remark}", acls::describe(acl)));
                if is_kept {
                    report.kept.insert(digest);
                }
            }
            pacer.pause().await;
        }
        let acls::MissingAcls { mut valid, problems } = scope.missing(&view, &all);
        valid.retain(|acl| !promoted.is_of_topics(acl));
        report.warnings.extend(problems.iter().cloned());
        claim_acls(context, manager.id, &valid).await?;
        acls::add(context, &valid).await.map(|()| problems.is_empty())
    };
    // An ACL that cannot be copied must not keep revoked rights alive. It may replace a denial, so those
    // stay.
    let added = added.await.map_err(|error| within("no further ACL is added", error));
    let mut removed = local;
    removed.retain(|acl| {
        !listed.contains(*acl)
            && created.contains(&digest(&of_acl(acl)))
            && (matches!(added, Ok(true)) || acl.permission == Permission::Allow)
    });
    if !removed.is_empty() {
        // One broker's list can be outdated, so the next one must agree.
        client.disconnect();
        listed.extend(acls::list(client).await?);
        removed.retain(|acl| !listed.contains(*acl));
    }
    // The denials are removed last.
    removed.sort_by_key(|acl| acl.permission == Permission::Deny);
    apply(manager, removed.into_iter().map(|acl| removal(&of_acl(acl))).collect()).await.and(added.map(drop))
}

/// This cluster's ACLs that the mirror has copied.
pub(in crate::manager) fn copied_acls<B: IoBackend>(manager: &Manager<B>) -> Result<Vec<Acl>> {
    let (view, created) = (manager.context.view()?, manager.mirror()?.created_entries);
    let is_copied = |acl: &&Acl| !created.is_empty() && created.contains(&digest(&of_acl(acl)));
    Ok(view.security().acls(&AclFilter::default()).filter(is_copied).cloned().collect())
}

/// How the source's ACLs differ from a copy that no longer follows them.
pub(in crate::manager) async fn changed_acls<B: IoBackend>(manager: &Manager<B>) -> Result<Vec<String>> {
    let (context, client) = (&manager.context, manager.client());
    let copied = copied_acls(manager)?;
    if client.mirror.options.follows_acls || copied.is_empty() {
        return Ok(Vec::new());
    }
    let all = match acls::list(&client).await {
        Ok(all) => all,
        Err(error) => return Ok(vec![format!("the ACLs cannot be compared: {}", error.message)]),
    };
    let view = context.view()?;
    let promoted = PromotedRights::of(&view, manager.id);
    let listed = BTreeSet::from_iter(&all);
    let missing = acls::Scope::read(context, &client).await?.missing(&view, &all);
    let removed =
        copied.iter().filter(|acl| !listed.contains(acl)).map(|acl| (acl, "no longer at the source"));
    let added = missing.valid.iter().map(|acl| (acl, "only at the source"));
    let remedy = advice::command("mirror alter", &[&client.mirror.name], "--follow-acls");
    let changes = removed.chain(added).filter(|(acl, _)| !promoted.contains(acl));
    let changes = changes.map(|(acl, how)| {
        format!("the ACL `{}` is {how}; unless that is for the cutover, run {remedy}", acls::describe(acl))
    });
    Ok(changes.chain(missing.problems.iter().cloned()).collect())
}

/// The ACLs of the applications that have moved to this cluster. They no longer depend on the source.
struct PromotedRights<'a> {
    promoted: BTreeSet<&'a str>,
    mirrored: BTreeSet<&'a str>,
    /// The users of the promoted topics.
    principals: BTreeSet<&'a str>,
}

impl<'a> PromotedRights<'a> {
    fn of(view: &'a MetadataView, mirror: MirrorId) -> Self {
        let [promoted, mirrored] = [true, false].map(|is_promoted| {
            let topics = view.topics_of_mirror(mirror).map(|(topic, _)| topic);
            topics
                .filter(|topic| topic.active_link().is_none() == is_promoted)
                .map(|topic| topic.name.as_str())
                .collect()
        });
        let mut rights = PromotedRights { promoted, mirrored, principals: BTreeSet::new() };
        rights.principals = view
            .security()
            .acls(&AclFilter::default())
            .filter(|acl| acl.permission == Permission::Allow && rights.is_of_topics(acl))
            .map(|acl| acl.principal.as_str())
            .collect();
        rights
    }

    /// Whether all of the mirror's topics that an ACL covers are promoted.
    fn is_of_topics(&self, acl: &Acl) -> bool {
        let covers = |names: &BTreeSet<&str>| {
            // A wildcard sorts before every valid name.
            names.range(acl.resource_name.as_str()..).next().is_some_and(|first| acl.matches_name(first))
        };
        acl.resource_type == ResourceType::Topic && covers(&self.promoted) && !covers(&self.mirrored)
    }

    /// Whether the applications of the promoted topics need an ACL. Besides those topics, they need their
    /// groups and transactional ids.
    fn contains(&self, acl: &Acl) -> bool {
        self.is_of_topics(acl)
            || acl.resource_type != ResourceType::Topic && self.principals.contains(acl.principal.as_str())
    }
}
