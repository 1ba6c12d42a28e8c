//! Handlers for transactions. They pass each request to the transaction coordinator.

use crate::connection::Connection;
use crate::handlers::{reply, unexpected};
use bytes::Bytes;
use flumen_access::Resource;
use flumen_io::IoBackend;
use flumen_model::node::transaction_report::{TransactionReport, TransactionSummary};
use flumen_model::node::transactions::{Decision, ProducerEpoch};
use flumen_model::security::Operation;
use flumen_model::{Code, Error, RaftGroupId, Result};
use flumen_rpc::transactions::*;
use flumen_wire::Empty;
use flumen_wire::node::*;

impl<B: IoBackend> Connection<B> {
    pub(crate) async fn handle_transaction(
        &self,
        correlation: u32,
        request: AnyRequest,
    ) -> Result<Vec<Bytes>> {
        let router = &self.router;
        Ok(match request {
            AnyRequest::InitTransactions(InitTransactionsRequest { id, timeout_ms }) => {
                let producer = router
                    .call_transaction_coordinator(InitTransactions { id, timeout_ms, current: None })
                    .await?;
                reply::<InitTransactionsRequest>(correlation, &ProducerEpochReply { producer })
            }
            AnyRequest::AddToTransaction(AddToTransactionRequest { id, producer, partitions }) => {
                self.check_partitions_exist(&partitions)?;
                router
                    .call_transaction_coordinator(AddToTransaction {
                        id: Some(id),
                        producer,
                        partitions,
                        verify_only: false,
                    })
                    .await?;
                reply::<AddToTransactionRequest>(correlation, &Empty)
            }
            AnyRequest::EndTransaction(EndTransactionRequest { id, producer, commits, offsets }) => {
                let offsets = (commits && !offsets.positions.is_empty())
                    .then(|| self.commit_of(offsets))
                    .transpose()?;
                let decision = if commits { Decision::Commit } else { Decision::Abort };
                let producer = router
                    .call_transaction_coordinator(EndTransaction {
                        id,
                        producer,
                        decision,
                        bumps_epoch: true,
                        offsets,
                    })
                    .await?;
                reply::<EndTransactionRequest>(correlation, &ProducerEpochReply { producer })
            }
            AnyRequest::ListTransactions(request) => {
                let transactions = self.list_transactions(request.after).await?;
                reply::<ListTransactionsRequest>(correlation, &ListTransactionsReply { transactions })
            }
            AnyRequest::DescribeTransaction(request) => {
                let report = router.call_transaction_coordinator(DescribeTransaction(request.id)).await?;
                reply::<DescribeTransactionRequest>(correlation, &self.described(report))
            }
            AnyRequest::AbortTransaction(request) => {
                router.call_transaction_coordinator(AbortTransaction::Id(request.id.clone())).await?;
                self.access.audit("abort transaction", &request.id);
                reply::<AbortTransactionRequest>(correlation, &Empty)
            }
            AnyRequest::HoldMarkers(request) => {
                let token = router.call_transaction_coordinator(HoldMarkers(request.timeout_ms)).await?;
                reply::<HoldMarkersRequest>(correlation, &HoldMarkersReply { token })
            }
            AnyRequest::ReleaseMarkers(request) => {
                let has_lasted = router.call_transaction_coordinator(ReleaseMarkers(request.token)).await?;
                reply::<ReleaseMarkersRequest>(correlation, &ReleaseMarkersReply { has_lasted })
            }
            other => return Err(unexpected(other.kind())),
        })
    }

    /// Has the partition's leader confirm the transaction of a batch, if it has one.
    pub(crate) async fn join_transaction(&self, raft_group: RaftGroupId, batch: &[u8]) -> Result<()> {
        let Some(producer) = ProducerEpoch::of_transactional(batch) else { return Ok(()) };
        if matches!(self.remote_leader_or_redirect(raft_group), Some(Err(_))) {
            // The append reports it, with the leader.
            return Ok(());
        }
        let request =
            AddToTransaction { id: None, producer, partitions: vec![raft_group], verify_only: true };
        self.call_leader(raft_group, JoinTransaction(request)).await
    }

    /// The marker for a partition that never existed could neither be written nor dropped.
    fn check_partitions_exist(&self, partitions: &[RaftGroupId]) -> Result<()> {
        let view = self.shard.view();
        match partitions.iter().find(|raft_group| view.partition(**raft_group).is_none()) {
            None => Ok(()),
            Some(gone) if view.is_deleted(*gone) => {
                Err(Error::new(Code::UnknownTopic, "a topic of the transaction was deleted; abort it"))
            }
            Some(_) => Err(Error::new(Code::NotReady, "this node does not know the partition yet; retry")),
        }
    }

    /// The next page that has an id which the client may describe.
    async fn list_transactions(&self, mut after: String) -> Result<Vec<TransactionSummary>> {
        loop {
            let mut page = self.router.call_transaction_coordinator(ListTransactions(after)).await?;
            let Some(last) = page.last() else { return Ok(page) };
            after = last.id.clone();
            page.retain(|one| self.access.allows(Operation::Describe, Resource::TransactionalId(&one.id)));
            if !page.is_empty() {
                return Ok(page);
            }
            self.shard.backend().yield_now().await;
        }
    }

    fn described(
        &self,
        TransactionReport { summary, partitions, mut groups, unmarked }: TransactionReport,
    ) -> DescribeTransactionReply {
        let view = self.shard.view();
        let named = |raft_groups: Vec<RaftGroupId>| {
            let found = raft_groups.into_iter().filter_map(|raft_group| view.partition(raft_group));
            let visible = found.filter(|(topic, _)| self.may_describe(topic.name.as_str(), false));
            visible.map(|(topic, partition)| (topic.name.to_string(), partition.number)).collect()
        };
        groups.retain(|group| self.access.allows(Operation::Describe, Resource::Group(group)));
        DescribeTransactionReply { summary, partitions: named(partitions), groups, unmarked: named(unmarked) }
    }
}
