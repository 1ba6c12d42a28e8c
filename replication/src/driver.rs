//! The driver of one Raft replica: its state, construction and accessors. The submodules hold its inputs and
//! outputs. Only its own methods may change the underlying `RawNode`.

mod conf;
mod early_apply;
mod hints;
mod history;
mod input;
mod lease;
mod lost_tail;
mod members;
mod output;
mod promise;
mod propose;
mod quiesce;
mod receipts;
mod stamp;

use crate::cause::LeaderChangeCause;
use crate::conf::Conf;
use crate::counters::Counters;
use crate::entry::Entry;
use crate::ids::{Index, ReplicaId, Term};
use crate::in_flight::InFlightWrites;
use crate::log_view::LogView;
use crate::ready::Write;
use crate::state::{HardState, Restored, SnapshotPoint};
pub use hints::Hints;
use history::History;
pub use history::HistoryCheck;
use lease::Lease;
use members::Responses;
pub use members::{Candidacy, Members};
use promise::Promise;
pub use promise::Renewals;
pub use quiesce::Liveness;
use quiesce::Quiescence;
use raft::{RawNode, StateRole};
use receipts::Receipts;
pub(crate) use stamp::Stamp;

/// The static configuration of a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This replica's id, which no other replica has ever used.
    pub id: ReplicaId,
    /// The seed of its election timeouts.
    pub seed: u64,
    /// The minimum election timeout in ticks; the maximum is twice that.
    pub election_ticks: usize,
    /// Ticks between a leader's heartbeats.
    pub heartbeat_ticks: usize,
    /// Its position among the replicas, from 0. A lower rank campaigns sooner.
    pub rank: u32,
    /// The approximate payload limit of one message; one entry always fits.
    pub message_bytes_max: u64,
    /// Append messages in flight to one follower.
    pub messages_in_flight_max: usize,
    /// The limit on uncommitted payload bytes; one entry always fits. Without it, a slow follower would never
    /// catch up.
    pub uncommitted_bytes_max: u64,
    /// The limit on uncommitted entries.
    pub uncommitted_entries_max: u64,
    /// The leader broadcasts a new commit index at once instead of with its next message. This costs two
    /// messages per entry and follower, and is for state machines that are read on followers.
    pub broadcasts_commit: bool,
    /// Bytes of applied entries that a leader keeps in memory for live followers that may still need them.
    pub kept_bytes_max: usize,
}

impl Config {
    /// For ticks of 10 ms: an election after one to two seconds, a heartbeat every 100 ms.
    pub fn new(id: ReplicaId, seed: u64) -> Config {
        Config {
            id,
            seed,
            election_ticks: 100,
            heartbeat_ticks: 10,
            rank: 0,
            message_bytes_max: 1 << 20,
            messages_in_flight_max: 64,
            uncommitted_bytes_max: 16 << 20,
            uncommitted_entries_max: 16 << 10,
            broadcasts_commit: true,
            kept_bytes_max: 1 << 20,
        }
    }

    fn raft(&self, applied: Index) -> raft::Config {
        raft::Config {
            id: self.id.0,
            election_tick: self.election_ticks,
            heartbeat_tick: self.heartbeat_ticks,
            applied: applied.0,
            max_size_per_msg: self.message_bytes_max.min(self.uncommitted_bytes_max),
            max_inflight_msgs: self.messages_in_flight_max,
            check_quorum: true,
            pre_vote: true,
            batch_append: true,
            skip_bcast_commit: !self.broadcasts_commit,
            max_uncommitted_size: self.uncommitted_bytes_max,
            ..raft::Config::default()
        }
    }
}

/// One replica of one Raft group.
pub struct Driver {
    config: Config,
    raw: RawNode<LogView>,
    in_flight: InFlightWrites,
    /// Committed and durable here, not yet taken by the caller.
    committed: Vec<Entry>,
    /// The caller's applied index.
    applied: Index,
    /// The last entry that the caller took before it was durable here.
    taken_early: Index,
    /// The number of the newest Ready, and of the newest one given to the caller.
    number: u64,
    given: u64,
    /// Pending writes that the caller has not taken yet.
    backlog: Write,
    /// A backlog with only a commit index must not wait for the next entries.
    is_commit_due: bool,
    /// An emptied vector for the entries of the next write.
    spare: Vec<Entry>,
    /// The hard state as of the newest Ready.
    hard_state: HardState,
    now_ticks: u64,
    /// Entries were appended that have not been sent to followers yet.
    broadcast: bool,
    wants_campaign: bool,
    /// Whether this replica is willing to lead.
    candidacy: Candidacy,
    /// Snapshots in flight: the receiver and the send time.
    snapshots: Vec<(ReplicaId, u64)>,
    responses: Responses,
    lease: Lease,
    promise: Promise,
    history: History,
    hints: Hints,
    sends_receipts: bool,
    receipts: Receipts,
    quiesce: Option<Quiescence>,
    counters: Counters,
    leader_change_cause: LeaderChangeCause,
    /// The reason for the last leadership transfer that this replica started.
    transfer_cause: LeaderChangeCause,
}

impl Driver {
    /// The initial state of a Raft group's first members; see [`Restored::bootstrap`]. A replica that joins
    /// later starts with [`Restored::joining`].
    pub fn bootstrap(point: SnapshotPoint) -> Restored {
        Restored::bootstrap(point)
    }

    /// Creates a replica from its recovered or initial state.
    ///
    /// # Panics
    /// If `restored` is inconsistent ([`Restored::check`]): a log must never be guessed.
    pub fn new(config: Config, restored: Restored) -> Driver {
        if let Err(why) = restored.check() {
            panic!("replica {}: {why}", config.id);
        }

        let applied = restored.applied;
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let mut raw = RawNode::new(&config.raft(applied), LogView::new(restored), &logger)
            .expect("the settings are valid, and the in-memory log view cannot fail at startup");

        // Only a leader needs the buffers that track its messages, and a node has thousands of replicas.
        raw.raft.maybe_free_inflight_buffers();

        Driver {
            hints: Hints::new(config.id),
            hard_state: HardState::of(&raw.raft),
            config,
            raw,
            in_flight: InFlightWrites::default(),
            committed: Vec::new(),
            applied,
            taken_early: applied,
            number: 0,
            given: 0,
            backlog: Write::default(),
            is_commit_due: false,
            spare: Vec::new(),
            now_ticks: 0,
            broadcast: false,
            wants_campaign: false,
            candidacy: Candidacy::default(),
            snapshots: Vec::new(),
            responses: Responses::default(),
            lease: Lease::default(),
            promise: Promise::default(),
            history: History::default(),
            sends_receipts: false,
            receipts: Receipts::default(),
            quiesce: None,
            counters: Counters::default(),
            leader_change_cause: LeaderChangeCause::Startup,
            transfer_cause: LeaderChangeCause::Transfer,
        }
    }

    /// This replica's id.
    pub fn id(&self) -> ReplicaId {
        self.config.id
    }

    /// Whether this replica believes that it is the leader.
    pub fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// The leader, as far as this replica knows.
    pub fn leader(&self) -> Option<ReplicaId> {
        Some(ReplicaId(self.raw.raft.leader_id)).filter(|id| *id != ReplicaId::NONE)
    }

    /// Why this replica last lost its leader or its own leadership, for logs.
    pub fn leader_change_cause(&self) -> LeaderChangeCause {
        self.leader_change_cause
    }

    /// The newest term this replica knows.
    #[inline]
    pub fn term(&self) -> Term {
        Term::from_raft(self.raw.raft.term)
    }

    /// The commit index. It may be ahead of this replica's own fsync: **acknowledgements use this index**.
    pub fn commit(&self) -> Index {
        Index(self.raw.raft.raft_log.committed)
    }

    /// The last entry that is durable on this replica.
    pub fn persisted_index(&self) -> Index {
        Index(self.raw.raft.raft_log.persisted)
    }

    /// The last entry, durable or not.
    #[inline]
    pub fn last_index(&self) -> Index {
        Index(self.raw.raft.raft_log.last_index())
    }

    /// The term of an entry from the log start on, durable or not.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        let log = &self.raw.raft.raft_log;
        let known = (self.start().index..=self.last_index()).contains(&index);
        known.then(|| log.term(index.0).ok()).flatten().map(Term::from_raft)
    }

    /// The applied index that the caller has reported.
    pub fn applied_index(&self) -> Index {
        self.applied
    }

    /// The start of the log.
    pub fn start(&self) -> &SnapshotPoint {
        self.raw.store().start()
    }

    /// The current configuration: the newest one that was applied here.
    #[inline]
    pub fn conf(&self) -> &Conf {
        self.raw.store().conf().1
    }

    /// The index at which it took effect. A change names the index that it is based on
    /// ([`Driver::propose_conf`]).
    pub fn conf_index(&self) -> Index {
        self.raw.store().conf().0
    }

    /// The configurations since the log start, oldest first. The caller must write those up to an applied
    /// mark before the mark.
    pub fn confs(&self) -> &[(Index, Conf)] {
        self.raw.store().confs()
    }

    /// Whether this replica is the only voter.
    pub fn is_sole_voter(&self) -> bool {
        self.conf().is_sole_voter(self.config.id)
    }

    /// The entries that were handed out for writing and are not applied yet, in order.
    pub fn open_entries(&self) -> Vec<Entry> {
        self.raw.store().entries_after(self.applied).cloned().collect()
    }

    /// Whether [`Driver::tick`] has any effect. A leader without other members needs no ticks; ticking ten
    /// thousand idle ones would cost 1% of a core.
    pub fn needs_ticks(&self) -> bool {
        !(self.is_leader() && self.is_alone())
    }

    /// Whether a Ready that must be durable is in flight.
    pub fn is_writing(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// A follower's durable match index; `None` unless this replica leads.
    pub fn matched(&self, id: ReplicaId) -> Option<Index> {
        let progress = self.raw.raft.prs().get(id.0).filter(|_| self.is_leader());
        progress.map(|progress| Index(progress.matched))
    }

    /// Counters of rare events.
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// Whether there is no other member.
    fn is_alone(&self) -> bool {
        let conf = self.conf();
        conf.is_sole_voter(self.config.id) && conf.learners.is_empty()
    }

    /// Whether a snapshot is not durable yet. Nothing may advance until it is.
    pub fn is_installing(&self) -> bool {
        self.raw.snap().is_some() || self.in_flight.has_point()
    }

    /// Whether this is a sole voter that is not the leader and has pending writes. If it campaigned now, it
    /// would lead at once over a log whose tail is not durable.
    fn must_flush_first(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        let is_durable = self.in_flight.is_empty() && log.persisted == log.last_index();
        self.is_sole_voter() && !self.is_leader() && !is_durable
    }
}

impl std::fmt::Debug for Driver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "replica {} {:?} term {} log {}..{} commit {} applied {}",
            self.id(),
            self.raw.raft.state,
            self.term(),
            self.start().index,
            self.last_index(),
            self.commit(),
            self.applied
        )
    }
}

#[cfg(test)]
mod tests;
