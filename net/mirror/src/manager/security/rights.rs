//! The round of `--follow-acls`.

use super::entries::{apply, claim_acls, digest, of_acl, removal};
use super::{Report, is_followed};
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

    /// Those applications also need their groups and transactional ids.
    fn contains(&self, acl: &Acl) -> bool {
        self.is_of_topics(acl)
            || acl.resource_type != ResourceType::Topic && self.principals.contains(acl.principal.as_str())
    }
}
