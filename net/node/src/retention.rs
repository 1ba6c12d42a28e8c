//! The task that keeps the shards' retention policy current: it exchanges defaults and clocks with the other
//! nodes, stores the result, and sends it to every shard. The decisions are those of
//! [`RetentionCoordinator`].

pub(crate) mod restore;

use crate::assembly::NodeContext;
use crate::core_message::{Channels, CoreMessage};
use crate::state_file;
use flumen_engine::Shard;
use flumen_engine::metadata::NodeState;
use flumen_engine::retention::{Announcement, ClusterTime, Mismatch, RetentionCoordinator, RetentionPolicy};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::node::limits::CLOCK_SKEW_MS_MAX;
use flumen_model::{NodeId, UnixMillis};
use flumen_rpc::{CONTROLLER, Router};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// It keeps the retention defaults across restarts.
const FILE: &str = "retention.state";
const EXCHANGE_EVERY: Duration = Duration::from_secs(5);
/// The interval while no majority has responded.
const RETRY_EVERY: Duration = Duration::from_secs(1);
/// A slower response is discarded: its clock reading is too old.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// A majority that is missing for this many rounds in a row is logged.
const ROUNDS_BEFORE_WARNING: u32 = 30;

/// The task's state, on the first core.
pub(crate) struct RetentionTask<B: IoBackend> {
    context: NodeContext,
    shard: Rc<Shard<B>>,
    router: Rc<Router<B>>,
    channels: Channels<B>,
    /// The contents of the file, and whether the last write failed.
    stored: (Vec<u8>, bool),
    logged_mismatches: Vec<Mismatch>,
    logged_skews: BTreeSet<NodeId>,
    rounds_without_majority: u32,
    /// See [`RetentionPolicy::is_restoring`].
    is_restoring: bool,
}

impl<B: IoBackend> RetentionTask<B> {
    /// Loads the state of the last run. From then on, the node responds to the other nodes' requests.
    pub(crate) async fn load(
        context: &NodeContext,
        shard: &Rc<Shard<B>>,
        router: &Rc<Router<B>>,
        channels: &Channels<B>,
        is_new_directory: bool,
    ) -> RetentionTask<B> {
        let own = Announcement::new(shard.node(), shard.topic_defaults(), shard.limits());
        let coordinator = match is_new_directory {
            true => RetentionCoordinator::new(own),
            false => RetentionCoordinator::restore(
                own,
                &state_file::read(shard.backend(), &context.config.data, FILE).await,
            ),
        };
        shard
            .controller()
            .expect("shard 0 has the metadata and offsets Raft groups")
            .set_retention_coordinator(coordinator);
        let task = RetentionTask {
            context: context.clone(),
            shard: shard.clone(),
            router: router.clone(),
            channels: channels.clone(),
            stored: (Vec::new(), false),
            logged_mismatches: Vec::new(),
            logged_skews: BTreeSet::new(),
            rounds_without_majority: 0,
            is_restoring: restore::is_pending(shard.backend(), &context.config.data).await,
        };
        if task.is_restoring {
            // This precedes the metadata, without which a shard deletes nothing.
            task.send(RetentionPolicy::default());
        }
        task
    }

    /// Commits a restored node's hold. The metadata must be known.
    pub(crate) async fn hold_restored_records(&mut self) {
        if self.is_restoring {
            match Box::pin(restore::finish(&self.shard, &self.router, &self.context.config.data)).await {
                Ok(()) => {
                    self.is_restoring = false;
                    self.publish().await;
                }
                Err(error) => tracing::warn!(
                    %error,
                    "failed to store the hold on the restored records; retrying, and deleting no record until then"
                ),
            }
        }
    }

    fn send(&self, policy: RetentionPolicy) {
        let policy = RetentionPolicy { is_restoring: self.is_restoring, ..policy };
        for core in 0..self.context.cores {
            self.channels.send(core, CoreMessage::Retention(Box::new(policy.clone())));
        }
    }

    /// Runs until the node stops. The metadata must be known.
    pub(crate) async fn run(mut self) {
        let shard = self.shard.clone();
        let backend = shard.backend();
        let controller = shard.controller().expect("shard 0 has the metadata and offsets Raft groups");
        while !self.context.handle.is_stopped() {
            self.hold_restored_records().await;
            self.exchange().await;
            let has_majority = self.publish().await != ClusterTime::Unknown;
            self.log_missing_majority(has_majority);
            let due = backend.now().plus(if has_majority { EXCHANGE_EVERY } else { RETRY_EVERY });
            // A node that restarts with a longer retention must not wait for this node's next round.
            while timeout(backend, due.since(backend.now()), controller.defaults_changed.notified())
                .await
                .is_ok()
            {
                self.publish().await;
            }
        }
    }

    /// Computes the policy, sends it to the shards and stores its inputs.
    async fn publish(&mut self) -> ClusterTime {
        let backend = self.shard.backend();
        let members = self.members();
        let next = self.shard.view().next_raft_group();
        let policy = self.with(|coordinator| {
            coordinator.update(&members, next, backend.now(), UnixMillis(backend.wall_ms()))
        });
        self.send(policy.clone());
        self.log_differences();
        self.store().await;
        policy.time
    }

    fn members(&self) -> BTreeSet<NodeId> {
        let view = self.shard.view();
        let members = view.nodes().iter().filter(|node| view.is_cluster() && node.state != NodeState::Lost);
        members.map(|node| node.id).collect()
    }

    fn with<T>(&self, access: impl FnOnce(&mut RetentionCoordinator) -> T) -> T {
        let controller =
            self.shard.controller().and_then(|controller| controller.with_retention_coordinator(access));
        controller.expect("it was set when the task was loaded")
    }

    async fn exchange(&self) {
        let backend = self.shard.backend();
        let members = self.members();
        let request = self.with(|coordinator| coordinator.request());
        let send = |&node: &NodeId| {
            let backend = backend.clone();
            let response = self.router.call_node(node, CONTROLLER, request.clone());
            let sent = backend.now();
            let receive = async move {
                let response = timeout(&backend, RESPONSE_TIMEOUT, response).await.ok()?;
                // A process that was paused sees the response before the timeout.
                (backend.now().since(sent) <= RESPONSE_TIMEOUT).then(|| (response, backend.now()))
            };
            (node, self.shard.backend().spawn(receive))
        };
        let pending: Vec<_> = members.iter().filter(|node| **node != self.shard.node()).map(send).collect();
        for (node, response) in pending {
            if let Some((Ok(response), at)) = response.await {
                self.with(|coordinator| coordinator.on_response(node, response, at));
            }
        }
    }

    /// A failed write is retried in the next round. Until then a restart falls back on the previous file.
    async fn store(&mut self) {
        let bytes = self.with(|coordinator| coordinator.encode());
        if bytes == self.stored.0 || self.context.handle.is_stopped() {
            return;
        }
        match state_file::write(self.shard.backend(), &self.context.config.data, FILE, &bytes).await {
            Ok(()) => self.stored = (bytes, false),
            Err(error) if !std::mem::replace(&mut self.stored.1, true) => {
                tracing::warn!(
                    %error,
                    "failed to store the retention defaults in the data directory; retrying"
                );
            }
            Err(_) => {}
        }
    }

    fn log_differences(&mut self) {
        let mismatches = self.with(|coordinator| coordinator.mismatches());
        for mismatch in mismatches.iter().filter(|mismatch| !self.logged_mismatches.contains(mismatch)) {
            tracing::warn!(
                setting = mismatch.key,
                "the nodes' configurations differ: {mismatch}; give all nodes the same value. Until then, \
                 retention deletes only what every node allows"
            );
        }
        self.logged_mismatches = mismatches;

        let backend = self.shard.backend();
        let mut skews =
            self.with(|coordinator| coordinator.clock_skews(backend.now(), UnixMillis(backend.wall_ms())));
        skews.retain(|_, skew_ms| skew_ms.saturating_abs() > CLOCK_SKEW_MS_MAX);
        for (node, skew_ms) in skews.iter().filter(|(node, _)| !self.logged_skews.contains(node)) {
            tracing::warn!(
                node = node.0,
                skew_ms,
                "a node's clock differs from the cluster's; check its time synchronization"
            );
        }
        self.logged_skews = skews.into_keys().collect();
    }

    fn log_missing_majority(&mut self, has_majority: bool) {
        self.rounds_without_majority =
            if has_majority { 0 } else { self.rounds_without_majority.saturating_add(1) };
        if self.rounds_without_majority == ROUNDS_BEFORE_WARNING {
            tracing::warn!(
                "deletion by age is paused because it needs the clocks of a majority of the nodes; start the \
                 offline nodes, or remove them with `flumen cluster remove`"
            );
        }
    }
}
