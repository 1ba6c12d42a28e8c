//! The checks before a run changes an earlier backup: the backup still has its files, and the source continues
//! its history. Otherwise the backup may hold the only copy of records, so the whole run fails.

use super::cut::Cut;
use super::destination::Destination;
use flumen_engine::metadata::MetadataView;
use flumen_io::IoBackend;
use flumen_log::{RaftGroupLog, RaftGroupState};
use flumen_model::{Code, Error, RaftGroupId, Result};
use flumen_replication::Term;

impl<B: IoBackend> Destination<'_, B> {
    /// Fails if a segment file of the backup is missing or too short. A run would not copy it again.
    /// The journal can still have a partition that a run has dropped, so only those of the `stored` metadata count.
    pub(super) async fn check_files(&self, stored: &MetadataView) -> Result<()> {
        for log in self.shards.iter().flat_map(|shard| shard.log().raft_groups()) {
            let Some(segments) = log.segments().filter(|_| stored.partition(log.raft_group()).is_some())
            else {
                continue;
            };
            if let Some(first) =
                segments.repairer().missing_files(self.backend, log.log_start()).await.first()
            {
                let message = format!(
                    "the backup is corrupt at {}: {}; put that file back, or back up into an empty directory",
                    first.corruption.file.display(),
                    first.corruption.what
                );
                return Err(Error::new(Code::Corrupt, message));
            }
        }
        Ok(())
    }

    /// Fails if the source has provably another history. Returns whether term ids have shown that it has not.
    pub(super) fn check_history(&self, cut: &Cut) -> Result<bool> {
        let view = cut.machine.view();
        let mut is_proven = true;
        for log in self.shards.iter().flat_map(|shard| shard.log().raft_groups()) {
            let compared = match log.raft_group() {
                RaftGroupId::METADATA => compare_metadata(&log.state(), &cut.metadata),
                // Each run replaces the committed offsets as a whole.
                RaftGroupId::OFFSETS => Ok(true),
                _ => compare_partition(&log, &view, cut),
            };
            is_proven &= compared.map_err(|evidence| {
                let message = format!(
                    "the source has another history than this backup ({evidence}), as after a return to a disk \
                     snapshot. The backup is unchanged, and may have the only copy of records: keep it, and \
                     back up into an empty directory"
                );
                Error::new(Code::Corrupt, message)
            })?;
        }
        Ok(is_proven)
    }
}

/// Whether the histories are proven to be the same, or the evidence of a conflict.
type Comparison = std::result::Result<bool, String>;

fn compare_metadata(own: &RaftGroupState, source: &RaftGroupState) -> Comparison {
    match own.has_same_history(source) {
        _ if source.start.index < own.start.index => Err("its metadata is older".to_owned()),
        Some(false) => Err("its metadata differs".to_owned()),
        is_same => Ok(is_same.is_some()),
    }
}

fn compare_partition<B: IoBackend>(log: &RaftGroupLog<B>, view: &MetadataView, cut: &Cut) -> Comparison {
    let own = log.state();
    let Some((topic, placed)) = view.partition(log.raft_group()) else {
        return match view.is_deleted(log.raft_group()) {
            true => Ok(true),
            false => Err(format!("it has never had the topic with the id {}", own.topic)),
        };
    };
    if (topic.id, placed.number) != (own.topic, own.partition) {
        return Err(format!("its topic {} has taken the place of another one", topic.name));
    }
    let Some(Ok(source)) = cut.partitions.get(&log.raft_group()) else { return Ok(true) };
    // The copy reports an accepted loss for that partition alone.
    let has_had_loss = source.start.term.0.saturating_sub(own.start.term.0) >= Term::LOSS_STEP;
    match own.has_same_history(source) {
        _ if has_had_loss || own.next_offset == own.log_start => Ok(true),
        Some(false) => Err(format!("the records of {}/{} differ", topic.name, placed.number)),
        is_same => Ok(is_same.is_some()),
    }
}
