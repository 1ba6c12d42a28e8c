//! The task that keeps the cluster's claim on the store. Each node confirms it, and the controller changes
//! it. `engine/state/src/tiered/claim.rs` has the table of the state transitions.

use super::history::claim_problem;
use super::{Context, StoreClient, heartbeat, keys};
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
/// An owner remembers the tags of this many starts. Older ones need no entry, because a tag without a claim
/// counts as its own.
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
        let mut last_seen = None;
        let mut next_check_at = Mono::default();
        let mut last_error = None;

        while !shard.is_closing() {
            shard.backend.sleep(STEP).await;
            let view = shard.view();
            let Some(claim) = view.store_claim() else { continue };
            let Some((term, is_controller)) = keeper.controller_term() else { continue };

            if claim.term == term {
                keeper.note_confirmed(claim);
            }
            if claim.state != ClaimState::Probation {
                keeper.checks = 0;
            }

            // The controller handles a new claim or term at once, and otherwise checks the store
            // periodically.
            let is_new = last_seen != Some((claim.changes, term));
            last_seen = Some((claim.changes, term));
            if !is_controller || (!is_new && shard.backend.now() < next_check_at) {
                continue;
            }

            let result = keeper.next_claim(claim, term).await;

            // Uploads wait while the claim is in a transitional state, so that is retried sooner.
            let is_stable = claim.term == term && (claim.state.writes() || claim.state.is_copy());
            let interval = if is_stable { context.check_interval() } else { RETRY_INTERVAL };
            next_check_at = shard.backend.now().plus(interval);

            let error = result.as_ref().err().map(ToString::to_string);
            if error != last_error
                && let Some(error) = &error
            {
                tracing::warn!(%error, "failed to check this cluster's claim on the object store; retrying");
            }
            last_error = error;

            if let Ok(Some(next)) = result {
                assert_eq!(next.changes, claim.changes, "a change names the claim from which it was derived");
                log_change(claim, &next);
                shard.propose_metadata(Command::Tiering(TieringChange::Claim(next)));
            }
        }
    }

    /// Records that the running controller has confirmed a claim. Until then this process acts under no
    /// claim, because the stored one may be that of the original of which this cluster is a copy.
    fn note_confirmed(&self, claim: &StoreClaim) {
        // Only the first confirmation counts: all later claims derive from that one.
        let _ =
            self.context.node.borrow().confirmed_claim.compare_exchange(0, claim.changes, Relaxed, Relaxed);
    }

    /// The term of a controller that this process has heard from, and whether it is this node.
    fn controller_term(&self) -> Option<(u32, bool)> {
        self.context.shard.with_replica(RaftGroupId::METADATA, |replica| {
            let driver = replica.driver().borrow();
            let driver = driver.as_ref()?;
            driver.leader()?;
            Some((driver.term().0, driver.is_leader()))
        })?
    }

    /// Brings the store up to date with a committed claim, and returns its next change.
    async fn next_claim(&mut self, claim: &StoreClaim, term: u32) -> Result<Option<StoreClaim>> {
        let context = &self.context;

        // A new controller confirms the tag or draws a new one, before it touches the store. A clone of a
        // running machine has its original's memory, so it cannot trust that it has seen this cluster run.
        let is_clone = context.node.borrow().heartbeats.is_shared(claim.tag());
        if claim.term != term || is_clone {
            let has_run = !is_clone && context.node.borrow().confirmed_claim.load(Relaxed) > 0;
            return Ok(Some(claim.in_term(term, has_run, context.shard.backend.entropy() as u32)));
        }

        let client = context.client()?;
        let name = claim.name();
        let mut claims = client.list_all(&keys::claims(client.cluster), ObjectName::parse).await?;
        let is_listed = claims.contains(&name);
        if !is_listed {
            // An unmounted directory lists nothing, which must not pass for a store without rivals.
            client.check_marker().await?;
        }

        // A change is committed before the store sees it.
        if let Some(next) = claim.after_listing(&claims) {
            return Ok(Some(next));
        }

        // A detached cluster adds no claim. It only replaces the one that its tag has, to withdraw that rank.
        let has_claim_with_tag = claims.iter().any(|old| old.tag() == name.tag());
        if !is_listed && (has_claim_with_tag || claim.state != ClaimState::Detached) {
            self.write_claim(&client, claim).await?;
            claims.push(name);
        }

        // With its claim in the store, an announcing cluster begins its probation.
        let mut next = claim.after_listing(&claims).unwrap_or_else(|| claim.clone());
        next.note_foreign(&claims);

        let mut forgotten = Vec::new();
        if claim.state == ClaimState::Owner {
            let surplus = next.lineage.own.len().saturating_sub(STARTS_KEPT);
            forgotten.extend(next.lineage.own.drain(..surplus));
        }
        delete_obsolete_claims(&client, &claims, name, &forgotten).await?;

        // Only a check that has reached the store and found no rival counts toward the probation.
        self.checks += 1;
        if claim.state == ClaimState::Probation && self.checks > PROBATION_CHECKS {
            next.state = ClaimState::Owner;
        }

        debug_assert!(
            next.state != ClaimState::Owner || claim.state.writes(),
            "a cluster deletes older objects only after a probation"
        );
        Ok((next != *claim).then_some(next))
    }

    /// Writes a committed claim to the store.
    async fn write_claim(&self, client: &StoreClient<B>, claim: &StoreClaim) -> Result<()> {
        let name = claim.name();
        let key = format!("{}/{name}", keys::claims(client.cluster));
        let written = client.put(&key, vec![claim.lineage.encode(name)]).await;

        // The store may be full, and retention frees it only under a claim. Deleting this node's heartbeats
        // makes space for the next attempt.
        if written.is_err() && claim.state == ClaimState::Announcing {
            let heartbeats = heartbeat::check(&self.context, client).await?;
            heartbeat::delete(&self.context, client, &heartbeats).await?;
        }
        written
    }
}

/// Deletes the claims that `current` has replaced under its tag, and the claims with a `forgotten` tag.
async fn delete_obsolete_claims<B: IoBackend>(
    client: &StoreClient<B>,
    claims: &[ObjectName],
    current: ObjectName,
    forgotten: &[u32],
) -> Result<()> {
    let mut obsolete = Vec::new();
    for old in claims {
        let is_replaced = old.tag() == current.tag() && *old != current;
        if is_replaced || forgotten.contains(&old.tag()) {
            obsolete.push(old.to_string());
        }
    }
    client.delete(&keys::claims(client.cluster), &obsolete).await
}

/// Warns when the cluster becomes a copy, again under each new controller, and when it objects to a copy.
fn log_change(old: &StoreClaim, new: &StoreClaim) {
    let has_changed = old.state != new.state || old.term != new.term;
    if new.state.is_copy()
        && has_changed
        && let Some(problem) = claim_problem(new.state)
    {
        tracing::warn!("{problem}");
    } else if old.state.writes() && old.rank != new.rank {
        tracing::warn!(
            "a copy of this cluster has started on the same object store; this cluster keeps the store, and \
             the copy needs `flumen tiering detach`"
        );
    }
}
