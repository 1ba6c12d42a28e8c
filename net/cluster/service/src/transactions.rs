//! The part that the leaders of partitions play in transactions: they have the coordinator confirm a
//! transaction before its first batch, write markers, and abort the transactions that the coordinator does
//! not know.

use crate::ShardService;
use flumen_engine::open_transactions::OpenTransaction;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_model::node::transactions::{Decision, TransactionNumber};
use flumen_model::{Code, Error, Kind, Result};
use flumen_rpc::Request;
use flumen_rpc::transactions::{FindOrphans, JoinTransaction, OpenTransactions, WriteMarkers};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// The coordinator is asked about transactions that are open at two checks in a row.
const ORPHAN_CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// Longer than the coordinator waits for markers.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(6);

impl<B: IoBackend> ShardService<B> {
    pub(crate) async fn join_transaction(
        self: Rc<Self>,
        JoinTransaction(mut request): JoinTransaction,
    ) -> Result<()> {
        // Only the second protocol adds a partition with its first batch.
        let producer = request.producer;
        let starts_at_zero = !request.verify_only;
        // The append reports a partition that this shard does not lead.
        let partitions =
            request.partitions.iter().filter_map(|raft_group| self.shard.partition(*raft_group).ok());
        let new: Vec<_> = partitions.filter(|partition| partition.needs_confirmation(producer)).collect();
        if !new.is_empty() {
            request.partitions = new.iter().map(|partition| partition.raft_group()).collect();
            let number = self.call_coordinator(request).await?;
            new.iter().for_each(|partition| partition.confirm_transaction(producer, number, starts_at_zero));
        }
        Ok(())
    }

    /// A producer must not take the coordinator's transient errors for those of the partition's leader.
    async fn call_coordinator<R: Request>(&self, request: R) -> Result<R::Response> {
        let call = self.router()?.call_transaction_coordinator(request);
        let cause = match timeout(self.shard.backend(), COORDINATOR_TIMEOUT, call).await {
            Ok(Err(error)) if matches!(error.kind(), Kind::Retry | Kind::NotLeader | Kind::Closed) => {
                error.message
            }
            Ok(result) => return result,
            Err(_) => "the coordinator does not respond; retry".to_owned(),
        };
        Err(Error::new(Code::ConcurrentTransactions, format!("failed to confirm the transaction: {cause}")))
    }

    pub(crate) async fn write_markers(self: Rc<Self>, request: WriteMarkers) -> Result<Vec<Result<()>>> {
        Ok(self
            .shard
            .write_markers(request.producer, request.number, request.decision, &request.partitions)
            .await)
    }

    pub(crate) async fn open_transactions(
        self: Rc<Self>,
        request: OpenTransactions,
    ) -> Result<Vec<Result<Vec<OpenTransaction>>>> {
        let open = |raft_group| {
            let partition = self.shard.partition(raft_group)?;
            partition.readable_end().map(|_| partition.open_transactions())
        };
        Ok(request.0.into_iter().map(open).collect())
    }

    /// Aborts the transactions that no marker would end. A restore or a forced recovery leaves such orphans.
    pub(crate) async fn abort_orphans(self: Rc<Self>) {
        let mut seen = BTreeSet::<TransactionNumber>::new();
        while self.router().is_ok_and(|router| !router.is_closed()) {
            let mut open = self.shard.open_transactions();
            open.retain(|(_, open)| !open.number.is_mirrored());
            let before = std::mem::replace(&mut seen, open.iter().map(|(_, open)| open.number).collect());
            let old: Vec<_> = before.intersection(&seen).copied().collect();
            // The next check repeats whatever fails.
            if !old.is_empty()
                && let Ok(orphans) = Box::pin(self.call_coordinator(FindOrphans(old))).await
            {
                let orphans = BTreeSet::from_iter(orphans);
                for (raft_group, open) in self
                    .shard
                    .open_transactions()
                    .into_iter()
                    .filter(|(_, open)| orphans.contains(&open.number))
                {
                    tracing::warn!(
                        partition = %self.shard.partition_name(raft_group),
                        producer_id = open.producer.id.0,
                        first_offset = open.first_offset.0,
                        "aborting a transaction that the coordinator does not know"
                    );
                    let shard = self.shard.clone();
                    drop(self.shard.backend().spawn(async move {
                        shard.write_markers(open.producer, open.number, Decision::Abort, &[raft_group]).await
                    }));
                }
            }
            self.shard.backend().sleep(ORPHAN_CHECK_INTERVAL).await;
        }
    }
}
