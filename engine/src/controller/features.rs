//! What older releases cannot read: a cluster takes it on only when something is asked for that needs it, and only when all of its
//! nodes can read it. There is no way back: older releases are refused from then on, by the other nodes and by the directories.

use super::{Controller, closing};
use crate::metadata::{Command, Metadata, MetadataView, Node, NodeState};
use crate::shard::Shard;
use flumen_io::IoBackend;
use flumen_log::superblock::{FEATURES_BEFORE_JOURNAL_BYPASS, FEATURES_KNOWN, FEATURES_OF_MEMBERS, Feature};
use flumen_model::{Code, Error, NodeId, Result};
use std::cell::OnceCell;
use std::time::Duration;

/// A disk that did not take a feature on is tried again after this long.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Within so long after a feature was finalized, no node speaks any more with one that lacks it.
const DISCONNECT_DELAY: Duration = Duration::from_secs(2);

/// What another node can read, a feature bit each; none of one that was not heard of.
type FeaturesOf = Box<dyn Fn(NodeId) -> Option<u64>>;

/// What the other nodes can read, as whoever speaks with them knows.
#[derive(Default)]
pub(super) struct PeerFeatures(OnceCell<FeaturesOf>);

impl<B: IoBackend> Controller<B> {
    /// Lets it know what the other nodes can read. `features_of` gives what a node said when it last connected, a bit each, or none
    /// while it has not been heard of.
    pub fn connect_peer_features(&self, features_of: impl Fn(NodeId) -> Option<u64> + 'static) {
        // Whoever comes second knows the same.
        let _ = self.peer_features.0.set(Box::new(features_of));
    }

    fn features_of(&self, node: NodeId) -> Option<u64> {
        self.peer_features.0.get().and_then(|features_of| features_of(node))
    }

    /// Refuses features that some node cannot read, or may not.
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
                format!("node {node} does not answer, and must be able to read {what}: start it first")
            }
            ([], nodes) => {
                format!(
                    "nodes {} do not answer, and must be able to read {what}: start them first",
                    list(nodes)
                )
            }
            ([node], _) => format!("node {node} runs a release that cannot read {what}: upgrade it first"),
            (nodes, _) => {
                format!("nodes {} run a release that cannot read {what}: upgrade them first", list(nodes))
            }
        };
        Err(Error::new(Code::Unsupported, message))
    }
}

impl<B: IoBackend> Shard<B> {
    /// Takes a feature on, wherever something will be written that needs it: in the directory of a node that is alone, else in the
    /// whole cluster. Only then may it be proposed.
    ///
    /// # Errors
    /// [`Code::Unsupported`] names the nodes that could not read it. Else the disk, or as [`Shard::command`].
    pub async fn enable_feature(&self, feature: Feature) -> Result<()> {
        let controller = self.require_controller()?;
        match controller.metadata.with(Metadata::view).is_cluster() {
            true => self.finalize(feature as u64).await,
            false => self.log.enable_feature(feature).await,
        }
    }

    /// Turns features of the cluster on for good, a bit each, and waits until the shards of this node follow.
    ///
    /// # Errors
    /// As [`Shard::take_on_everywhere`].
    pub async fn finalize(&self, features: u64) -> Result<()> {
        check_known(features)?;
        let controller = self.require_controller()?;
        let view = controller.metadata.read(Metadata::view)?;
        let features = features & !view.features();
        if features != 0 {
            // Nothing depends on one that is away with nothing: it may be a disk that is long gone.
            let is_required = |node: &&Node| {
                !node.offline || node.votes || view.partitions().any(|one| one.on(node.id).is_some())
            };
            controller.check_nodes_support(view.nodes().iter().filter(is_required), features)?;
            self.commit(&Command::FinalizeFeatures { features }).await?;
        }
        let version = controller.metadata.with(|metadata| metadata.view().version());
        controller.wait_until_applied(version, &self.closing).await
    }

    /// Turns on all that this release can do.
    ///
    /// # Errors
    /// As [`Shard::finalize`].
    pub async fn finalize_all(&self) -> Result<()> {
        self.finalize(FEATURES_KNOWN & !FEATURES_OF_MEMBERS).await
    }

    /// What this release can do and the cluster has not turned on.
    pub fn unfinalized(&self) -> impl Iterator<Item = Feature> {
        Feature::finalized(!self.view.borrow().features())
    }

    /// Turns moves on. A node that is away is not waited for if it could read them when it was last heard, or when this `replaces`
    /// a node, since it may be that one. With an older release it is told to upgrade when it returns.
    ///
    /// # Errors
    /// As [`Shard::finalize`].
    pub async fn enable_reassignments(&self, replaces: bool) -> Result<()> {
        let (controller, features) = (self.require_controller()?, Feature::Reassignments as u64);
        let view = controller.metadata.read(Metadata::view)?;
        if !view.is_cluster() {
            return Err(Error::new(
                Code::InvalidRequest,
                "this node is alone: start it with --peer, and others with --join",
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

    /// Has the directory take on what the cluster has finalized, before this shard writes anything that needs it.
    ///
    /// # Errors
    /// This release cannot read it, or the node ends meanwhile.
    pub(crate) async fn enable_finalized_features(&self, view: &MetadataView) -> Result<()> {
        let new = view.features() & !self.view.borrow().features() & !FEATURES_OF_MEMBERS;
        check_known(new)?;
        let is_final = new != 0 && FEATURES_BEFORE_JOURNAL_BYPASS & !view.features() == 0;
        for feature in Feature::finalized(new).chain(is_final.then_some(Feature::JournalBypass)) {
            while let Err(error) = self.log.enable_feature(feature).await {
                tracing::error!(%error, feature = feature.description(), "the directory cannot take on yet what the cluster uses");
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
    let message = format!("this node's release does not know features {unknown:#x}: upgrade it first");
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
