//! The security mode of a node, from before its metadata is readable until it stops.
//!
//! The mode is stored in the metadata. Until a node can read that, a marker file in its directory stands in.
//! A stored mode is always kept. Without one, a new cluster enforces from its first moment, and an existing one
//! follows [`InitialMode`]. A node enforces until it knows that it may admit anonymous clients.

pub(crate) mod marker;

pub use marker::refuse_without_security;

use crate::assembly::NodeContext;
use crate::directory::has_superblock;
use flumen_access::NodeSecurity;
use flumen_engine::Shard;
use flumen_engine::metadata::MetadataView;
use flumen_engine::security::SecurityChange;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_log::superblock::Superblock;
use flumen_model::security::{ADMIN, ScramCredential, SecurityMode};
use flumen_model::{Code, Error, Result};
use flumen_peers::PeerSecrets;
use flumen_rpc::{ChangeSecurity, MetadataVersion, Router};
use marker::Marker;
use std::cell::Cell;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How often the mode is compared with the metadata.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(50);
/// How often startup checks a condition that it waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The delay before a failed request to the controller is retried.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The longest wait for a controller in a step that the node can do without.
const OPTIONAL_STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// The mode of an existing node or cluster that gets security for the first time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialMode {
    /// A single node enforces. A member of a larger cluster does not start, because enforcing would cut off the
    /// nodes that have no security yet.
    EnforceOrRefuse,
    /// A single node enforces, and a member observes: the operator has already opened it to the network.
    EnforceOrObserve,
    /// The operator has asked to observe.
    Observe,
}

/// The security settings of a node.
#[derive(Clone)]
pub struct SecurityConfig {
    /// The certificates, login settings and counters that all cores share.
    pub node: Arc<NodeSecurity>,
    /// Authenticates peers inside TLS, so that a client certificate of the same CA cannot pass as a node.
    pub peer_secrets: Arc<PeerSecrets>,
    /// The credentials of [`ADMIN`]. They are used only if the cluster has never had security.
    pub admin_credentials: Vec<ScramCredential>,
    /// Random bytes, which become the secret in the metadata under the same condition.
    pub initial_secret: [u8; 32],
    /// The mode under the same condition.
    pub initial_mode: InitialMode,
}

impl fmt::Debug for SecurityConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecurityConfig").finish_non_exhaustive()
    }
}

/// Returns the marker of a locked directory with these file names. A directory that is about to be formatted
/// is marked first, so that no crash leaves a new directory that passes for an existing one.
///
/// # Errors
/// The disk fails.
pub(crate) async fn prepare_directory<B: IoBackend>(
    backend: &B,
    context: &NodeContext,
    names: &[String],
) -> Result<Option<Marker>> {
    let data = &context.config.data;
    if context.config.security.is_none() {
        return Ok(None);
    }
    if !has_superblock(names) {
        return marker::store(backend, data, Some(Marker::New)).await.map(|()| Some(Marker::New));
    }
    let marker = Marker::among(names);
    context.is_peer_tls_required.store(marker == Some(Marker::Enforced), Ordering::Release);
    Ok(marker)
}

/// Whether the directory entered a cluster that existed before it.
fn has_joined(superblock: &Superblock) -> bool {
    superblock.member.as_ref().is_some_and(|member| member.joined_later())
}

/// Requires TLS from peers as soon as a new directory turns out to start a cluster. Before that, it may still
/// have to reach the plaintext nodes of a cluster that it joins.
pub(crate) fn require_tls_if_founding(
    context: &NodeContext,
    marker: Option<Marker>,
    superblock: &Superblock,
) {
    if marker.is_some() && !has_joined(superblock) {
        context.is_peer_tls_required.store(true, Ordering::Release);
    }
}

/// Delays a join while this node is about to store the mode `enforce`. The new node would find no mode, and take
/// the cluster for one without security.
///
/// # Errors
/// [`Code::NotReady`].
pub(crate) fn require_stored_mode(context: &NodeContext, view: &MetadataView) -> Result<()> {
    let tables = view.security();
    match &context.config.security {
        Some(security) if tables.mode().is_none() && security.node.mode(tables) == SecurityMode::Enforce => {
            Err(Error::new(Code::NotReady, "the cluster is still setting up its security"))
        }
        _ => Ok(()),
    }
}

/// Keeps the peer links, the marker and other threads in step with the mode in the metadata. First core only.
pub(crate) struct ModeFollower<B: IoBackend> {
    context: NodeContext,
    shard: Rc<Shard<B>>,
    router: Rc<Router<B>>,
    has_joined: bool,
    /// The marker that is on disk.
    marker: Cell<Option<Marker>>,
    logged_mode: Cell<Option<SecurityMode>>,
    is_marker_failing: Cell<bool>,
}

impl<B: IoBackend> ModeFollower<B> {
    pub(crate) fn new(
        context: &NodeContext,
        (shard, router): (&Rc<Shard<B>>, &Rc<Router<B>>),
        superblock: &Superblock,
        marker: Option<Marker>,
    ) -> Rc<ModeFollower<B>> {
        let follower = ModeFollower {
            context: context.clone(),
            shard: shard.clone(),
            router: router.clone(),
            has_joined: has_joined(superblock),
            marker: Cell::new(marker),
            logged_mode: Cell::new(None),
            is_marker_failing: Cell::new(false),
        };
        // A node without a majority gets no further, and serves its recovery in this mode.
        if let Some(security) = &context.config.security
            && marker.is_none()
            && follower.first_mode(security) == Some(SecurityMode::Observe)
        {
            security.node.set_initial_mode(SecurityMode::Observe);
        }
        Rc::new(follower)
    }

    /// The mode in this node's replica of the metadata, which may be stale.
    fn stored_mode(&self) -> Option<SecurityMode> {
        self.shard.controller().and_then(|controller| controller.view().security().mode())
    }

    fn is_enforcing(&self) -> bool {
        self.stored_mode() == Some(SecurityMode::Enforce)
    }

    /// The mode that this node proposes if the metadata has none; `None` if the operator must choose.
    fn first_mode(&self, security: &SecurityConfig) -> Option<SecurityMode> {
        let is_founding = self.marker.get().is_some() && !self.has_joined;
        let is_single = self.shard.with_view(|view| view.nodes().len() == 1);
        match security.initial_mode {
            _ if is_founding => Some(SecurityMode::Enforce),
            InitialMode::Observe => Some(SecurityMode::Observe),
            _ if is_single => Some(SecurityMode::Enforce),
            InitialMode::EnforceOrObserve => Some(SecurityMode::Observe),
            InitialMode::EnforceOrRefuse => None,
        }
    }

    /// Establishes the mode, once the metadata is readable and before any client is served.
    ///
    /// # Errors
    /// As [`ModeFollower::refuse_if_unsecured`], the operator must choose the mode, or the node is stopped meanwhile.
    pub(crate) async fn start(self: &Rc<Self>) -> Result<()> {
        let Some(security) = &self.context.config.security else { return self.refuse_if_unsecured().await };
        let backend = self.shard.backend();
        // A node that has just joined replays the cluster's history, which may pass through any mode. And stale
        // metadata may lack the stored mode, or other members.
        let has_just_joined = self.has_joined && self.marker.get() == Some(Marker::New);
        let is_undecided =
            self.stored_mode().is_none() && self.first_mode(security) != Some(SecurityMode::Observe);
        if has_just_joined || is_undecided {
            self.catch_up().await?;
        } else {
            self.try_to_catch_up().await;
        }
        if self.stored_mode().is_none() {
            match self.first_mode(security).ok_or_else(missing_choice)? {
                SecurityMode::Observe => {
                    security.node.set_initial_mode(SecurityMode::Observe);
                    self.initialize_in_background().await?;
                }
                mode => self.initialize(mode, &Cell::new(false)).await?,
            }
        }
        self.shard.require_controller()?.wait_until_applied().await?;
        self.follow().await;
        let this = self.clone();
        drop(backend.spawn(async move {
            while !this.context.handle.is_stopped() {
                this.follow().await;
                this.shard.backend().sleep(FOLLOW_INTERVAL).await;
            }
        }));
        Ok(())
    }

    /// Fails if the node runs without security and its cluster enforces it.
    ///
    /// # Errors
    /// [`Code::InvalidSetting`], with the remedy.
    pub(crate) async fn refuse_if_unsecured(&self) -> Result<()> {
        if self.context.config.security.is_some() || !self.is_enforcing() {
            return Ok(());
        }
        // A node that is catching up may only be passing through this mode.
        self.try_to_catch_up().await;
        if !self.is_enforcing() {
            return Ok(());
        }
        self.store_marker(Some(Marker::Enforced)).await;
        Err(Marker::Enforced.refusal(&self.context.config.data))
    }

    /// Applies the current mode. Does nothing on a node without security.
    pub(crate) async fn follow(&self) {
        let Some(security) = &self.context.config.security else { return };
        let tables = self.shard.with_view(|view| view.security().clone());
        let mode = security.node.mode(&tables);
        self.context.handle.publish_security_tables(tables);
        let is_enforcing = mode == SecurityMode::Enforce;
        self.context.is_peer_tls_required.store(is_enforcing, Ordering::Release);
        if self.logged_mode.replace(Some(mode)) != Some(mode) {
            log_mode(mode);
        }
        self.store_marker(is_enforcing.then_some(Marker::Enforced)).await;
    }

    async fn store_marker(&self, marker: Option<Marker>) {
        if self.marker.get() == marker {
            return;
        }
        let stored = marker::store(self.shard.backend(), &self.context.config.data, marker).await;
        match &stored {
            Ok(()) => self.marker.set(marker),
            Err(_) if self.is_marker_failing.get() => {}
            Err(error) => tracing::warn!(%error, "failed to record the security mode in the data directory"),
        }
        self.is_marker_failing.set(stored.is_err());
    }

    async fn try_to_catch_up(&self) {
        let _ = timeout(self.shard.backend(), OPTIONAL_STEP_TIMEOUT, self.catch_up()).await;
    }

    /// Waits until this node has all metadata changes so far.
    async fn catch_up(&self) -> Result<()> {
        while !self.router.is_alone() {
            if let Ok(version) = self.router.call_controller(MetadataVersion).await {
                return self.wait_until(|| self.shard.with_view(|view| view.version() >= version)).await;
            }
            self.sleep(RETRY_INTERVAL).await?;
        }
        Ok(())
    }

    /// Starts to observe. That needs every node to support security, which a rolling upgrade must not wait
    /// for.
    async fn initialize_in_background(self: &Rc<Self>) -> Result<()> {
        let backend = self.shard.backend();
        let has_failed = Rc::new(Cell::new(false));
        let this = self.clone();
        let failure = has_failed.clone();
        drop(backend.spawn(async move { this.initialize(SecurityMode::Observe, &failure).await }));
        let first_attempt = self.wait_until(|| has_failed.get() || self.stored_mode().is_some());
        timeout(backend, OPTIONAL_STEP_TIMEOUT, first_attempt).await.unwrap_or(Ok(()))
    }

    /// Proposes the first mode and the admin, until this node has applied the proposal of any node.
    async fn initialize(&self, mode: SecurityMode, has_failed: &Cell<bool>) -> Result<()> {
        let Some(security) = &self.context.config.security else { return Ok(()) };
        let mut last_logged = String::new();
        while self.stored_mode().is_none() {
            let init = SecurityChange::Init {
                mode,
                secret: security.initial_secret,
                admin: ADMIN.to_owned(),
                credentials: security.admin_credentials.clone(),
            };
            let Err(error) = self.router.call_controller(ChangeSecurity(init)).await else { break };
            has_failed.set(true);
            if last_logged != error.message {
                tracing::info!(%error,
                    "failed to create the user admin through the controller; retrying until all nodes are \
                     online and upgraded");
                last_logged = error.message;
            }
            self.sleep(RETRY_INTERVAL).await?;
        }
        self.wait_until(|| self.stored_mode().is_some()).await
    }

    async fn wait_until(&self, holds: impl Fn() -> bool) -> Result<()> {
        while !holds() {
            self.sleep(POLL_INTERVAL).await?;
        }
        Ok(())
    }

    async fn sleep(&self, duration: Duration) -> Result<()> {
        self.shard.backend().sleep(duration).await;
        match self.context.handle.is_stopped() {
            true => Err(Error::new(Code::Closed, "the node is shutting down")),
            false => Ok(()),
        }
    }
}

fn missing_choice() -> Error {
    let message = "this node has --security, but its cluster has never had security, and cannot enforce it before \
        all nodes have it; set initial_security_mode = \"observe\" on each node, which admits clients without a \
        login until you run `flumen security enforce`";
    Error::new(Code::InvalidSetting, message)
}

fn log_mode(mode: SecurityMode) {
    match mode {
        SecurityMode::Enforce => {
            tracing::info!("security is enforced: clients need TLS and a login by default")
        }
        SecurityMode::Observe => tracing::warn!(
            "security is only observed, so any client can read and delete all data; see `flumen security \
             status`, then run `flumen security enforce`"
        ),
        SecurityMode::Off => tracing::warn!(
            "security is off, so any client can read and delete all data; run `flumen security observe`"
        ),
    }
}
