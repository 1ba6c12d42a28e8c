//! The task that keeps the metadata's record of this node's shards current: their number after
//! `flumen expand`, which of them are low on space, and which drives have failed or were replaced.

use crate::DriveRecords;
use crate::assembly::NodeContext;
use flumen_engine::Shard;
use flumen_engine::metadata::{Command, DriveChange, ShardsChange};
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_log::superblock::Superblock;
use flumen_model::{Code, Error, Result, ShardId};
use flumen_rpc::{ChangeMetadata, DriveReport, Router};
use std::rc::Rc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct ShardReporter<B: IoBackend> {
    context: NodeContext,
    superblock: Superblock,
    shard: Rc<Shard<B>>,
    router: Rc<Router<B>>,
}

impl<B: IoBackend> ShardReporter<B> {
    /// Waits briefly for the first report, so that the first new topic can use added shards.
    pub(crate) async fn start(
        context: &NodeContext,
        superblock: &Superblock,
        shard: &Rc<Shard<B>>,
        router: &Rc<Router<B>>,
    ) {
        let reporter = ShardReporter {
            context: context.clone(),
            superblock: superblock.clone(),
            shard: shard.clone(),
            router: router.clone(),
        };
        let first = timeout(router.backend(), INTERVAL, reporter.report()).await;
        drop(router.backend().spawn(reporter.run(matches!(first, Ok(Ok(()))))));
    }

    async fn run(self, mut is_current: bool) {
        let mut last_logged = String::new();
        while !is_current || self.superblock.layout.directories() > 1 {
            self.router.backend().sleep(INTERVAL).await;
            if self.context.handle.is_stopped() {
                return;
            }
            let result = self.report().await;
            is_current = result.is_ok();
            if let Some(error) = result.err().filter(|error| error.message != last_logged) {
                tracing::warn!(
                    %error,
                    "failed to report this node's shards and drives to the controller; retrying"
                );
                last_logged = error.message;
            }
        }
    }

    async fn report(&self) -> Result<()> {
        let records = DriveRecords::read(self.router.backend(), self.context.config.data.all()).await?;
        let mut result = self.report_shards(&records).await;
        for index in 1..self.superblock.layout.directories() {
            result = result.and(self.report_drive(&records, index).await);
        }
        result
    }

    async fn report_drive(&self, records: &DriveRecords, index: usize) -> Result<()> {
        let view = self.shard.view();
        let node = self.shard.node();
        let state = records.state(index);
        let shards = Vec::from_iter(self.superblock.shards_in(index));
        // Until a drive is replaced, the failed shards of a standalone node only count as low on space.
        let is_needed = view.is_cluster() || state.generation > 0;
        if !is_needed || shards.iter().all(|shard| view.drive((node, *shard)) == state) {
            return Ok(());
        }
        let directory = self.superblock.directory_id;
        let accepts_loss = records.accepts_loss(index);
        let change = DriveChange { node, directory, shards, state, accepts_loss };
        self.router.call_controller(ChangeMetadata(Box::new(Command::Drive(change)))).await
    }

    async fn report_shards(&self, records: &DriveRecords) -> Result<()> {
        let low_on_space = self.low_on_space(records).await;
        let view = self.shard.view();
        let node = self.shard.node();
        let Superblock { directory_id: directory, shards, .. } = self.superblock;
        let known = view.node(node).filter(|known| known.directory == directory);
        let known =
            known.ok_or_else(|| Error::new(Code::NotReady, "the metadata does not list this node yet"))?;
        let known_low = (0..shards).map(ShardId).filter(|shard| view.is_low_on_space((node, *shard)));
        if known.shards == shards && known_low.eq(low_on_space.iter().copied()) {
            return Ok(());
        }
        let rebalances = known.shards < shards && self.shard.live().limits.auto_balance;
        let change = ShardsChange { node, directory, shards, low_on_space: low_on_space.clone(), rebalances };
        self.router.call_controller(ChangeMetadata(Box::new(Command::Shards(change)))).await?;
        tracing::info!(
            shards,
            low_on_space = ?Vec::from_iter(low_on_space.iter().map(|shard| shard.0)),
            "updated this node's shards in the metadata"
        );
        Ok(())
    }

    /// A drive is avoided only while another has more than twice its free space, so one drive always remains.
    async fn low_on_space(&self, records: &DriveRecords) -> Vec<ShardId> {
        let config = &self.context.config;
        let mut spaces = Vec::new();
        if config.data.all().len() == 1 {
            return Vec::new();
        }
        for (index, path) in config.data.all().iter().enumerate() {
            let has_failed = records.state(index).has_failed;
            spaces.push(if has_failed { None } else { self.router.backend().space(path).await.ok() });
        }
        let most = spaces.iter().flatten().map(|space| space.free).max().unwrap_or(0);
        let is_low = |shard: &ShardId| {
            let index = self.superblock.layout.directory_of(*shard);
            records.state(index).has_failed
                || spaces[index].is_some_and(|space| {
                    space.free
                        < DriveReport::low_bytes(space.total, config.limits.disk_warn_bytes).min(most / 2)
                })
        };
        (0..self.superblock.shards).map(ShardId).filter(is_low).collect()
    }
}
