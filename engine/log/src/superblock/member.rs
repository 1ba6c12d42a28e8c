//! The cluster identity of a data directory. It is written once, together with [`Feature::Cluster`], before
//! the node first votes. A directory and a node id are bound to each other permanently, so that a wiped disk
//! cannot vote under its old id.

use super::{Feature, LAYOUT_BYTES, Superblock};
use flumen_io::IoBackend;
use flumen_model::{Code, Error, NodeId, Result};
use std::path::Path;
use uuid::Uuid;

/// The most initial members of a cluster.
pub const FIRST_MEMBERS_MAX: usize = 7;
/// The size of a row: a node id and a directory id.
const ROW_BYTES: usize = 4 + 16;
/// The size of the node id and the row count, which precede the rows.
const HEAD_BYTES: usize = 8;

/// A node's cluster membership, as stored in its superblock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The node id.
    pub node: NodeId,
    /// The initial members of the cluster and their directory ids, ascending. For a node that joined later:
    /// the members that it found at that time, excluding itself.
    pub known: Vec<(NodeId, Uuid)>,
}

impl Member {
    /// Whether this node joined an existing cluster, which assigned its id.
    pub fn joined_later(&self) -> bool {
        self.known.iter().all(|(node, _)| *node != self.node)
    }

    /// Encodes into a zeroed block, after the layout that all directories have.
    pub(super) fn encode(&self, block: &mut [u8]) {
        assert!(self.known.len() <= FIRST_MEMBERS_MAX, "a cluster with {} initial members", self.known.len());
        let (head, rows) = block[LAYOUT_BYTES..].split_at_mut(HEAD_BYTES);
        head[..4].copy_from_slice(&self.node.0.to_le_bytes());
        head[4..].copy_from_slice(&(self.known.len() as u32).to_le_bytes());
        for (row, (node, directory)) in rows.as_chunks_mut::<ROW_BYTES>().0.iter_mut().zip(&self.known) {
            row[..4].copy_from_slice(&node.0.to_le_bytes());
            row[4..].copy_from_slice(directory.as_bytes());
        }
    }

    /// Decodes from an intact block. `Some(None)` means that the directory has the cluster format but has not
    /// joined one. `None` means that the data is invalid.
    pub(super) fn decode(block: &[u8]) -> Option<Option<Member>> {
        let (head, rows) = block[LAYOUT_BYTES..].split_at(HEAD_BYTES);
        let number = |at: &[u8]| u32::from_le_bytes([at[0], at[1], at[2], at[3]]);
        let node = NodeId(number(head));
        let count = number(&head[4..]) as usize;
        if count > FIRST_MEMBERS_MAX {
            return None;
        }
        let row = |row: &[u8; ROW_BYTES]| Some((NodeId(number(row)), Uuid::from_slice(&row[4..]).ok()?));
        let known =
            rows.as_chunks::<ROW_BYTES>().0.iter().take(count).map(row).collect::<Option<Vec<_>>>()?;
        Some((node != NodeId(0)).then_some(Member { node, known }))
    }
}

impl Superblock {
    /// Makes a directory a member of a cluster. Both copies are durable when this returns. It is idempotent.
    ///
    /// # Errors
    /// [`Code::InvalidRequest`], with nothing changed, if the directory belongs to another cluster or node,
    /// or if an initial member is listed with a different directory id than before. Otherwise an I/O error.
    pub async fn join<B: IoBackend>(backend: &B, dir: &Path, cluster: Uuid, member: &Member) -> Result<()> {
        let joined = Superblock::update(backend, dir, |block| {
            block.check_identity(dir, cluster, member)?;
            block.features |= Feature::Cluster.bit();
            block.cluster_id = cluster;
            block.member = Some(member.clone());
            Ok(())
        });
        if joined.await? {
            tracing::info!(dir = %dir.display(), %cluster, node = member.node.0,
                "the data directory has joined a cluster; older versions of Flumen can no longer open it");
        }
        Ok(())
    }

    fn check_identity(&self, dir: &Path, cluster: Uuid, member: &Member) -> Result<()> {
        let mismatch =
            |what: String| Err(Error::new(Code::InvalidRequest, format!("{} {what}", dir.display())));
        if let Some(known) = &self.member {
            if self.cluster_id != cluster {
                return mismatch(format!(
                    "belongs to cluster {}, not {cluster}; start it with the nodes of its own cluster, \
                     or give this node an empty directory",
                    self.cluster_id
                ));
            }
            if known.node != member.node {
                let is = known.node;
                let requested = member.node;
                return mismatch(format!(
                    "is node {is} of its cluster, not node {requested}; start it with its own node id"
                ));
            }
        }
        let known = self.member.as_ref().map_or(&[][..], |member| &member.known);
        for (node, directory) in [(member.node, self.directory_id)].iter().chain(known) {
            let other = member.known.iter().find(|(named, other)| named == node && other != directory);
            if let Some((_, other)) = other {
                return mismatch(format!(
                    "knows node {node} with directory id {directory}, not {other}: a node id cannot be \
                     reused with another data directory; restore the original directory"
                ));
            }
        }
        if self.member.is_some() && known != member.known {
            let names: Vec<_> = known.iter().map(|(node, _)| node.to_string()).collect();
            let names = names.join(", ");
            return mismatch(format!(
                "belongs to a cluster whose initial members are nodes {names}; list the same initial \
                 members"
            ));
        }
        Ok(())
    }
}
