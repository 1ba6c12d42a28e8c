//! The settings of subscribers and consumer group members.

use flumen_model::limits::ORDINARY_BATCH_BYTES_MAX;
use flumen_model::topic::check_name;
use flumen_model::{Code, Error, Offset, Result, UnixMillis};
use flumen_wire::OffsetOf;

/// The offset at which reading starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// At the log start offset.
    Earliest,
    /// At the end of the log: only new records are read.
    Latest,
    /// At this offset.
    Offset(Offset),
    /// At the first record at or after this timestamp, or at the end if there is none.
    Time(UnixMillis),
}

/// What to do when the position is below the log start offset or beyond the end, like Kafka's
/// `auto.offset.reset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum OutOfRange {
    /// Continue at the log start offset.
    #[default]
    Earliest,
    /// Continue at the end of the log.
    Latest,
    /// Stop the partition with an error.
    Error,
}

/// A subscriber's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriberSettings {
    /// The subscription name under which offsets are committed; `None` disables commits. A partition with a
    /// committed offset starts there.
    pub name: Option<String>,
    /// Where a partition without a committed offset starts. In a topic that is read as a whole, a partition
    /// starts at its log start offset instead if it was added while the subscriber ran, or if another
    /// partition has a committed offset.
    pub start: Start,
    /// What to do when the position is out of range.
    pub out_of_range: OutOfRange,
    /// The flow-control window: how many bytes of batches the node may push per partition ahead of the
    /// reader.
    pub credit_bytes: u32,
}

impl Default for SubscriberSettings {
    fn default() -> SubscriberSettings {
        SubscriberSettings {
            name: None,
            start: Start::Earliest,
            out_of_range: OutOfRange::Earliest,
            credit_bytes: ORDINARY_BATCH_BYTES_MAX as u32,
        }
    }
}

impl SubscriberSettings {
    /// Rejects invalid settings.
    pub(crate) fn check(&self) -> Result<()> {
        if self.credit_bytes < 2 {
            return Err(Error::new(Code::InvalidSetting, "a subscriber needs credit_bytes of at least 2"));
        }
        self.name.as_ref().map_or(Ok(()), |name| check_name("subscription", name))
    }
}

/// The start offset of a partition, as far as it is resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// The committed offset, or else the `start` setting.
    Committed,
    /// At this offset.
    Offset(Offset),
    /// An offset that the node must look up.
    Of(OffsetOf),
}

impl From<Start> for Target {
    fn from(start: Start) -> Target {
        match start {
            Start::Earliest => Target::Of(OffsetOf::Earliest),
            Start::Latest => Target::Of(OffsetOf::Latest),
            Start::Offset(offset) => Target::Offset(offset),
            Start::Time(time) => Target::Of(OffsetOf::Time(time)),
        }
    }
}

/// The settings of a consumer group member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupSettings {
    /// Where a topic starts if the group has no committed offset in it. Partitions that are added later are
    /// read from their start.
    pub start: Start,
    /// What to do when the position is out of range.
    pub out_of_range: OutOfRange,
    /// Whether a record counts as processed when the next one is requested. Offsets are then committed about
    /// once a second, and before a partition is reassigned. Otherwise only `commit` commits them, and a
    /// revoked partition waits ten seconds for that call.
    pub auto_commit: bool,
}

impl Default for GroupSettings {
    fn default() -> GroupSettings {
        GroupSettings { start: Start::Earliest, out_of_range: OutOfRange::Earliest, auto_commit: true }
    }
}
