//! Coverage markers for the code paths of recovery. The simulator counts them to show which paths its runs
//! exercise. They are logged at trace level under their own target, cost nothing unless that is enabled, and
//! never affect behavior.

/// The log target of the markers.
pub const TARGET: &str = module_path!();

/// All markers.
pub const ALL: &[&str] = &[
    REPLACED_SUFFIX,
    GAP,
    NO_CHECKPOINT,
    VOID,
    FLUSHED_DURING_REPLAY,
    DURABLE_APPLIED,
    OWNERS_KNOWN,
    OWNERS_UNKNOWN,
    STATE_LOST,
    VOTE_LOST,
    CORRUPTION_SUPERSEDED,
    PARTS_JOINED,
    PARTS_MISSING,
    TORN_TAIL,
    FILE_LOST,
    DIRECTORY_CORRUPT,
    BLOCK_UNREADABLE,
    READ_BACK,
    NOT_READ_BACK,
];

/// A later leader's entry replaced a suffix of the log.
pub(crate) const REPLACED_SUFFIX: &str = "a later entry replaces a log suffix";
/// Entries are missing before an intact one.
pub(crate) const GAP: &str = "entries are missing before an intact entry";
/// A frame belongs to a Raft group without a checkpoint.
pub(crate) const NO_CHECKPOINT: &str = "a frame of a Raft group without a checkpoint is skipped";
/// A frame precedes a reset of its Raft group.
pub(crate) const VOID: &str = "a frame from before a reset is skipped";
/// The replayed batches exceed the cache size.
pub(crate) const FLUSHED_DURING_REPLAY: &str = "replayed batches are flushed during recovery";
/// A sole voter has durable entries that are not known to be committed.
pub(crate) const DURABLE_APPLIED: &str = "a sole voter's durable entry is applied without a commit";
/// The directory of a corrupt write identifies the affected Raft groups.
pub(crate) const OWNERS_KNOWN: &str = "corruption affects known Raft groups";
/// The Raft groups that corruption affects are unknown.
pub(crate) const OWNERS_UNKNOWN: &str = "corruption affects unknown Raft groups";
/// A Raft group's only checkpoint is corrupt.
pub(crate) const STATE_LOST: &str = "the whole state of a Raft group is lost";
/// A vote or term is corrupt, and no later frame replaces it.
pub(crate) const VOTE_LOST: &str = "a vote or term is lost";
/// A later checkpoint or entry supersedes the corrupt data.
pub(crate) const CORRUPTION_SUPERSEDED: &str = "corrupt data is superseded by later frames";
/// A checkpoint has several parts.
pub(crate) const PARTS_JOINED: &str = "a checkpoint is joined from parts";
/// A checkpoint is missing some of its parts.
pub(crate) const PARTS_MISSING: &str = "a checkpoint with missing parts is skipped";
/// A crash interrupted a write.
pub(crate) const TORN_TAIL: &str = "a torn tail is discarded";
/// A journal file or its header is lost.
pub(crate) const FILE_LOST: &str = "a journal file is lost";
/// A write's directory is corrupt, but its other frames are intact.
pub(crate) const DIRECTORY_CORRUPT: &str = "only the directory of a write is corrupt";
/// The device fails to read a block.
pub(crate) const BLOCK_UNREADABLE: &str = "a journal block is unreadable";
/// A batch that bypassed the journal is intact.
pub(crate) const READ_BACK: &str = "a batch that bypassed the journal is read back";
/// A batch that bypassed the journal is missing or corrupt.
pub(crate) const NOT_READ_BACK: &str = "a batch that bypassed the journal is unreadable";

/// Records that recovery took a path.
pub(crate) fn record(path: &'static str) {
    tracing::trace!(target: TARGET, "{path}");
}
