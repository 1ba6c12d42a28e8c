//! The node-wide roles that shard 0 hosts: the controller and the group coordinator.
//!
//! Each role is a type of its own, which owns a replicated state machine. The shard runs their internal Raft
//! groups like those of its partitions. A further role needs a field in [`Roles`], an arm in
//! [`Roles::replica`], and its state machine in `boot.rs`.

use super::{Shard, shutting_down};
use crate::controller::Controller;
use crate::group_coordinator::GroupCoordinator;
use crate::metadata::{Command, Init};
use crate::raft_replica::RaftReplica;
use flumen_io::IoBackend;
use flumen_model::node::features::Level;
use flumen_model::{Code, Error, RaftGroupId, Result, UnixMillis};
use std::rc::Rc;
use uuid::Uuid;

/// The roles of one node. Only shard 0 has them.
pub(super) struct Roles<B: IoBackend> {
    pub(super) controller: Controller<B>,
    pub(super) group_coordinator: GroupCoordinator<B>,
}

impl<B: IoBackend> Roles<B> {
    /// The roles' Raft groups.
    const RAFT_GROUPS: [RaftGroupId; 2] = [RaftGroupId::METADATA, RaftGroupId::OFFSETS];

    /// This node's replica of an internal Raft group; `None` for a partition's id.
    pub(super) fn replica(&self, raft_group: RaftGroupId) -> Option<&dyn RaftReplica<B>> {
        match raft_group {
            RaftGroupId::METADATA => Some(&self.controller.metadata),
            RaftGroupId::OFFSETS => Some(&self.group_coordinator.offsets),
            _ => None,
        }
    }

    /// Fails the roles' pending requests when the node shuts down.
    pub(super) fn close(&self) {
        self.group_coordinator.close(&shutting_down());
        self.controller.close();
    }
}

impl<B: IoBackend> Shard<B> {
    /// The controller, on shard 0.
    pub fn controller(&self) -> Option<&Controller<B>> {
        self.roles.as_ref().map(|roles| &roles.controller)
    }

    /// The group coordinator, on shard 0.
    pub fn group_coordinator(&self) -> Option<&GroupCoordinator<B>> {
        self.roles.as_ref().map(|roles| &roles.group_coordinator)
    }

    /// The controller.
    ///
    /// # Errors
    /// [`Code::WrongShard`] on any shard but 0.
    pub fn require_controller(&self) -> Result<&Controller<B>> {
        self.controller().ok_or_else(not_shard_zero)
    }

    /// The group coordinator.
    ///
    /// # Errors
    /// [`Code::WrongShard`] on any shard but 0.
    pub fn require_group_coordinator(&self) -> Result<&GroupCoordinator<B>> {
        self.group_coordinator().ok_or_else(not_shard_zero)
    }

    /// This shard's replicas of the internal Raft groups; none except on shard 0.
    pub(super) fn internal_replicas(&self) -> impl Iterator<Item = &dyn RaftReplica<B>> {
        self.roles
            .iter()
            .flat_map(|roles| Roles::<B>::RAFT_GROUPS.into_iter().filter_map(|id| roles.replica(id)))
    }

    /// The ids of [`Shard::internal_replicas`].
    pub(super) fn internal_raft_groups(&self) -> impl Iterator<Item = RaftGroupId> {
        self.roles.iter().flat_map(|_| Roles::<B>::RAFT_GROUPS)
    }

    /// Announces the latest committed metadata to the group coordinator and to every shard of this node. Does
    /// nothing on other shards than 0, or while the metadata is still catching up after a restart.
    pub fn publish_metadata(&self) {
        if let Some(roles) = self.roles.as_ref().filter(|roles| roles.controller.is_publishable()) {
            roles.group_coordinator.wake();
            roles.controller.publish();
        }
    }

    /// Starts a standalone node: initializes the metadata of a new directory and publishes it to the shards.
    /// The node is ready when this returns. Corrupt committed offsets do not keep topics from being served;
    /// only requests for offsets fail. `level` is the directory's.
    ///
    /// # Errors
    /// The metadata is corrupt, or belongs to another node or shard count.
    pub async fn start_standalone(
        self: &Rc<Self>,
        node: Uuid,
        directory: Uuid,
        shards: u16,
        level: Level,
    ) -> Result<()> {
        let now = UnixMillis(self.backend.wall_ms());
        let controller = self.require_controller()?;
        let coordinator = self.require_group_coordinator()?;
        if coordinator.offsets.is_corrupt() {
            tracing::error!(
                "committed offsets are corrupt, so consumer group requests will fail; run `flumen check`"
            );
        }
        if controller.metadata.is_corrupt() {
            let message = "the node's metadata is corrupt; run `flumen check`, then restore the directory \
                from a backup (docs/recovery.md)";
            return Err(Error::new(Code::Corrupt, message));
        }

        // Corrupt offsets never get a leader, so the start must not wait for one.
        let is_ready = || {
            let offsets = &coordinator.offsets;
            controller.metadata.is_serving() && (offsets.is_serving() || offsets.is_corrupt())
        };
        while !is_ready() {
            if self.closing.get() {
                return Err(shutting_down());
            }
            self.progress.notified().await;
        }

        let init = Init::fresh(node, directory, shards, level.features(), now);
        controller.commit(&Command::Init(init)).await?;
        // `flumen finalize` raises only the directory's level.
        controller.finalize(level.features(), &[]).await?;
        coordinator.start();
        Ok(())
    }

    /// Starts a cluster member: waits until the metadata is initialized, on whichever node, and until this
    /// node has caught up with what it had applied before its last restart.
    ///
    /// # Errors
    /// The node's metadata is corrupt, or the node shuts down.
    pub async fn start_in_cluster(self: &Rc<Self>) -> Result<()> {
        let controller = self.require_controller()?;
        let coordinator = self.require_group_coordinator()?;
        if controller.metadata.is_corrupt() {
            let message = "this node's copy of the metadata is corrupt; run `flumen check`, move the \
                directory away and restart the node with an empty one; it recovers everything from the other \
                nodes except single-replica partitions";
            return Err(Error::new(Code::Corrupt, message));
        }
        while !(controller.is_publishable() && controller.view().is_cluster()) {
            if self.closing.get() {
                return Err(shutting_down());
            }
            self.progress.notified().await;
        }
        // A controller of 0.1.4 does this only on request, and an idle one of this release has no reason to.
        if let Some(upgrade) = controller.pending_upgrade() {
            let _ = controller.proposals().try_push(upgrade);
        }
        self.publish_metadata();
        // Until then, a shard would tell clients that no topics exist.
        controller.wait_until_applied().await?;
        coordinator.start();
        let this = self.clone();
        drop(self.backend.spawn(async move {
            if let Some(controller) = this.controller() {
                controller.monitor_nodes().await;
            }
        }));
        Ok(())
    }
}

fn not_shard_zero() -> Error {
    Error::new(
        Code::WrongShard,
        "only shard 0 serves topics, settings and committed offsets; connect to shard 0",
    )
}
