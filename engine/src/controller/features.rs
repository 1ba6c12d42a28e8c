//! Feature finalization. A cluster enables a feature that older releases cannot read only when a request
//! needs it and all nodes support it. This is irreversible: from then on, the other nodes and the data
//! directories reject older releases.

use super::Controller;
use crate::metadata::{Command, Metadata, Node, NodeState};
use flumen_io::IoBackend;
use flumen_log::superblock::{FEATURES_KNOWN, FEATURES_OF_MEMBERS, Feature};
use flumen_model::{Code, Error, NodeId, Result};
use std::cell::OnceCell;
use std::time::Duration;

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
        let mut older = Vec::new();
        let mut unreachable = Vec::new();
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

    /// Enables a feature wherever data that needs it will be written: in the directory of a standalone node,
    /// or else in the whole cluster. Call it before proposing such data.
    ///
    /// # Errors
    /// [`Code::Unsupported`], which names the nodes that lack the feature; an I/O error; or as
    /// [`Controller::commit`].
    pub async fn enable_feature(&self, feature: Feature) -> Result<()> {
        match self.view().is_cluster() {
            true => self.finalize(feature.bit()).await,
            false => self.shard().log.enable_feature(feature).await,
        }
    }

    /// Permanently enables the cluster features in a bit mask, and waits until this node's shards have
    /// applied that.
    ///
    /// # Errors
    /// As [`Controller::enable_feature`].
    pub async fn finalize(&self, features: u64) -> Result<()> {
        check_known(features)?;
        let view = self.metadata.read(Metadata::view)?;
        let features = features & !view.features();
        if features != 0 {
            // An offline node without replicas or a vote is ignored: its disk may be long gone.
            let is_required = |node: &&Node| {
                !node.offline || node.votes || view.partitions().any(|one| one.on(node.id).is_some())
            };
            self.check_nodes_support(view.nodes().iter().filter(is_required), features)?;
            self.commit(&Command::FinalizeFeatures { features }).await?;
        }
        self.wait_until_applied().await
    }

    /// Enables a feature if all nodes support it, and returns whether they do. Queues work without theirs, as
    /// in release 0.1.2.
    ///
    /// # Errors
    /// An I/O error, or as [`Controller::commit`].
    pub async fn enable_if_supported(&self, feature: Feature) -> Result<bool> {
        match self.enable_feature(feature).await {
            // The shards learn of it from the metadata, also on a standalone node.
            Ok(()) => self.finalize(feature.bit()).await.map(|()| true),
            Err(error) if error.code == Code::Unsupported => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Enables all features of this release.
    ///
    /// # Errors
    /// As [`Controller::finalize`].
    pub async fn finalize_all(&self) -> Result<()> {
        self.finalize(FEATURES_KNOWN & !FEATURES_OF_MEMBERS).await
    }

    /// Enables reassignments. An offline node does not block this if it supported them when it last
    /// connected, or if the caller `replaces` a node, which may be that one. If it returns with an older
    /// release, it is told to upgrade.
    ///
    /// # Errors
    /// As [`Controller::finalize`].
    pub async fn enable_reassignments(&self, replaces: bool) -> Result<()> {
        if !self.metadata.read(Metadata::view)?.is_cluster() {
            return Err(Error::new(
                Code::InvalidRequest,
                "this node is standalone; start it with --peer, and other nodes with --join",
            ));
        }
        self.finalize_despite_outage(Feature::Reassignments, replaces).await
    }

    /// Finalizes a feature by the rules of [`Controller::enable_reassignments`].
    pub(super) async fn finalize_despite_outage(&self, feature: Feature, replaces: bool) -> Result<()> {
        let features = feature.bit();
        let view = self.metadata.read(Metadata::view)?;
        if view.features() & features == 0 {
            let is_exempt = |node: &Node| {
                replaces || self.features_of(node.id).is_some_and(|known| known & features != 0)
            };
            self.check_nodes_support(
                view.nodes().iter().filter(|node| !(node.offline && is_exempt(node))),
                features,
            )?;
            self.commit(&Command::FinalizeFeatures { features }).await?;
            if view.nodes().iter().any(|node| node.offline) {
                self.shard().backend.sleep(DISCONNECT_DELAY).await;
            }
        }
        Ok(())
    }
}

/// Rejects feature bits that this release does not know.
pub(crate) fn check_known(features: u64) -> Result<()> {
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
