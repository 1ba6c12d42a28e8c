//! The detection of members that have moved to another address. No I/O.

use flumen_engine::metadata::{Address, MetadataView};
use flumen_model::NodeId;
use std::collections::BTreeMap;

/// A move counts as recent for this many checks. The moved node's first heartbeats may follow its announcement.
const RECENT_CHECKS: u32 = 5;

#[derive(Default)]
pub(super) struct MoveWatch {
    addresses: BTreeMap<NodeId, Address>,
    checks_left: u32,
}

impl MoveWatch {
    /// Whether a member's address has changed since the last call, or shortly before it.
    pub(super) fn has_recent_move(&mut self, view: &MetadataView) -> bool {
        self.checks_left = self.checks_left.saturating_sub(1);
        for node in view.nodes() {
            let Some(address) = node.peer_address() else { continue };
            if self.addresses.insert(node.id, address.clone()).is_some_and(|before| before != *address) {
                self.checks_left = RECENT_CHECKS;
            }
        }
        self.checks_left > 0
    }
}
