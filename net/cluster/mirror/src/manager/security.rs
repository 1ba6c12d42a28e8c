//! The rounds by which a standby follows its source's ACLs, users and quotas, and the adoption of those that
//! it already has.

mod entries;
mod rights;
mod users;

pub(super) use entries::claim_acls;
pub(super) use rights::{changed_acls, copied_acls};

use super::client::SourceClient;
use super::{Manager, acls, refusal, status};
use crate::advice;
use crate::api::{Adoption, ROWS_MAX};
use crate::source::within;
use flumen_engine::metadata::{MetadataView, MirrorOptions, MirrorPhase, Topic};
use flumen_engine::security::SecurityChange;
use flumen_io::IoBackend;
use flumen_model::Result;
use flumen_model::node::topic::DEAD_LETTER_PREFIX;
use flumen_model::security::{AclFilter, Permission, principal_of};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use users::UserSync;

/// Checks that the source gives out what a mirror's options need.
pub(super) async fn check_source<B: IoBackend>(client: &SourceClient<B>) -> Result<()> {
    if client.mirror.options.follows_acls {
        acls::list(client).await?;
    }
    if client.mirror.options.follows_users {
        users::read(client, u64::MAX).await.map_err(|error| within("failed to read the users", error))?;
    }
    Ok(())
}

/// The result of a round.
#[derive(Default)]
struct Report {
    failures: Vec<String>,
    warnings: Vec<String>,
    /// The digests of the entries that both sides have, and that no mirror follows, as after a failback.
    equal: Vec<u64>,
    /// This cluster's other entries that no mirror follows: their digests and descriptions.
    different: Vec<(u64, String)>,
    /// The digests of the `different` entries that an adoption must leave alone.
    kept: BTreeSet<u64>,
    /// The principals that keep a copied right to a promoted topic, which the source has revoked.
    promoted_principals: BTreeSet<String>,
}

/// Whether a mirror has created an entry, and would still remove it.
fn is_followed(view: &MetadataView, digest: u64, follows: fn(&MirrorOptions) -> bool) -> bool {
    view.mirrors().iter().any(|mirror| {
        mirror.phase != MirrorPhase::Promoted
            && follows(&mirror.options)
            && mirror.created_entries.contains(&digest)
    })
}

impl Report {
    fn add_local(&mut self, digest: u64, is_at_source: bool, describe: impl Fn() -> String) {
        match is_at_source {
            true => self.equal.push(digest),
            false => self.different.push((digest, format!("{:.700}", describe()))),
        }
    }

    fn note(&mut self, what: &str, result: Result<()>) {
        self.failures.extend(
            result.err().map(|error| format!("failed to follow the source's {what}: {}", error.message)),
        );
    }
}

#[derive(Default)]
pub(super) struct SecuritySync {
    users: UserSync,
    latest: RefCell<Report>,
}

impl SecuritySync {
    /// A failure is a warning, because it loses no record.
    pub(super) fn warnings(&self) -> Vec<String> {
        let report = self.latest.borrow();
        report.failures.iter().chain(&report.warnings).cloned().collect()
    }

    /// What clients will notice after the promotion of these topics.
    pub(super) async fn notices<B: IoBackend>(
        &self,
        manager: &Manager<B>,
        topics: &[Arc<Topic>],
    ) -> Result<Vec<String>> {
        let view = manager.context.view()?;
        let mirror = manager.mirror()?;
        let mut notices = self.warnings();
        if let all @ [(_, first), ..] = &self.latest.borrow().different[..] {
            notices.push(format!(
                "some ACLs, users or quotas of this cluster are not the source's, such as {first} ({} in all); \
                 {} lists them",
                all.len(),
                advice::command("mirror adopt", &[&mirror.name], "")
            ));
        }
        let copied = copied_acls(manager)?;
        let all = Vec::from_iter(view.security().acls(&AclFilter::default()));
        for acl in all.iter().filter(|acl| acl.permission == Permission::Deny) {
            if topics.iter().any(|topic| acls::is_about_writing(acl, topic.name.as_str())) {
                let (origin, too) =
                    if copied.contains(acl) { ("the copied", " too") } else { ("this cluster's own", "") };
                notices.push(format!(
                    "{origin} ACL `{}` refuses producers here{too}; if it was meant for the cutover, remove it with \
                     `flumen acl delete` after the promotion",
                    acls::describe(acl)
                ));
            }
        }
        if !mirror.options.follows_acls {
            return Ok(notices);
        }
        for name in topics.iter().map(|topic| topic.name.as_str()) {
            if !name.starts_with(DEAD_LETTER_PREFIX) && !acls::allows_writing(&all, name) {
                notices.push(format!(
                    "{name}: only super users may write to it here; if --follow-acls has copied the \
                     revocation for the cutover, restore the right with `flumen acl` after the promotion"
                ));
            }
            manager.context.backend().yield_now().await;
        }
        Ok(notices)
    }

    pub(super) async fn run<B: IoBackend>(&self, manager: &Manager<B>) {
        let client = manager.client();
        let mut report = Report::default();
        if client.mirror.options.follows_acls {
            let result = Box::pin(rights::follow(manager, &client, &mut report)).await;
            report.note("ACLs", result);
        }
        if client.mirror.options.follows_users {
            let result = Box::pin(self.users.run(manager, &client, &mut report)).await;
            report.note("users", result);
        }
        report.note("ACLs and users", Box::pin(entries::forget_others(manager)).await);
        if !report.equal.is_empty() {
            report.warnings.insert(
                0,
                format!(
                    "this cluster already had {} of the source's ACLs, users and quotas, so their revocation \
                     does not follow; run {}",
                    report.equal.len(),
                    advice::command("mirror adopt", &[&client.mirror.name], "")
                ),
            );
        }
        self.latest.replace(report);
    }

    /// Makes the entries that both sides have the mirror's. With `all`, the others too, which deletes or
    /// replaces them.
    pub(super) async fn adopt<B: IoBackend>(&self, manager: &Manager<B>, all: bool) -> Result<Adoption> {
        let _turn = manager.take_turn().await?;
        let mirror = manager.mirror()?;
        match mirror.phase {
            MirrorPhase::Running if !mirror.options.follows_acls && !mirror.options.follows_users => {
                return Err(refusal(format!(
                    "mirror {} follows neither ACLs nor users; see `flumen mirror alter --help`",
                    mirror.name
                )));
            }
            MirrorPhase::Running => Box::pin(self.run_or_fail(manager)).await?,
            MirrorPhase::Paused => return Err(refusal(status::paused(&mirror.name))),
            MirrorPhase::Promoted => {
                return Err(refusal(format!(
                    "mirror {} is promoted, and follows nothing any more; compare `flumen user list` and \
                     `flumen acl list` with the source's",
                    mirror.name
                )));
            }
        }
        let Report { mut equal, different, kept, .. } = self.latest.take();
        equal.extend(
            different.iter().map(|(digest, _)| *digest).filter(|digest| all && !kept.contains(digest)),
        );
        entries::claim(&manager.context, manager.id, &equal).await?;
        let before = manager.context.view()?;
        let mut result = Box::pin(self.run_or_fail(manager)).await;
        if all {
            let revoked = revocations(&before, &manager.context.view()?, mirror.options.follows_acls);
            entries::apply(manager, revoked).await?;
            // This brings back those that the source has.
            result = Box::pin(self.run_or_fail(manager)).await;
        }
        result?;
        let mut descriptions = Vec::from_iter(different.into_iter().map(|(_, description)| description));
        let different_count = descriptions.len() as u64;
        // Users come first, because the list may be cut.
        descriptions.sort_by_cached_key(|text| (!text.starts_with("user"), text.clone()));
        descriptions.truncate(ROWS_MAX);
        Ok(Adoption { adopted: equal.len() as u64, different: descriptions, different_count })
    }

    async fn run_or_fail<B: IoBackend>(&self, manager: &Manager<B>) -> Result<()> {
        self.run(manager).await;
        self.latest.borrow().failures.first().map_or(Ok(()), |failure| Err(refusal(failure)))
    }
}

/// As `flumen user delete`, removes the rights of deleted users, which a later user with the same name would
/// inherit. A replaced user may be another person too. It keeps its rights only if the mirror does not bring
/// those of the source.
fn revocations(before: &MetadataView, after: &MetadataView, follows_acls: bool) -> Vec<SecurityChange> {
    let gone = before.security().users().filter(|user| {
        after
            .security()
            .user(&user.name)
            .is_none_or(|new| follows_acls && new.credentials != user.credentials)
    });
    let rights = gone.map(|user| AclFilter {
        principal: Some(principal_of(&user.name)),
        permission: Some(Permission::Allow),
        ..AclFilter::default()
    });
    rights.map(SecurityChange::DeleteAcls).collect()
}
