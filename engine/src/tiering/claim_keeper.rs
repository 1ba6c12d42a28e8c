//! The task that keeps the cluster's claim on the store. Each node confirms it, and the controller changes
//! it.

use super::history::claim_problem;
use super::{Context, heartbeat, keys};
use crate::metadata::{Command, TieringChange};
use crate::tiered::{ClaimState, Document, ObjectName, StoreClaim};
use flumen_io::IoBackend;
use flumen_model::{Mono, RaftGroupId, Result};
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const STEP: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A running original has this many checks to object: ten minutes.
pub(super) const PROBATION_CHECKS: u32 = 60;
/// An owner forgets its older starts. A tag without a claim counts as its own.
const STARTS_KEPT: usize = 16;

pub(super) struct ClaimKeeper<B: IoBackend> {
    context: Rc<Context<B>>,
    /// The checks of the store that this node has made in the current probation.
    checks: u32,
}

impl<B: IoBackend> ClaimKeeper<B> {
    pub(super) async fn run(context: Rc<Context<B>>) {
        let shard = &context.shard;
        let mut keeper = ClaimKeeper { context: context.clone(), checks: 0 };
        let mut handled = None;
        let mut next_at = Mono::default();
        let mut logged = None;
        while !shard.is_closing() {
            shard.backend.sleep(STEP).await;
            let view = shard.view();
            let (Some(claim), Some((term, is_controller))) = (view.store_claim(), keeper.controller_term())
            else {
                continue;
            };
            if claim.term == term {
                let _ = context.node.borrow().confirmed_claim.compare_exchange(
                    0,
                    claim.changes,
                    Relaxed,
                    Relaxed,
                );
            }
            let is_new = handled.replace((claim.changes, term)) != Some((claim.changes, term));
            if claim.state != ClaimState::Probation {
                keeper.checks = 0;
            }
            if !is_controller || (!is_new && shard.backend.now() < next_at) {
                continue;
            }
            let result = keeper.next_claim(claim, term).await;
            let is_settled = claim.term == term && (claim.state.writes() || claim.state.is_copy());
            next_at =
                shard.backend.now().plus(if is_settled { context.check_interval() } else { RETRY_INTERVAL });
            let error = result.as_ref().err().map(ToString::to_string);
            if let Some(error) = error.as_ref().filter(|_| error != logged) {
                tracing::warn!(%error, "failed to check this cluster's claim on the object store; retrying");
            }
            logged = error;
            if let Ok(Some(next)) = result {
                log_change(claim, &next);
                shard.propose_metadata(Command::Tiering(TieringChange::Claim(next)));
            }
        }
    }

    /// The term of a controller that this process has heard from, and whether it is this node.
    fn controller_term(&self) -> Option<(u32, bool)> {
        self.context.shard.with_replica(RaftGroupId::METADATA, |replica| {
            let driver = replica.driver().borrow();
            driver
                .as_ref()
                .filter(|driver| driver.leader().is_some())
                .map(|driver| (driver.term().0, driver.is_leader()))
        })?
    }

    /// Brings the store up to date with a committed claim, and returns its next change.
    async fn next_claim(&mut self, claim: &StoreClaim, term: u32) -> Result<Option<StoreClaim>> {
        let context = &self.context;
        let is_clone = context.node.borrow().heartbeats.is_shared(claim.tag());
        if claim.term != term || is_clone {
            let has_run = !is_clone && context.node.borrow().confirmed_claim.load(Relaxed) > 0;
            return Ok(Some(claim.in_term(term, has_run, context.shard.backend.entropy() as u32)));
        }
        let client = context.client()?;
        let name = claim.name();
        let folder = keys::claims(client.cluster);
        let mut claims = client.list_all(&folder, ObjectName::parse).await?;
        if !claims.contains(&name) {
            client.check_marker().await?;
        }
        if let Some(next) = claim.after_listing(&claims) {
            return Ok(Some(next));
        }
        let has_written = claims.iter().any(|old| old.tag() == name.tag());
        if !claims.contains(&name) && (has_written || claim.state != ClaimState::Detached) {
            let written = client.put(&format!("{folder}/{name}"), vec![claim.lineage.encode(name)]).await;
            if written.is_err() && claim.state == ClaimState::Announcing {
                // The store may be full, and retention frees it only under a claim.
                heartbeat::delete(context, &client, &heartbeat::check(context, &client).await?).await?;
            }
            written?;
            claims.push(name);
        }
        let mut next = claim.after_listing(&claims).unwrap_or_else(|| claim.clone());
        next.note_foreign(&claims);
        let surplus = if claim.state == ClaimState::Owner {
            next.lineage.own.len().saturating_sub(STARTS_KEPT)
        } else {
            0
        };
        let forgotten = Vec::from_iter(next.lineage.own.drain(..surplus));
        claims.retain(|old| (old.tag() == name.tag() && *old != name) || forgotten.contains(&old.tag()));
        client.delete(&folder, &Vec::from_iter(claims.iter().map(ToString::to_string))).await?;
        self.checks += 1;
        if claim.state == ClaimState::Probation && self.checks > PROBATION_CHECKS {
            next.state = ClaimState::Owner;
        }
        Ok(Some(next).filter(|next| next != claim))
    }
}

fn log_change(old: &StoreClaim, new: &StoreClaim) {
    if let Some(problem) = claim_problem(new.state)
        .filter(|_| new.state.is_copy() && (old.state, old.term) != (new.state, new.term))
    {
        tracing::warn!("{problem}");
    } else if old.state.writes() && old.rank != new.rank {
        tracing::warn!(
            "a copy of this cluster has started on the same object store; this cluster keeps the store, and \
             the copy needs `flumen tiering detach`"
        );
    }
}
