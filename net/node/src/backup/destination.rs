//! The directory that a backup run writes. If a node could start from it, the run writes staged journals, and
//! changes nothing for that node until it commits. Otherwise it writes in place, so that the next run can
//! resume.

use super::label::{self, Label};
use crate::NodeConfig;
use crate::directory::{format, journal_specs, shard_spec};
use flumen_engine::backup::BackupShard;
use flumen_io::IoBackend;
use flumen_log::journal::{JournalSpec, sparse, staged};
use flumen_log::superblock::Superblock;
use flumen_model::{Code, Error, Offset, RaftGroupId, Result, ShardId, UnixMillis};
use std::pin::Pin;
use uuid::Uuid;

pub(super) struct Destination<'a, B: IoBackend> {
    pub(super) backend: &'a B,
    pub(super) config: &'a NodeConfig,
    pub(super) superblock: Superblock,
    /// The label before this run.
    pub(super) previous: Label,
    pub(super) shards: Vec<BackupShard<B>>,
}

impl<'a, B: IoBackend> Destination<'a, B> {
    /// Opens or formats a locked directory for a backup of the cluster `of`, and deletes the leftovers of
    /// earlier runs.
    pub(super) async fn open(backend: &'a B, config: &'a NodeConfig, of: Uuid) -> Result<Self> {
        let superblock = superblock(backend, config, of).await?;
        label::finish_staged(backend, &config.data, &superblock, &config.limits).await?;
        let previous = Label::read(backend, &config.data, &superblock).await?.expect("it is a backup");
        let mut this = Destination { backend, config, superblock, previous, shards: Vec::new() };
        if !this.is_staged() {
            label::begin(backend, &config.data).await?;
        }
        for shard in (0..this.superblock.shards).map(ShardId) {
            let spec = shard_spec(&config.data, &this.superblock, shard, &config.limits);
            if !this.is_staged() {
                sparse::extend(backend, &spec.journal_spec()).await?;
            }
            this.shards.push(BackupShard::open(backend, spec, this.is_staged()).await?);
        }
        this.delete_unneeded().await.map(|()| this)
    }

    pub(super) fn is_staged(&self) -> bool {
        self.previous.moment.is_some()
    }

    /// The end offset of a partition's copy.
    pub(super) fn end_of(&self, raft_group: RaftGroupId) -> Offset {
        let log = self.shards.iter().find_map(|shard| shard.log().raft_group(raft_group));
        log.map(|log| log.high_watermark()).unwrap_or_default()
    }

    /// Runs the journal writers of all shards alongside `work`, and then closes them.
    pub(super) async fn write<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut output = None;
        let work: Pin<Box<dyn Future<Output = _>>> =
            Box::pin(async { work.await.map(|done| output = Some(done)) });
        self.shards.iter().fold(work, |work, shard| Box::pin(shard.write(work))).await?;
        output.ok_or_else(|| {
            Error::new(Code::LogFailed, "a journal of the backup closed early; run the backup again")
        })
    }

    /// Makes what was written the state that a node starts from.
    pub(super) async fn commit(self, moment: UnixMillis, missing: usize) -> Result<()> {
        let backend = self.backend;
        let data = &self.config.data;
        let label = Label { moment: Some(moment), missing, ..self.previous };
        let journals = journal_specs(data, &self.superblock, &self.config.limits);
        match self.is_staged() {
            true => staged::commit(backend, data, &label.name(), &journals).await?,
            false => label.finish(backend, data).await?,
        }
        for journal in &journals {
            sparse::shrink(backend, journal).await?;
        }
        self.delete_unneeded().await
    }

    /// Frees the space of a staged run that has failed. If that fails too, the next run or a restore frees
    /// it.
    pub(super) async fn discard(mut self) {
        self.shards.clear();
        let NodeConfig { data, limits, .. } = self.config;
        if self.is_staged()
            && let Ok(reopened) = Destination::open(self.backend, self.config, self.previous.of).await
        {
            drop(reopened.shards);
            drop(label::finish_staged(self.backend, data, &reopened.superblock, limits).await);
        }
    }

    async fn delete_unneeded(&self) -> Result<()> {
        for shard in &self.shards {
            shard.delete_unneeded().await?;
        }
        Ok(())
    }
}

/// The superblock of a new directory, or of an earlier backup of the same cluster.
async fn superblock<B: IoBackend>(backend: &B, config: &NodeConfig, of: Uuid) -> Result<Superblock> {
    let Some(existing) = Superblock::load(backend, &config.data).await? else {
        label::begin(backend, &config.data).await?;
        let create = async |journals: &[JournalSpec]| {
            for journal in journals {
                sparse::create(backend, journal).await?;
            }
            Ok(())
        };
        return format(backend, config, Label { of, moment: None, missing: 0 }.name(), create).await;
    };
    let data = config.data.display();
    let why = match Label::of(&existing) {
        Some(label) if label.of == of && existing.member.is_none() => return Ok(existing),
        None if existing.node_name == label::RESTORED => format!("a node has run on the backup in {data}"),
        _ => format!("{data} holds a node, or a backup of another cluster"),
    };
    Err(Error::new(Code::InvalidRequest, format!("{why}; use an empty directory")))
}
