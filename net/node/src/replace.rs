//! Disk replacement. A node that has lost its disk restarts with an empty directory, and either claims its old id
//! or joins at its old address. The member that it calls decides whether it may take the old directory's place.

use crate::assembly::NodeContext;
use crate::security::require_stored_mode;
use flumen_controller::sole_replicas;
use flumen_engine::Shard;
use flumen_engine::metadata::{Address, Command, Member, MetadataView, Node, NodeState};
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Mono};
use flumen_model::{Code, Error, NodeId, Result};
use flumen_peers::{Identity, Roster, introduce};
use flumen_rpc::{CONTROLLER, ChangeMetadata, Router};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::time::Duration;
use uuid::Uuid;

/// How often claims are checked. The claiming node repeats its claim several times per second until it is
/// accepted.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time that an operator has to stop the node, in case its disk is merely not mounted.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
/// A claim expires if it is not repeated for this long, since the old disk may be back.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(3);
/// A process that has not identified itself by then counts as absent.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The status names a refused directory for this long.
const WARNING_TIME: Duration = Duration::from_secs(3600);
/// A refusal names at most this many partitions.
const PARTITIONS_NAMED_MAX: usize = 5;

/// The code of a refusal after which the empty directory's process exits. It retries after any other.
pub(crate) const FINAL_REFUSAL: Code = Code::InvalidSetting;

/// An empty directory's request for a member's id.
struct Claim {
    claimant: Identity,
    repeated_at: Mono,
    /// When it first passed the checks.
    allowed_at: Option<Mono>,
    /// Why it has failed the latest checks.
    refusal: Option<Error>,
}

/// One member's decisions about empty directories.
pub(crate) struct DiskReplacement<B: IoBackend> {
    backend: B,
    context: NodeContext,
    router: Weak<Router<B>>,
    roster: Rc<Roster>,
    claims: RefCell<BTreeMap<NodeId, Claim>>,
}

impl<B: IoBackend> DiskReplacement<B> {
    pub(crate) fn new(context: &NodeContext, router: &Rc<Router<B>>, roster: &Rc<Roster>) -> Rc<Self> {
        Rc::new(DiskReplacement {
            backend: router.backend().clone(),
            context: context.clone(),
            router: Rc::downgrade(router),
            roster: roster.clone(),
            claims: RefCell::default(),
        })
    }

    /// Replaces the directories of members that come back empty, until the node stops.
    pub(crate) async fn run(self: Rc<Self>) {
        let mut last_logged = String::new();
        while !self.context.handle.is_stopped() {
            self.backend.sleep(POLL_INTERVAL).await;
            let repeated = self.roster.take_claims();
            let now = self.backend.now();
            self.claims.borrow_mut().retain(|node, claim| match repeated.get(node) {
                Some(claimant) => *claimant == claim.claimant,
                None => now.since(claim.repeated_at) < CLAIM_TIMEOUT,
            });
            for (node, claimant) in repeated {
                let refusal = self.check_claim(node, &claimant).await.err();
                if self.record(node, claimant, refusal)
                    && let Err(error) = self.replace_directory(node, &claimant).await
                    && last_logged != error.message
                {
                    tracing::info!(
                        node = node.0,
                        %error,
                        "failed to replace the data directory of a node; retrying"
                    );
                    last_logged = error.message;
                }
            }
        }
    }

    /// Why the caller of an inquiry does not get the id that it has claimed.
    pub(crate) fn refusal_of(&self, caller: &Identity) -> Option<Error> {
        let claims = self.claims.borrow();
        let claim = claims.get(&caller.node?)?;
        claim.refusal.clone().filter(|_| claim.claimant == Identity { cluster: None, ..*caller })
    }

    /// Checks a directory that asks to join at an address. If it discards the sole replicas of an old node
    /// there, it takes over that node's id, so that those partitions continue.
    ///
    /// # Errors
    /// It may not take the place of an old node, or the controller does not accept that yet.
    pub(crate) async fn prepare_join(&self, joiner: &Identity, at: &Address) -> Result<()> {
        let view = self.latest_view().await?;
        if view.nodes().iter().any(|node| node.directory == joiner.directory) {
            return Ok(());
        }
        require_stored_mode(&self.context, &view)?;
        let is_there = |node: &&Node| node.state != NodeState::Lost && node.peer_address() == Some(at);
        let mut discarded = None;
        for old in view.nodes().iter().filter(is_there) {
            if !self.has_moved_in(old, joiner).await? {
                let message = format!(
                    "{at} is the peer address of node {}, and the empty directory does not respond there; give it \
                     its own address",
                    old.id
                );
                return Err(Error::new(Code::Busy, message));
            }
            if self.discards_sole_replicas(&view, old.id, joiner)? {
                discarded = Some(old.id);
            }
            self.end_warning(old.id);
        }
        match discarded {
            Some(old) if joiner.node.is_some_and(|own| own != old) => Err(Error::new(
                FINAL_REFUSAL,
                format!("with --accept-loss, the empty directory at {at} becomes node {old}; omit --node"),
            )),
            Some(old) => self.replace_directory(old, joiner).await,
            None => Ok(()),
        }
    }

    async fn check_claim(&self, node: NodeId, claimant: &Identity) -> Result<()> {
        let unknown = || Error::new(Code::NotReady, format!("node {node} is not in the metadata yet"));
        let old = self.shard()?.view().node(node).cloned().ok_or_else(unknown)?;
        if old.directory == claimant.directory {
            return Ok(());
        }
        if !self.has_moved_in(&old, claimant).await? && !claimant.accepts_loss {
            let at = old.peer_address().map_or_else(String::new, |at| format!(", {at}"));
            let message = format!(
                "the empty directory does not respond at the peer address of node {node}{at}. To add a node, start \
                 it with --join, and without --node and --initial-cluster. If the machine of node {node} is lost \
                 permanently, start it once with --accept-loss"
            );
            return Err(Error::new(Code::Busy, message));
        }
        self.discards_sole_replicas(&self.latest_view().await?, node, claimant).map(drop)
    }

    /// Records the result of a claim's checks, and returns whether the directory gets the id now.
    fn record(&self, node: NodeId, claimant: Identity, refusal: Option<Error>) -> bool {
        let now = self.backend.now();
        let mut claims = self.claims.borrow_mut();
        let mut allowed_at = claims.get(&node).and_then(|claim| claim.allowed_at);
        if refusal.is_none() && allowed_at.is_none() {
            allowed_at = Some(now);
            self.end_warning(node);
            tracing::warn!(
                node = node.0, directory = %claimant.directory, seconds = GRACE_PERIOD.as_secs(),
                "node restarted with an empty directory, which will soon replace the old one permanently; \
                 if its disk is merely not mounted, stop the node now"
            );
        }
        let is_due = refusal.is_none() && allowed_at.is_some_and(|at| now.since(at) >= GRACE_PERIOD);
        claims.insert(node, Claim { claimant, repeated_at: now, allowed_at, refusal });
        is_due
    }

    /// Whether an empty directory responds at a node's recorded address.
    ///
    /// # Errors
    /// The node itself responds, at any of its addresses.
    async fn has_moved_in(&self, old: &Node, new: &Identity) -> Result<bool> {
        let resolver = self.context.config.cluster.as_ref().map(|cluster| &cluster.resolver);
        let recorded =
            old.peer_address().zip(resolver).map(|(at, names)| names.resolve_all(&at.host, at.port));
        let mut addresses = self.roster.member(old.id).map(|member| member.addresses).unwrap_or_default();
        addresses.extend(recorded.iter().flatten());
        addresses.sort_unstable();
        addresses.dedup();

        let mut has_moved_in = false;
        for (address, directory) in self.directories_at(addresses).await {
            if directory == old.directory {
                let reason = format!(
                    "node {} responds at {address} with its own directory. To add a node, give it its own address, \
                     and start it with --join, and without --node and --initial-cluster",
                    old.id
                );
                return Err(self.refuse(old.id, reason));
            }
            // A node that has never announced an address has only the configured ones.
            has_moved_in |=
                directory == new.directory && recorded.as_ref().is_none_or(|all| all.contains(&address));
        }
        Ok(has_moved_in)
    }

    /// The data directory of each process that responds at one of the addresses.
    async fn directories_at(&self, addresses: Vec<SocketAddr>) -> Vec<(SocketAddr, Uuid)> {
        let calls = Vec::from_iter(addresses.into_iter().map(|address| {
            let (backend, roster) = (self.backend.clone(), self.roster.clone());
            self.backend.spawn(async move {
                let response =
                    timeout(&backend, RESPONSE_TIMEOUT, introduce(&backend, &roster, address)).await;
                Some((address, response.ok()?.ok()?.directory))
            })
        }));
        let mut found = Vec::new();
        for call in calls {
            found.extend(call.await);
        }
        found
    }

    /// Whether a node has sole replicas, which an empty directory in its place would discard.
    ///
    /// # Errors
    /// It has some, and the operator has not accepted their loss.
    fn discards_sole_replicas(&self, view: &MetadataView, node: NodeId, new: &Identity) -> Result<bool> {
        let names = sole_replicas(view, node);
        if names.is_empty() || new.accepts_loss {
            return Ok(!names.is_empty());
        }
        let reason = format!(
            "node {node} has the only replica of these partitions ({} in all): {}. Mount its disk, and start it on \
             its own directory. If that is lost, start it once with --accept-loss, which discards their records",
            names.len(),
            names[..names.len().min(PARTITIONS_NAMED_MAX)].join(", ")
        );
        Err(self.refuse(node, reason))
    }

    /// A final refusal. The status names it too, because the refused process exits.
    fn refuse(&self, node: NodeId, reason: String) -> Error {
        if let Ok(shard) = self.shard() {
            let warning = format!("an empty directory was refused within the last hour: {reason}");
            let now = self.backend.now();
            if !shard.warnings().current(now).contains(&warning) {
                tracing::warn!("{warning}");
            }
            shard.warnings().set(&warning_subject(node), warning, Some(now.plus(WARNING_TIME)));
        }
        Error::new(FINAL_REFUSAL, reason)
    }

    fn end_warning(&self, node: NodeId) {
        if let Ok(shard) = self.shard() {
            shard.warnings().clear(&warning_subject(node));
        }
    }

    async fn replace_directory(&self, id: NodeId, new: &Identity) -> Result<()> {
        let Identity { directory, shards, batch_bytes_max, .. } = *new;
        let replace = Command::ReplaceNode(Member { id, directory, shards, batch_bytes_max });
        self.router()?.call_controller(ChangeMetadata(Box::new(replace))).await?;
        tracing::warn!(
            node = id.0,
            %directory,
            "replaced the data directory of a node; re-replicating all its partitions"
        );
        Ok(())
    }

    /// The metadata with all changes so far. An older one may lack a sole replica.
    async fn latest_view(&self) -> Result<MetadataView> {
        let shard = self.shard()?;
        self.router()?.try_catch_up(&shard).await?;
        Ok(shard.view())
    }

    fn router(&self) -> Result<Rc<Router<B>>> {
        self.router.upgrade().ok_or_else(|| Error::new(Code::Closed, "the node is shutting down"))
    }

    fn shard(&self) -> Result<Rc<Shard<B>>> {
        self.router()?.local_shard(CONTROLLER)
    }
}

fn warning_subject(node: NodeId) -> String {
    format!("empty directory for node {node}")
}
