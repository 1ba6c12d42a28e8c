//! Disk sizing: the journal size of a new directory, and the free-space thresholds at which a node warns and
//! rejects records. The thresholds depend on the disk's size and never on its free space. Otherwise a full
//! node would accept records again after each restart, until no space was left.

use super::resources::{Directory, Resources};
use crate::Config;
use crate::display::{bytes, counted};
use flumen_model::node::limits::{
    BLOCK_BYTES, DEFAULT_JOURNALS_BYTES_MAX, DISK_REFUSE_DIVISOR, DISK_RESERVE_DIVISOR, DISK_WARN_DIVISOR,
    JOURNAL_BYTES_MIN, JOURNAL_FILES, JOURNALS_DISK_DIVISOR, RECORDS_SPACE_BYTES_MIN,
};
use flumen_model::{Code, Error, Result};
use flumen_tuning::{Space, SpaceNeeds};

/// Sizes the journals and the thresholds. Returns a warning if an existing directory's disk can never have
/// space for records.
///
/// # Errors
/// A new directory's disk is too small, or too full now. No data depends on that node yet.
pub(super) fn fit(config: &mut Config, resources: &Resources, shards: u64) -> Result<Option<String>> {
    let space = resources.space.unwrap_or(Space { free: u64::MAX, total: u64::MAX });
    // The smallest drive gets at most an equal share.
    let drives = config.data.all().len() as u64;
    let shards = shards.div_ceil(drives);
    let journals = match resources.directory {
        Directory::Formatted { journals_bytes, .. } => journals_bytes / drives,
        _ => {
            config.limits.journal_bytes = journal_bytes(config, space, shards);
            config.limits.journal_bytes.saturating_mul(shards)
        }
    };
    fit_thresholds(config, space.total.saturating_sub(journals));
    let is_new = resources.directory == Directory::New && !config.require_existing;
    let requirement = SpaceRequirement { config, is_new, space, shards, journals };
    match requirement.all() {
        all if all <= if is_new { space.free } else { space.total } => Ok(None),
        // An existing node must start, so that its records can be read or deleted.
        _ if !is_new => Ok(Some(requirement.message())),
        all if all > space.total => Err(Error::new(Code::InvalidSetting, requirement.message())),
        _ => Err(Error::new(Code::DiskFull, requirement.message())),
    }
}

/// The free space that each drive of a sized node needs. An existing node already has its journals and its reserve.
pub(super) fn needs(config: &Config, resources: &Resources) -> SpaceNeeds {
    let limits = &config.limits;
    let shards = u64::from(config.shards.unwrap_or(1)).div_ceil(config.data.all().len() as u64);
    let preallocated = match resources.directory {
        Directory::New => (limits.journal_bytes * shards).saturating_add(limits.disk_reserve_bytes),
        _ => 0,
    };
    SpaceNeeds {
        least: preallocated.saturating_add(limits.disk_refuse_bytes),
        wanted: preallocated.saturating_add(limits.disk_warn_bytes),
    }
}

/// The journal size per shard for a new directory.
fn journal_bytes(config: &Config, space: Space, shards: u64) -> u64 {
    let configured = config.limits.journal_bytes;
    if config.is_set("journal_bytes") {
        // Journal files consist of whole blocks.
        return configured - configured % (JOURNAL_FILES * BLOCK_BYTES) as u64;
    }
    let default_max = if config.is_set("shards") { u64::MAX } else { DEFAULT_JOURNALS_BYTES_MAX };
    let part = (space.free / JOURNALS_DISK_DIVISOR).min(default_max) / shards;
    configured.min((part - part % JOURNAL_BYTES_STEP).max(JOURNAL_BYTES_MIN))
}

/// Each journal file is a whole number of MiB.
const JOURNAL_BYTES_STEP: u64 = (JOURNAL_FILES as u64) << 20;

/// Sizes the thresholds for the space that the journals leave. They are powers of two because the size of
/// some filesystems fluctuates, and the reserve file is recreated whenever its size changes.
fn fit_thresholds(config: &mut Config, available: u64) {
    let lowered = |key, most: u64, part: u64| match config.is_set(key) {
        true => most,
        false => most.min(1 << (available / part).max(1).ilog2()),
    };
    let limits = &config.limits;
    let refuse = lowered("limits.disk_refuse_bytes", limits.disk_refuse_bytes, DISK_REFUSE_DIVISOR);
    let reserve = lowered("limits.disk_reserve_bytes", limits.disk_reserve_bytes, DISK_RESERVE_DIVISOR);
    let warn = lowered("limits.disk_warn_bytes", limits.disk_warn_bytes, DISK_WARN_DIVISOR);
    let limits = &mut config.limits;
    limits.disk_refuse_bytes = refuse;
    limits.disk_reserve_bytes = reserve;
    limits.disk_warn_bytes = warn.max(refuse);
}

/// The disk space that a node needs before it can accept a record.
struct SpaceRequirement<'a> {
    config: &'a Config,
    is_new: bool,
    space: Space,
    shards: u64,
    /// The total size of all journals.
    journals: u64,
}

impl SpaceRequirement<'_> {
    fn all(&self) -> u64 {
        let limits = &self.config.limits;
        let parts =
            [self.journals, limits.disk_refuse_bytes, limits.disk_reserve_bytes, RECORDS_SPACE_BYTES_MIN];
        parts.into_iter().fold(0, u64::saturating_add)
    }

    fn message(&self) -> String {
        let limits = &self.config.limits;
        let Space { free, total } = self.space;
        // The setting that could be lowered, and by how much: a journal has a minimum size, and an existing
        // one cannot be resized.
        let journals = match (self.is_new, limits.journal_bytes > JOURNAL_BYTES_MIN) {
            (true, true) => (self.journals, "journal_bytes"),
            (true, false) => (self.journals - JOURNAL_BYTES_MIN, "shards"),
            (false, _) => (0, ""),
        };
        let refuse = (limits.disk_refuse_bytes, "limits.disk_refuse_bytes");
        let reserve = (limits.disk_reserve_bytes, "limits.disk_reserve_bytes");
        let (_, largest) = journals.max(refuse).max(reserve);
        format!(
            "not enough disk space for {}: the disk has {} with {} free, and a node needs {} to accept \
             records: {} for the journals of {} (journal_bytes), {} kept free \
             (limits.disk_refuse_bytes), a reserve of {} (limits.disk_reserve_bytes) and {} for \
             records; free some space, or lower {largest}",
            self.config.data.texts().join(" or "),
            bytes(total),
            bytes(free),
            bytes(self.all()),
            bytes(self.journals),
            counted(self.shards, "shard"),
            bytes(limits.disk_refuse_bytes),
            bytes(limits.disk_reserve_bytes),
            bytes(RECORDS_SPACE_BYTES_MIN),
        )
    }
}
