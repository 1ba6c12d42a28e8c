//! Leadership updates between nodes. In a large cluster a node has no replica of most partitions, but must
//! still tell clients their leaders. So it long-polls every other node for the partitions led there.

use crate::leaders::UpdateSource;
use crate::router::{CONTROLLER, Router};
use flumen_engine::{Leadership, Shard};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::{NodeId, RaftGroupId, ShardId};
use rkyv::{Archive, Deserialize, Serialize};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// The interval for discovering new nodes, and for retrying a node that did not respond.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The delay after a response, so that further changes are batched.
const COALESCE_DELAY: Duration = Duration::from_millis(20);
/// A long poll is answered after this time even without a change.
const POLL_TIMEOUT: Duration = Duration::from_secs(20);

/// Long-polls a node for the partitions that it leads. Responds when they differ from the given version, or
/// after a timeout.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub struct PollLeaderships(pub u64);

/// The partitions that a node leads.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default)]
pub struct NodeLeaderships {
    /// The version of this set; never 0.
    pub version: u64,
    /// Each partition with its shard and leader epoch.
    pub partitions: Vec<(RaftGroupId, ShardId, u32)>,
}

impl<B: IoBackend> Router<B> {
    /// Polls all other nodes until this node stops.
    pub(crate) async fn track_leaderships(self: Rc<Self>, shard: Rc<Shard<B>>) {
        let mut known = BTreeSet::from([shard.node()]);
        while !self.is_closed() {
            let view = shard.view();
            for node in view.nodes().iter().filter(|node| known.insert(node.id)) {
                drop(self.backend().spawn(self.clone().poll_leaderships(node.id, shard.clone())));
            }
            self.backend().sleep(RETRY_INTERVAL).await;
        }
    }

    async fn poll_leaderships(self: Rc<Self>, node: NodeId, shard: Rc<Shard<B>>) {
        let mut version = 0;
        let mut known = BTreeSet::new();
        while !self.is_closed() && (version > 0 || shard.view().node(node).is_some()) {
            // A node that does not respond is treated as leading nothing.
            let response =
                self.call_node(node, CONTROLLER, PollLeaderships(version)).await.unwrap_or_default();
            let now = BTreeSet::from_iter(response.partitions);
            let gone = known.difference(&now).map(|&(raft_group, ..)| Leadership {
                raft_group,
                leader: None,
                epoch: 0,
            });
            let new = now.difference(&known).map(|&(raft_group, shard, epoch)| Leadership {
                raft_group,
                leader: Some((node, shard)),
                epoch,
            });
            let updates: Vec<_> = gone.chain(new).collect();
            if !updates.is_empty() {
                self.broadcast_leaderships(UpdateSource::Node(node), &updates);
            }
            version = response.version;
            known = now;
            self.backend().sleep(if version == 0 { RETRY_INTERVAL } else { COALESCE_DELAY }).await;
        }
    }

    /// Responds to another node's long poll.
    pub async fn wait_for_leaderships(&self, PollLeaderships(known): PollLeaderships) -> NodeLeaderships {
        let leaders = self.leaders();
        let change = async {
            while leaders.own_version() == known {
                leaders.changed().await;
            }
        };
        let _ = timeout(self.backend(), POLL_TIMEOUT, change).await;
        NodeLeaderships { version: leaders.own_version(), partitions: leaders.own() }
    }
}
