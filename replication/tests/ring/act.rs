//! The simulator's actions. A run is a list of them: replaying it gives the same run, and omitting some gives
//! a smaller one. An action that no longer applies does nothing.

use crate::common::DrainMode;
use flumen_replication::{ConfChange, Index, ReplicaId, Role};
use std::fmt;

/// Identifies a message in flight by its link and the number of earlier messages still in flight on that
/// link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct MessageRef {
    pub(crate) from: ReplicaId,
    pub(crate) to: ReplicaId,
    pub(crate) nth: usize,
}

/// One step of a run.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Action {
    /// Time passes, and callers drain their drivers in this mode from now on.
    Time(DrainMode),
    Tick(ReplicaId),
    /// The caller takes everything that the driver has ready.
    Drain(ReplicaId),
    /// This many journal groups become durable; the driver is notified of each, or only of the last.
    Sync(ReplicaId, usize, bool),
    Deliver(MessageRef),
    /// A message is lost, with or without a report to its sender.
    Lose(MessageRef, bool),
    Repeat(MessageRef),
    /// A message is delivered to the wrong replica.
    Stray(MessageRef, ReplicaId),
    Propose(ReplicaId),
    /// A replica is told to campaign.
    Campaign(ReplicaId),
    Transfer(ReplicaId, ReplicaId),
    /// A change that is based on the configuration at this index.
    Change(ReplicaId, Index, ConfChange),
    Leave(ReplicaId),
    /// A fence after the removal of the second replica.
    Fence(ReplicaId, ReplicaId),
    Create(ReplicaId),
    /// Destroyed, if its fence is committed.
    Destroy(ReplicaId),
    /// An applied mark, and a compaction this many entries before it.
    Checkpoint(ReplicaId, Option<u64>),
    /// A late state machine applies what it was handed.
    Apply(ReplicaId),
    /// A late read completes.
    Answer(ReplicaId),
    /// A crash, after this many of the queued journal groups had reached the disk.
    Crash(ReplicaId, usize),
    Boot(ReplicaId),
    /// A disk is lost permanently, if the others keep a quorum.
    Wipe(ReplicaId),
}

impl Action {
    /// The replica that it affects.
    pub(crate) fn who(&self) -> Option<ReplicaId> {
        match self {
            Action::Time(_) => None,
            Action::Deliver(message_ref)
            | Action::Lose(message_ref, _)
            | Action::Repeat(message_ref)
            | Action::Stray(message_ref, _) => Some(message_ref.to),
            Action::Tick(id)
            | Action::Drain(id)
            | Action::Sync(id, ..)
            | Action::Propose(id)
            | Action::Campaign(id)
            | Action::Transfer(id, _)
            | Action::Change(id, ..)
            | Action::Leave(id)
            | Action::Fence(id, _)
            | Action::Create(id)
            | Action::Destroy(id)
            | Action::Checkpoint(id, _)
            | Action::Apply(id)
            | Action::Answer(id)
            | Action::Crash(id, _)
            | Action::Boot(id)
            | Action::Wipe(id) => Some(*id),
        }
    }
}

impl fmt::Display for MessageRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a message {}->{}", self.from, self.to)?;
        if self.nth > 0 { write!(f, " that overtakes {}", self.nth) } else { Ok(()) }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Time(drain_mode) => write!(f, "time passes; callers take {drain_mode:?}"),
            Action::Tick(id) => write!(f, "{id} ticks"),
            Action::Drain(id) => write!(f, "{id} hands out what it has"),
            Action::Sync(id, groups, false) => write!(f, "{id}: up to {groups} groups become durable"),
            Action::Sync(id, groups, true) => write!(f, "{id}: up to {groups} groups become durable at once"),
            Action::Deliver(message_ref) => write!(f, "{message_ref} arrives"),
            Action::Lose(message_ref, told) => {
                write!(f, "{message_ref} is lost{}", if *told { ", and its sender is told" } else { "" })
            }
            Action::Repeat(message_ref) => write!(f, "{message_ref} arrives, and will once more"),
            Action::Stray(message_ref, receiver) => write!(f, "{message_ref} is brought to {receiver}"),
            Action::Propose(id) => write!(f, "{id} is given a write"),
            Action::Campaign(id) => write!(f, "{id} is told to stand for election"),
            Action::Transfer(id, to) => write!(f, "{id} is asked to transfer leadership to {to}"),
            Action::Change(id, made_for, change) => {
                write!(f, "{id} is asked, for the configuration at {made_for}, to make")?;
                for (id, role) in &change.roles {
                    let role = match role {
                        Role::Voter => "a voter",
                        Role::Learner => "a learner",
                        Role::Removed => "go",
                    };
                    write!(f, " {id} {role}")?;
                }
                write!(f, " ({:?})", change.leave)
            }
            Action::Leave(id) => write!(f, "{id} is asked to leave the joint configuration"),
            Action::Fence(id, gone) => write!(f, "{id} is asked for a fence after the removal of {gone}"),
            Action::Create(id) => write!(f, "{id} is created, empty"),
            Action::Destroy(id) => write!(f, "{id} is destroyed"),
            Action::Checkpoint(id, None) => write!(f, "{id} marks what it has applied"),
            Action::Checkpoint(id, Some(behind)) => {
                write!(f, "{id} marks what it has applied, and cuts its log {behind} entries before")
            }
            Action::Apply(id) => write!(f, "{id} applies what it was handed"),
            Action::Answer(id) => write!(f, "{id}: a read is done"),
            Action::Crash(id, kept) => write!(f, "{id} CRASHES; {kept} of its queued groups are on disk"),
            Action::Boot(id) => write!(f, "{id} BOOTS"),
            Action::Wipe(id) => write!(f, "{id} LOSES ITS DISK permanently"),
        }
    }
}
