//! The contents of a backup before a run. The run keeps the topics that the source has deleted since, because the
//! backup may have their last copy.

use flumen_engine::backup::BackupShard;
use flumen_engine::metadata::{Metadata, MetadataView};
use flumen_engine::offsets::Offsets;
use flumen_io::IoBackend;
use flumen_model::{RaftGroupId, Result};

/// The default is an empty backup.
#[derive(Default)]
pub(super) struct EarlierBackup {
    pub(super) view: MetadataView,
    pub(super) offsets: Offsets,
}

impl EarlierBackup {
    pub(super) fn read<B: IoBackend>(first_shard: &BackupShard<B>) -> Result<EarlierBackup> {
        let metadata =
            first_shard.state_machine(RaftGroupId::METADATA).map(|bytes| Metadata::restore(&bytes));
        let offsets = first_shard.state_machine(RaftGroupId::OFFSETS).map(|bytes| Offsets::restore(&bytes));
        Ok(EarlierBackup {
            view: metadata.transpose()?.unwrap_or_default().view(),
            offsets: offsets.transpose()?.unwrap_or_default(),
        })
    }
}
