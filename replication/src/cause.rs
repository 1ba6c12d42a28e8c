//! The causes of leader changes, for logs. No behavior may depend on them.

/// Why a replica last lost its leader or its own leadership, and so why the next election took place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeaderChangeCause {
    /// The replica has not lost a leader since it was created or restarted.
    #[default]
    Startup,
    /// The leader was silent for an election timeout.
    ElectionTimeout,
    /// The caller reported that the leader's process has exited.
    LeaderOffline,
    /// The leader restarted and is campaigning again.
    LeaderRestarted,
    /// A majority did not respond to this leader within an election timeout.
    LostQuorum,
    /// Another replica has a newer term.
    NewerTerm,
    /// An operator made this replica the only voter.
    ForcedReconfiguration,
    /// The leader transferred its leadership. Only the old leader knows the reason, which is one of those
    /// below.
    Transfer,
    /// The target of a leadership transfer did not take over.
    FailedTransfer,
    /// The partition returned to its preferred leader.
    PreferredLeader,
    /// The leader's replica is being reassigned, or has lost its vote.
    Reassignment,
    /// The leader's node is being drained.
    Drain,
    /// The leader's node is in maintenance.
    Maintenance,
    /// The leader's node is shutting down.
    Shutdown,
    /// The leader's disk is full.
    DiskFull,
    /// The leader's disk is slow or hung.
    SlowDisk,
    /// The link between the controller or coordinator and another node is down.
    LinkDown,
    /// The leader cannot reach the object store.
    NoStore,
    /// The leader's records are missing or corrupt.
    MissingRecords,
}

impl LeaderChangeCause {
    /// The value of the log field `cause`.
    pub fn as_str(self) -> &'static str {
        match self {
            LeaderChangeCause::Startup => "startup",
            LeaderChangeCause::ElectionTimeout => "election timeout",
            LeaderChangeCause::LeaderOffline => "leader offline",
            LeaderChangeCause::LeaderRestarted => "leader restarted",
            LeaderChangeCause::LostQuorum => "lost quorum",
            LeaderChangeCause::NewerTerm => "newer leader epoch",
            LeaderChangeCause::ForcedReconfiguration => "forced reconfiguration",
            LeaderChangeCause::Transfer => "leadership transfer",
            LeaderChangeCause::FailedTransfer => "failed leadership transfer",
            LeaderChangeCause::PreferredLeader => "preferred leader election",
            LeaderChangeCause::Reassignment => "reassignment",
            LeaderChangeCause::Drain => "node draining",
            LeaderChangeCause::Maintenance => "node maintenance",
            LeaderChangeCause::Shutdown => "node shutdown",
            LeaderChangeCause::DiskFull => "disk full",
            LeaderChangeCause::SlowDisk => "slow disk",
            LeaderChangeCause::LinkDown => "link down",
            LeaderChangeCause::NoStore => "object store unreachable",
            LeaderChangeCause::MissingRecords => "missing or corrupt records",
        }
    }
}
