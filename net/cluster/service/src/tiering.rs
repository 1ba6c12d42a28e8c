//! Handlers for the requests of tiered storage.

use crate::ShardService;
use flumen_engine::tiering::api::{TaskResult, TierReport};
use flumen_io::IoBackend;
use flumen_model::Result;
use flumen_rpc::tiering::{CheckStore, DescribeTiers, RunTierTask};
use std::rc::Rc;

impl<B: IoBackend> ShardService<B> {
    pub(crate) async fn check_store(self: Rc<Self>, request: CheckStore) -> Result<()> {
        let client = self.shard.jobs().tiering.client(&request.url, request.marker);
        client.check_marker().await?;
        if request.checks_rights {
            client.check_rights().await?;
            self.shard.jobs().tiering.note_probe();
        }
        Ok(())
    }

    pub(crate) async fn run_tier_task(
        self: Rc<Self>,
        request: RunTierTask,
    ) -> Result<Vec<Result<Option<TaskResult>>>> {
        let RunTierTask { number, task, raft_groups } = request;
        self.each(raft_groups, async |raft_group| {
            let partition = self.shard.partition(raft_group)?;
            partition.readable_end().map(|_| self.shard.jobs().tiering.poll_task(&partition, number, &task))
        })
        .await
    }

    pub(crate) async fn describe_tiers(
        self: Rc<Self>,
        request: DescribeTiers,
    ) -> Result<Vec<Result<TierReport>>> {
        self.each(request.0, async |raft_group| {
            let partition = self.shard.partition(raft_group)?;
            partition.readable_end().map(|_| self.shard.jobs().tiering.report(&partition))
        })
        .await
    }
}
