//! Which objects are those of this cluster's history, and which of them it may delete. See [`StoreClaim`].

use super::{Context, StoreClient, heartbeat, keys};
use crate::tiered::{ClaimState, Lineage, ObjectName, StoreClaim};
use flumen_io::IoBackend;
use flumen_model::{Code, Error, Result};
use std::sync::atomic::Ordering::Relaxed;
use uuid::Uuid;

/// What an operator does about another history.
pub(super) const CONFLICT_REMEDY: &str = "if this cluster is a copy, run `flumen tiering detach`. Otherwise \
    stop the other one, save what only it has uploaded with `flumen topic restore NAME --as OTHER --from \
    URL`, and run `flumen tiering attach --accept-loss`, which deletes the records that only the other one \
    has uploaded, in all tiered topics";

/// Why a cluster in this state does not upload.
pub fn claim_problem(state: ClaimState) -> Option<String> {
    Some(match state {
        ClaimState::Probation | ClaimState::Owner => return None,
        ClaimState::Outranked => format!(
            "another copy of this cluster has claimed the object store, so this one neither uploads nor \
             deletes; {CONFLICT_REMEDY}"
        ),
        ClaimState::Detached => "this cluster is detached from the object store, and only reads it; `flumen \
            tiering attach` ends that"
            .to_owned(),
        _ => "the controller has not claimed the object store since the cluster's start; see its log"
            .to_owned(),
    })
}

impl<B: IoBackend> Context<B> {
    /// The claim under which this shard acts. A cluster without claims owns its store, and has no tag.
    pub(super) fn claim(&self) -> StoreClaim {
        let node = self.node.borrow();
        let confirmed = node.confirmed_claim.load(Relaxed);
        self.shard.with_view(|view| match view.store_claim() {
            None => StoreClaim::default().in_state(ClaimState::Owner),
            Some(claim) if claim.state.writes() && node.heartbeats.is_shared(claim.tag()) => {
                claim.in_state(ClaimState::Outranked)
            }
            Some(claim) if (1..=claim.changes).contains(&confirmed) => claim.clone(),
            // The stored tag may be that of the original.
            Some(claim) => claim.in_state(ClaimState::Starting),
        })
    }
}

/// The writer of an object, from the least to the most trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// Another copy of the cluster.
    Foreign,
    /// This history before a takeover, or the one that the operator has given up.
    Superseded,
    Own,
}

/// One history's view of the claims. List the objects first: their writer's claim is then in this listing.
pub(super) struct History {
    own: StoreClaim,
    claims: Vec<ObjectName>,
}

impl History {
    /// Reads the history of this cluster.
    pub(super) async fn read<B: IoBackend>(context: &Context<B>, client: &StoreClient<B>) -> Result<History> {
        let claims = client.list_all(&keys::claims(client.cluster), ObjectName::parse).await?;
        Ok(History { own: context.claim(), claims })
    }

    /// Reads the history of this cluster for a change of the store. It fails until the controller has reacted
    /// to a new rival.
    pub(super) async fn confirm<B: IoBackend>(
        context: &Context<B>,
        client: &StoreClient<B>,
    ) -> Result<History> {
        let history = History::read(context, client).await?;
        let History { own, claims } = &history;
        let cause = match own.state {
            ClaimState::Outranked => None,
            _ if own.rival(claims).is_some() => claim_problem(ClaimState::Outranked),
            state => claim_problem(state),
        };
        let is_listed = own.tag().is_none_or(|tag| claims.iter().any(|claim| claim.tag() == tag));
        match cause.or((!is_listed)
            .then(|| "the object store lacks this cluster's claim; check that it is mounted".to_owned()))
        {
            Some(cause) => Err(Error::new(Code::ReadFailed, cause)),
            None => Ok(history),
        }
    }

    /// The history up to the start with a tag, or else that with the highest rank, in any cluster's folder.
    pub(super) async fn of_start<B: IoBackend>(
        client: &StoreClient<B>,
        cluster: Uuid,
        tag: Option<u32>,
    ) -> Result<History> {
        let folder = keys::claims(cluster);
        let claims = client.list_all(&folder, ObjectName::parse).await?;
        let lineage = match claims.iter().rfind(|claim| tag.is_none_or(|tag| claim.tag() == tag)) {
            Some(name) => client.document(&format!("{folder}/{name}"), *name, None).await?.0,
            None => Lineage::default(),
        };
        Ok(History { own: StoreClaim { lineage, ..StoreClaim::default() }, claims })
    }

    pub(super) fn origin(&self, name: ObjectName) -> Origin {
        let mut claimed = self.claims.iter().map(ObjectName::tag).chain(self.own.foreign.iter().copied());
        if !self.own.lineage.has(name.tag()) && claimed.any(|tag| tag == name.tag()) {
            Origin::Foreign
        } else if self.own.lineage.is_superseded(name) {
            Origin::Superseded
        } else {
            Origin::Own
        }
    }

    /// The manifest with which this history continues.
    pub(super) fn newest(&self, manifests: impl IntoIterator<Item = ObjectName>) -> Option<ObjectName> {
        let all = manifests.into_iter().map(|name| (self.origin(name), name));
        all.filter(|(origin, _)| *origin != Origin::Foreign).max().map(|(_, name)| name)
    }
}

/// Deletes those of some unneeded objects that no other history can need. Every deletion of records goes
/// through here.
pub(super) async fn delete_own<B: IoBackend>(
    context: &Context<B>,
    client: &StoreClient<B>,
    folder: &str,
    mut objects: Vec<(ObjectName, String)>,
) -> Result<()> {
    if !objects.is_empty() {
        heartbeat::check(context, client).await?;
    }
    let claim = context.claim();
    let is_of_this_start = |name: &ObjectName| claim.state.writes() && claim.tag() == Some(name.tag());
    objects.retain(|(name, _)| is_of_this_start(name) || claim.state == ClaimState::Owner);
    if !objects.iter().all(|(name, _)| is_of_this_start(name)) {
        let history = History::confirm(context, client).await?;
        objects.retain(|(name, _)| {
            history.own.state == ClaimState::Owner && history.origin(*name) != Origin::Foreign
        });
    }
    client.delete(folder, &Vec::from_iter(objects.into_iter().map(|(_, text)| text))).await
}
