//! The copy of a Flumen source's users and quotas.

use super::entries::{apply, by_digest, claim, name_of, removal, replacement};
use super::{Report, is_followed};
use crate::manager::client::SourceClient;
use crate::manager::{Manager, refusal};
use crate::source::{check_code, only};
use flumen_engine::security::SecurityChange;
use flumen_io::IoBackend;
use flumen_kafka::codes;
use flumen_kafka::source::{DescribeConfigs, MIRROR_USERS, ResourceKind};
use flumen_model::Result;
use flumen_model::security::principal_of;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The version of a Flumen source's security tables and their users and quotas, unless the version is no
/// newer than `known`.
pub(super) async fn read<B: IoBackend>(
    client: &SourceClient<B>,
    known: u64,
) -> Result<Option<(u64, Vec<SecurityChange>)>> {
    let key = format!("{MIRROR_USERS}{known}");
    let (error, entries) =
        only(client.call(None, &DescribeConfigs(ResourceKind::Broker, &[""], Some(&key))).await?);
    if error == codes::CLUSTER_AUTHORIZATION_FAILED {
        return Err(refusal(
            "the source denies the request; a Flumen source needs a super user and TLS, and Kafka never gives \
             out credentials, so leave out --follow-users for it",
        ));
    }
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

#[derive(Default)]
pub(super) struct UserSync {
    /// The last result of [`read`]. The source audits each one.
    latest: RefCell<(u64, Vec<SecurityChange>)>,
}

impl UserSync {
    pub(super) async fn run<B: IoBackend>(
        &self,
        manager: &Manager<B>,
        client: &SourceClient<B>,
        report: &mut Report,
    ) -> Result<()> {
        let context = &manager.context;
        let known = self.latest.borrow().0;
        if let Some(newer) = read(client, known).await? {
            self.latest.replace(newer);
        }
        let listed = self.latest.borrow().1.clone();
        let view = context.view()?;
        let created = manager.mirror()?.created_entries;
        let source = by_digest(context, listed.into_iter()).await;
        let local = by_digest(context, view.security().users_and_quotas()).await;
        for (digest, entry) in &local {
            if !is_followed(&view, *digest, |options| options.follows_users) {
                report.add_local(*digest, source.contains_key(digest), || name_of(entry).unwrap_or_default());
            }
        }
        let mut unmatched = BTreeMap::from_iter(
            local
                .iter()
                .filter(|(digest, _)| !source.contains_key(digest))
                .filter_map(|(digest, entry)| Some((name_of(entry)?, (digest, entry)))),
        );
        let mut changes = Vec::new();
        let mut digests = Vec::new();
        for (digest, entry) in source.iter().filter(|(digest, _)| !local.contains_key(digest)) {
            let name = name_of(entry).unwrap_or_default();
            let inherits_rights = matches!(entry, SecurityChange::AlterUser { name, .. }
                if report.promoted_principals.contains(&principal_of(name)));
            changes.push(match unmatched.remove(&name) {
                None if inherits_rights => {
                    report.warnings.push(format!(
                        "{name:.300} is not copied, because it would inherit rights to a promoted topic; \
                         delete those ACLs, or add the user here"
                    ));
                    continue;
                }
                None if !view.security().concerns_super_user(entry) => entry.clone(),
                Some((own, old)) if created.contains(own) => replacement(old, entry),
                _ => {
                    report
                        .warnings
                        .push(format!("{name:.300} is not copied, because this cluster has its own"));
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
        apply(manager, changes).await
    }
}
