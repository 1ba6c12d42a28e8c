//! The mirrored partitions of a shard, and the admission of their appends. The fetcher in `flumen-mirror`
//! drives them.

use crate::partition::{MirrorLog, Partition, full_followers};
use crate::shard::ShardHandle;
use bytes::BytesMut;
use flumen_io::IoBackend;
use flumen_io::local::Notify;
use flumen_model::node::limits::ORDINARY_BATCH_BYTES_MAX;
use flumen_model::{Code, Error, RaftGroupId, Result};
use flumen_state::metadata::Topic;
use flumen_state::mirrored::MirroredState;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// An upper bound for a command or a marker in the journal.
const SMALL_ENTRY_BYTES: usize = 160;
const CACHE_EXCESS_BYTES_MAX: usize = 4 << 20;

/// Tracks the mirrored partitions, and appends to them.
pub struct MirrorWriter<B: IoBackend> {
    shard: Rc<ShardHandle<B>>,
    watched: RefCell<BTreeSet<RaftGroupId>>,
    /// Notified when the shard gets a mirrored partition, or metadata with a mirror.
    pub changed: Notify,
    /// On the controller, the mirrors that have a stopped partition or an error.
    pub failing: RefCell<Vec<String>>,
}

impl<B: IoBackend> MirrorWriter<B> {
    pub(crate) fn new(shard: &Rc<ShardHandle<B>>) -> Self {
        MirrorWriter {
            shard: shard.clone(),
            watched: RefCell::default(),
            changed: Notify::new(),
            failing: RefCell::default(),
        }
    }

    /// Applies a topic's link to one of its partitions.
    pub(crate) fn link(&self, partition: &Partition<B>, topic: &Topic) {
        partition.mirror.linked_generation.set(topic.active_link().map_or(0, |link| link.generation));
        self.watch(partition);
    }

    pub(crate) fn watch(&self, partition: &Partition<B>) {
        if partition.is_mirrored() && self.watched.borrow_mut().insert(partition.raft_group()) {
            self.changed.notify_one();
        }
    }

    /// The shard's replicas of mirrored partitions.
    pub fn partitions(&self) -> Vec<Rc<Partition<B>>> {
        let mut all = Vec::new();
        self.watched.borrow_mut().retain(|raft_group| {
            self.shard
                .partition(*raft_group)
                .ok()
                .filter(|one| one.is_mirrored())
                .map(|one| all.push(one))
                .is_some()
        });
        all
    }

    /// A partition's committed state.
    pub fn committed(&self, partition: &Partition<B>) -> MirroredState {
        partition.mirror.committed.borrow().as_deref().copied().unwrap_or_default()
    }

    /// Accesses the log of a partition. The proposals are written with the shard's next flush.
    ///
    /// # Errors
    /// That of `access`; or the replica no longer leads in `epoch`.
    pub fn with_log<T>(
        &self,
        partition: &Partition<B>,
        epoch: u32,
        access: impl FnOnce(&MirrorLog<'_, B>) -> Result<T>,
    ) -> Result<T> {
        partition.remote().check_adopted(flumen_model::Offset(0))?;
        let last_index = || partition.driver.borrow().as_ref().map_or(0, |driver| driver.last_index().0);
        let before = last_index();
        let result = access(&MirrorLog::of(partition, epoch)?);
        if let entries @ 1.. = last_index() - before {
            self.shard.note_proposed(partition, entries as usize * SMALL_ENTRY_BYTES);
        }
        result
    }

    /// Waits until the journal and the partition have capacity for a batch. The topic's size limit does not
    /// apply.
    ///
    /// # Errors
    /// The batch can never fit, the disk is full, or the partition's followers do not respond.
    pub async fn admit(&self, partition: &Partition<B>, bytes: usize) -> Result<()> {
        let log = &self.shard.log;
        if bytes > ORDINARY_BATCH_BYTES_MAX {
            log.journal().allow_large_appends();
        }
        if self.shard.is_disk_low() && self.shard.tiering().is_behind(partition) {
            return Err(Error::new(
                Code::Busy,
                "the disk is nearly full, so the copy waits for its uploads; see `flumen tiering status`",
            ));
        }
        self.shard.wait_to_produce(partition, bytes).await?;
        if bytes > 0 && self.shard.is_full_for(partition.raft_group()) {
            let message = format!(
                "the disk is full at {}; shorten the retention or add space",
                log.data_dir().display()
            );
            return Err(Error::new(Code::DiskFull, message));
        }
        let lacks_quorum = partition.stalled.get() || (bytes > 0 && full_followers::are_needed(partition));
        match self.shard.admits(bytes) && !lacks_quorum {
            true => Ok(()),
            false => Err(Error::new(
                Code::NotEnoughReplicas,
                "too few local replicas accept records; see `flumen cluster status`",
            )),
        }
    }

    /// Waits until a partition has committed the records below `end`, or has lost its leadership.
    pub async fn wait_for_commit(&self, partition: &Partition<B>, end: flumen_model::Offset) {
        while partition.high_watermark() < end && partition.is_serving() && !self.shard.is_closing() {
            self.shard.wait_for_progress().await;
        }
    }

    /// Waits while the cache is well over its size. The journal takes batches faster than many segments do.
    pub async fn wait_for_flushes(&self) {
        while self.shard.log.stats().cached_bytes > self.shard.limits.cache_bytes + CACHE_EXCESS_BYTES_MAX {
            self.shard.backend.sleep(Duration::from_millis(2)).await;
        }
    }

    /// Appends a batch that was just admitted.
    ///
    /// # Errors
    /// As [`MirrorWriter::with_log`]; [`Code::InvalidBatch`] if it contradicts the earlier batches.
    pub fn copy(
        &self,
        partition: &Partition<B>,
        epoch: u32,
        batch: BytesMut,
        is_aborted: bool,
    ) -> Result<()> {
        let bytes = batch.len();
        self.shard.count_produced(partition.raft_group(), &batch);
        self.with_log(partition, epoch, |log| {
            log.copy(batch, is_aborted, |batch| self.shard.freeze_batch(batch))
        })?;
        self.shard.note_proposed(partition, bytes);
        Ok(())
    }
}
