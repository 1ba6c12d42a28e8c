//! Who a directory is in its cluster: written once, with the bit [`Feature::Cluster`], before the node first votes. A
//! directory is never another node, and a node never another directory: a wiped disk must not vote under its old name.

use super::{Feature, LAYOUT_BYTES, Superblock};
use flumen_io::IoBackend;
use flumen_model::{Code, Error, NodeId, Result};
use std::path::Path;
use uuid::Uuid;

/// How many nodes can form a cluster.
pub const FIRST_MEMBERS_MAX: usize = 7;
/// Number and directory id.
const ROW_BYTES: usize = 4 + 16;
/// The node's number and the count of rows come first.
const HEAD_BYTES: usize = 8;

/// A node of a cluster, as its own directory knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The node's number.
    pub node: NodeId,
    /// The nodes that formed the cluster, each with its directory, ascending. When this one came later: those that it met then,
    /// without itself.
    pub known: Vec<(NodeId, Uuid)>,
}

impl Member {
    /// Whether the cluster was there before this directory, and gave it a number.
    pub fn joined_later(&self) -> bool {
        self.known.iter().all(|(node, _)| *node != self.node)
    }

    /// Encodes into a block of zeros, behind the layout that all directories have.
    pub(super) fn encode(&self, block: &mut [u8]) {
        assert!(self.known.len() <= FIRST_MEMBERS_MAX, "{} nodes form a cluster", self.known.len());
        let (head, rows) = block[LAYOUT_BYTES..].split_at_mut(HEAD_BYTES);
        head[..4].copy_from_slice(&self.node.0.to_le_bytes());
        head[4..].copy_from_slice(&(self.known.len() as u32).to_le_bytes());
        for (row, (node, directory)) in rows.chunks_exact_mut(ROW_BYTES).zip(&self.known) {
            row[..4].copy_from_slice(&node.0.to_le_bytes());
            row[4..].copy_from_slice(directory.as_bytes());
        }
    }

    /// Decodes from an intact block. `Some(None)`: the directory is ready for a cluster and in none. `None`: no build wrote
    /// this.
    pub(super) fn decode(block: &[u8]) -> Option<Option<Member>> {
        let (head, rows) = block[LAYOUT_BYTES..].split_at(HEAD_BYTES);
        let number = |at: &[u8]| u32::from_le_bytes([at[0], at[1], at[2], at[3]]);
        let (node, count) = (NodeId(number(head)), number(&head[4..]) as usize);
        if count > FIRST_MEMBERS_MAX {
            return None;
        }
        let row = |row: &[u8]| Some((NodeId(number(row)), Uuid::from_slice(&row[4..]).ok()?));
        let known = rows.chunks_exact(ROW_BYTES).take(count).map(row).collect::<Option<Vec<_>>>()?;
        Some((node != NodeId(0)).then_some(Member { node, known }))
    }
}

impl Superblock {
    /// Makes a directory a member of a cluster. It is durable in both copies when this returns. May be repeated.
    ///
    /// # Errors
    /// [`Code::InvalidRequest`], and nothing is changed, when the directory is in another cluster or another node of this one,
    /// or when a node is said to have another directory than the one that it formed the cluster with. The disk.
    pub async fn join<B: IoBackend>(backend: &B, dir: &Path, cluster: Uuid, member: &Member) -> Result<()> {
        let joined = Superblock::update(backend, dir, |block| {
            block.refuse_other(dir, cluster, member)?;
            block.features |= Feature::Cluster as u64;
            (block.cluster_id, block.member) = (cluster, Some(member.clone()));
            Ok(())
        });
        if joined.await? {
            tracing::warn!(dir = %dir.display(), %cluster, node = member.node.0,
                "the directory is a cluster's from now on: older versions of Flumen no longer open it");
        }
        Ok(())
    }

    fn refuse_other(&self, dir: &Path, cluster: Uuid, member: &Member) -> Result<()> {
        let refused =
            |what: String| Err(Error::new(Code::InvalidRequest, format!("{} {what}", dir.display())));
        if let Some(known) = &self.member {
            if self.cluster_id != cluster {
                return refused(format!(
                    "belongs to cluster {}, and not to {cluster}: start it with the nodes of its own cluster, or give this \
                     node an empty directory",
                    self.cluster_id
                ));
            }
            if known.node != member.node {
                let (is, asked) = (known.node, member.node);
                return refused(format!(
                    "is node {is} of its cluster, and not node {asked}: start it under its own number"
                ));
            }
        }
        let known = self.member.as_ref().map_or(&[][..], |member| &member.known);
        for (node, directory) in [(member.node, self.directory_id)].iter().chain(known) {
            let other = member.known.iter().find(|(named, other)| named == node && other != directory);
            if let Some((_, other)) = other {
                return refused(format!(
                    "knows node {node} with directory {directory}, and not with {other}: a node never comes back under its \
                     number with another directory; bring the old one back"
                ));
            }
        }
        if self.member.is_some() && known != member.known {
            let names: Vec<_> = known.iter().map(|(node, _)| node.to_string()).collect();
            let names = names.join(", ");
            return refused(format!(
                "is in a cluster that was formed by the nodes {names}: name the same ones"
            ));
        }
        Ok(())
    }
}
