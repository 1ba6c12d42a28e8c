//! Feature finalization. A cluster enables a feature that older releases cannot read only when a request
//! needs it and all nodes support it. This is irreversible: from then on, the other nodes and the data
//! directories reject older releases.

use super::{Controller, closing};
use crate::metadata::{Command, Metadata, MetadataView, Node, NodeState};
use crate::shard::Shard;
use flumen_io::IoBackend;
use flumen_log::superblock::{FEATURES_BEFORE_JOURNAL_BYPASS, FEATURES_KNOWN, FEATURES_OF_MEMBERS, Feature};
use flumen_model::{Code, Error, NodeId, Result};
use std::cell::OnceCell;
use std::time::Duration;

/// The retry interval after a data directory failed to enable a feature.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Within this time after a feature is finalized, all nodes have disconnected from those that lack it.
const DISCONNECT_DELAY: Duration = Duration::from_secs(2);

/// Returns the feature bits that another node supports; `None` if it has never connected.
type FeaturesOf = Box<dyn Fn(NodeId) -> Option<u64>>;

/// The features of the other nodes, as known to the peer layer.
#[derive(Default)]
pub(super) struct PeerFeatures(OnceCell<FeaturesOf>);

impl<B: IoBackend> Controller<B> {
    /// Connects the source of the other nodes' features. `features_of` returns the bits that a node sent when
    /// it last connected, or `None` if it has not connected yet.
    pub fn connect_peer_features(&self, features_of: impl Fn(NodeId) -> Option<u64> + 'static) {
        // A second call would supply the same information.
        let _ = self.peer_features.0.set(Box::new(features_of));
    }

    fn features_of(&self, node: NodeId) -> Option<u64> {
        self.peer_features.0.get().and_then(|features_of| features_of(node))
    }

    /// Rejects features that a node does not support, or is not known to support.
    fn check_nodes_support<'a>(&self, nodes: impl Iterator<Item = &'a Node>, features: u64) -> Result<()> {
        let (mut older, mut unreachable) = (Vec::new(), Vec::new());
        for node in nodes.filter(|node| node.id != self.node && node.state != NodeState::Lost) {
            match self.features_of(node.id).filter(|_| !node.offline) {
                Some(known) if features & !known == 0 => {}
                Some(_) => older.push(node.id),
                None => unreachable.push(node.id),
            }
        }
        let what: Vec<_> = Feature::finalized(features).map(Feature::description).collect();
        let what = what.join(" and ");
        let message = match (&older[..], &unreachable[..]) {
            ([], []) => return Ok(()),
            ([], [node]) => {
                format!("node {node} is unreachable and must support {what}; start it first")
            }
            ([], nodes) => {
                format!("nodes {} are unreachable and must support {what}; start them first", list(nodes))
            }
            ([node], _) => format!("node {node} runs a release that cannot read {what}; upgrade it first"),
            (nodes, _) => {
                format!("nodes {} run a release that cannot read {what}; upgrade them first", list(nodes))
            }
        };
        Err(Error::new(Code::Unsupported, message))
    }
}

impl<B: IoBackend> Shard<B> {
    /// Enables a feature wherever data that needs it will be written: in the directory of a standalone node,
    /// or else in the whole cluster. Call it before proposing such data.
    ///
    /// # Errors
    /// [`Code::Unsupported`], which names the nodes that lack the feature; an I/O error; or as
    /// [`Shard::commit`].
    pub async fn enable_feature(&self, feature: Feature) -> Result<()> {
        let controller = self.require_controller()?;
        match controller.metadata.with(Metadata::view).is_cluster() {
            true => self.finalize(feature as u64).await,
            false => self.log.enable_feature(feature).await,
        }
    }

    /// Permanently enables the cluster features in a bit mask, and waits until this node's shards have
    /// applied that.
    ///
    /// # Errors
    /// As [`Shard::enable_feature`].
    pub async fn finalize(&self, features: u64) -> Result<()> {
        check_known(features)?;
        let controller = self.require_controller()?;
        let view = controller.metadata.read(Metadata::view)?;
        let features = features & !view.features();
        if features != 0 {
            // An offline node without replicas or a vote is ignored: its disk may be long gone.
            let is_required = |node: &&Node| {
                !node.offline || node.votes || view.partitions().any(|one| one.on(node.id).is_some())
            };
            controller.check_nodes_support(view.nodes().iter().filter(is_required), features)?;
            self.commit(&Command::FinalizeFeatures { features }).await?;
        }
        let version = controller.metadata.with(|metadata| metadata.view().version());
        controller.wait_until_applied(version, &self.closing).await
    }

    /// Enables all features of this release.
    ///
    /// # Errors
    /// As [`Shard::finalize`].
    pub async fn finalize_all(&self) -> Result<()> {
        self.finalize(FEATURES_KNOWN & !FEATURES_OF_MEMBERS).await
    }

    /// The features of this release that the cluster has not enabled.
    pub fn unfinalized(&self) -> impl Iterator<Item = Feature> {
        Feature::finalized(!self.view.borrow().features())
    }

    /// Enables reassignments. An offline node does not block this if it supported them when it last
    /// connected, or if the caller `replaces` a node, which may be that one. If it returns with an older
    /// release, it is told to upgrade.
    ///
    /// # Errors
    /// As [`Shard::finalize`].
    pub async fn enable_reassignments(&self, replaces: bool) -> Result<()> {
        let (controller, features) = (self.require_controller()?, Feature::Reassignments as u64);
        let view = controller.metadata.read(Metadata::view)?;
        if !view.is_cluster() {
            return Err(Error::new(
                Code::InvalidRequest,
                "this node is standalone; start it with --peer, and other nodes with --join",
            ));
        }
        if !view.has_reassignments() {
            let is_exempt = |node: &Node| {
                replaces || controller.features_of(node.id).is_some_and(|known| known & features != 0)
            };
            controller.check_nodes_support(
                view.nodes().iter().filter(|node| !(node.offline && is_exempt(node))),
                features,
            )?;
            self.commit(&Command::FinalizeFeatures { features }).await?;
            if view.nodes().iter().any(|node| node.offline) {
                self.backend.sleep(DISCONNECT_DELAY).await;
            }
        }
        Ok(())
    }

    /// Enables the cluster's finalized features in the data directory, before this shard writes anything that
    /// needs them.
    ///
    /// # Errors
    /// This release does not support one of them, or the node shuts down.
    pub(crate) async fn enable_finalized_features(&self, view: &MetadataView) -> Result<()> {
        let new = view.features() & !self.view.borrow().features() & !FEATURES_OF_MEMBERS;
        check_known(new)?;
        let is_final = new != 0 && FEATURES_BEFORE_JOURNAL_BYPASS & !view.features() == 0;
        for feature in Feature::finalized(new).chain(is_final.then_some(Feature::JournalBypass)) {
            while let Err(error) = self.log.enable_feature(feature).await {
                tracing::error!(%error, feature = feature.description(), "failed to enable a cluster feature in the data directory; retrying");
                self.backend.sleep(RETRY_INTERVAL).await;
                if self.closing.get() {
                    return Err(closing());
                }
            }
        }
        Ok(())
    }
}

fn check_known(features: u64) -> Result<()> {
    let unknown = features & !FEATURES_KNOWN;
    if unknown == 0 {
        return Ok(());
    }
    let message = format!("this node's release does not support features {unknown:#x}; upgrade it first");
    Err(Error::new(Code::Unsupported, message))
}

/// "1 and 2", "1, 2 and 3".
fn list(nodes: &[NodeId]) -> String {
    let mut text = String::new();
    for (place, node) in nodes.iter().enumerate() {
        let before = match place {
            0 => "",
            place if place + 1 == nodes.len() => " and ",
            _ => ", ",
        };
        text += &format!("{before}{node}");
    }
    text
}
