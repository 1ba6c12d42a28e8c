//! A leader whose quorum needs a follower with a full disk. It admits no batch, because each one would use up
//! that follower's last space, or else block the deletions that come after it.

use super::Partition;
use flumen_io::IoBackend;
use flumen_model::{Code, Error};

/// Whether this replica is such a leader.
pub(crate) fn are_needed<B: IoBackend>(partition: &Partition<B>) -> bool {
    partition.driver.borrow().as_ref().is_some_and(|driver| driver.members().needs_full_follower())
}

/// Clients retry this error, because retention or tiering may free the space in a moment.
pub(super) fn error<B: IoBackend>(partition: &Partition<B>) -> Error {
    partition.error(
        Code::NotEnoughReplicas,
        "a follower's disk is full, and the other replicas are no majority; free space on the nodes that \
         `flumen cluster check` names, and start any that is offline",
    )
}
