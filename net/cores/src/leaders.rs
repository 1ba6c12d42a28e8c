//! Who leads which group, as every core of a node knows it: each shard says what its replicas have heard, each other node what it
//! leads, and all cores keep that. Reading it costs a look into a table.

use flumen_engine::Leadership;
use flumen_engine::table::GroupTable;
use flumen_io::local::Notify;
use flumen_model::{GroupId, NodeId, ShardId};
use smallvec::SmallVec;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// Who says so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Witness {
    /// A shard of this node.
    Shard(ShardId),
    /// Another node.
    Node(NodeId),
}

/// What each has said last of one group.
type Said = SmallVec<[(Witness, Leadership); 1]>;

/// The leaders of all groups that this node has heard of.
#[derive(Default)]
pub struct Leaders {
    known: RefCell<GroupTable<Said>>,
    /// The partitions that this node leads, with their epochs; and how often that has changed.
    own: RefCell<BTreeMap<(GroupId, ShardId), u32>>,
    own_changes: Cell<u64>,
    changed: Notify,
}

impl Leaders {
    /// Who leads a group, by the newest word; `None` of one that this node has not heard of.
    pub fn of(&self, group: GroupId) -> Option<Leadership> {
        let known = self.known.borrow();
        known
            .get(&group)?
            .iter()
            .map(|(_, said)| *said)
            .max_by_key(|said| (said.epoch, said.leader.is_some()))
    }

    /// Waits until something changes.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Names what this node leads now; never 0.
    pub(crate) fn own_version(&self) -> u64 {
        self.own_changes.get() + 1
    }

    pub(crate) fn own(&self) -> Vec<(GroupId, ShardId, u32)> {
        self.own.borrow().iter().map(|(&(group, shard), &epoch)| (group, shard, epoch)).collect()
    }

    /// Takes a witness's word in the place of his last one; `me` is this node.
    pub(crate) fn learn(&self, me: NodeId, witness: Witness, news: &[Leadership]) {
        let mut known = self.known.borrow_mut();
        for one in news {
            let said = known.entry(one.group).or_default();
            said.retain(|(other, _)| *other != witness);
            said.extend((one.epoch > 0).then_some((witness, *one)));
            if said.is_empty() {
                known.remove(&one.group);
            }
            if let (Witness::Shard(shard), false) = (witness, one.group.is_state()) {
                self.note_own((one.group, shard), (one.leader == Some((me, shard))).then_some(one.epoch));
            }
        }
        drop(known);
        self.changed.notify_all();
    }

    fn note_own(&self, replica: (GroupId, ShardId), epoch: Option<u32>) {
        let mut own = self.own.borrow_mut();
        let before = match epoch {
            Some(epoch) => own.insert(replica, epoch),
            None => own.remove(&replica),
        };
        self.own_changes.set(self.own_changes.get() + u64::from(before != epoch));
    }
}
