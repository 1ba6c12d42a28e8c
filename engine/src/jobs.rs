//! The background jobs of a shard. Each is a type in a folder of its own that owns its state and its tasks,
//! and sees the shard through a `ShardHandle`. A new job is a field here, and `Shard::start` starts it.

use crate::backup::BackupHolds;
use crate::catch_up::{CatchUp, RecordSource, Scrubber};
use crate::compaction::Cleaner;
use crate::leader_election::LeaderElection;
use crate::mirroring::MirrorWriter;
use crate::retention::RetentionEnforcer;
use crate::shard::ShardHandle;
use crate::share_partitions::SharePartitions;
use crate::tiering::TieredStorage;
use flumen_io::IoBackend;
use std::rc::Rc;

/// The jobs of one shard.
pub struct Jobs<B: IoBackend> {
    /// Deletes expired records.
    pub retention: Rc<RetentionEnforcer<B>>,
    /// Compacts partitions.
    pub cleaner: Rc<Cleaner<B>>,
    /// Keeps the records that running backups need.
    pub backup_holds: Rc<BackupHolds<B>>,
    /// Reads stored records for other replicas and for backups.
    pub record_source: Rc<RecordSource<B>>,
    /// Searches the stored records for corruption.
    pub scrubber: Rc<Scrubber<B>>,
    /// Installs snapshots, and backfills missing and corrupt records.
    pub catch_up: Rc<CatchUp<B>>,
    /// Delivers the records of queues and share groups, and expires their locks.
    pub shares: Rc<SharePartitions<B>>,
    /// Moves leaderships to the replicas that should have them.
    pub leaders: Rc<LeaderElection<B>>,
    /// Appends to mirrored partitions.
    pub mirrors: MirrorWriter<B>,
    /// Moves old records to the object store, and reads them back.
    pub tiering: Rc<TieredStorage<B>>,
}

impl<B: IoBackend> Jobs<B> {
    pub(crate) fn new(shard: &Rc<ShardHandle<B>>) -> Jobs<B> {
        Jobs {
            retention: Rc::new(RetentionEnforcer::new(shard)),
            cleaner: Rc::new(Cleaner::new(shard)),
            backup_holds: Rc::new(BackupHolds::new(shard)),
            record_source: Rc::new(RecordSource::new(shard)),
            scrubber: Rc::new(Scrubber::new(shard)),
            catch_up: Rc::new(CatchUp::new(shard)),
            leaders: Rc::new(LeaderElection::new(shard)),
            shares: Rc::new(SharePartitions::new(shard)),
            mirrors: MirrorWriter::new(shard),
            tiering: Rc::new(TieredStorage::new(shard)),
        }
    }
}
