//! The release level. The controller enables the oldest level unasked, since every peer supports it. It raises the
//! level only on request, once all nodes support the new one. That is irreversible: from then on, the nodes and
//! their data directories refuse earlier releases.

use super::Controller;
use crate::metadata::{Command, Metadata, MetadataView, NodeState};
use flumen_io::IoBackend;
use flumen_log::superblock::{FEATURES_KNOWN, Level};
use flumen_model::{Code, Error, NodeId, Result};
use std::cell::OnceCell;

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

    /// Rejects a level that a node does not support, or is not known to support.
    fn check_nodes_support(&self, view: &MetadataView, level: Level, running: &[NodeId]) -> Result<()> {
        let mut older = Vec::new();
        let mut offline = Vec::new();
        for node in view.nodes().iter().filter(|node| node.id != self.node && node.state != NodeState::Lost) {
            match self.features_of(node.id).filter(|_| !node.offline) {
                Some(known) if !level.is_in(known) => older.push(node.id),
                Some(_) if running.contains(&node.id) => {}
                _ => offline.push(node.id),
            }
        }
        let message = match (&older[..], &offline[..]) {
            ([], []) => return Ok(()),
            ([], [node]) => {
                format!(
                    "node {node} is offline and must support release level {level}; start or remove it first"
                )
            }
            ([], nodes) => format!(
                "nodes {} are offline and must support release level {level}; start or remove them first",
                list(nodes)
            ),
            ([node], _) => format!("node {node} runs an earlier release than {level}; upgrade it first"),
            (nodes, _) => {
                format!("nodes {} run an earlier release than {level}; upgrade them first", list(nodes))
            }
        };
        Err(Error::new(Code::Unsupported, message))
    }

    /// The command that initialized metadata of an earlier release needs to reach the oldest level.
    pub(crate) fn pending_upgrade(&self) -> Option<Command> {
        let view = self.view();
        (view.identity().is_some() && !Level::OLDEST.is_in(view.features()))
            .then_some(Command::FinalizeFeatures { features: Level::OLDEST.features() })
    }

    /// Permanently raises the release level to that of a set of features, and waits until this node's shards have
    /// applied it. A node of 0.1.4 requests single features, and gets all of its level. A higher level
    /// needs all other nodes among `running`.
    ///
    /// # Errors
    /// [`Code::Unsupported`], which names the nodes that prevent it; or as [`Controller::commit`].
    pub async fn finalize(&self, features: u64, running: &[NodeId]) -> Result<()> {
        check_known(features)?;
        let level = Level::of(features);
        let view = self.metadata.read(Metadata::view)?;
        if level > view.level() {
            self.check_nodes_support(&view, level, running)?;
        }
        if !level.is_in(view.features()) {
            self.propose(&Command::FinalizeFeatures { features: level.features() }).await?;
        }
        self.wait_until_applied().await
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
