//! Handlers for transactions. They pass each request to the transaction coordinator.

use super::groups::commit_of;
use crate::context::RequestContext;
use crate::handlers::{reply, unexpected};
use bytes::Bytes;
use flumen_access::Resource;
use flumen_io::IoBackend;
use flumen_model::node::transaction_report::{TransactionReport, TransactionSummary};
use flumen_model::node::transactions::{Decision, ProducerEpoch};
use flumen_model::security::Operation;
use flumen_model::{Code, Error, RaftGroupId, Result};
use flumen_rpc::transactions::*;
use flumen_wire::node::*;
use flumen_wire::{AnyRequest, Empty};

pub(crate) async fn handle_transaction<B: IoBackend>(
    context: &RequestContext<B>,
    correlation: u32,
    request: AnyRequest,
) -> Result<Vec<Bytes>> {
    let router = &context.router;
    Ok(match request {
        AnyRequest::InitTransactions(InitTransactionsRequest { id, timeout_ms }) => {
            let producer = router
                .call_transaction_coordinator(InitTransactions { id, timeout_ms, current: None })
                .await?;
            reply::<InitTransactionsRequest>(correlation, &ProducerEpochReply { producer })
        }
        AnyRequest::AddToTransaction(AddToTransactionRequest { id, producer, partitions }) => {
            check_partitions_exist(context, &partitions)?;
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
                .then(|| commit_of(context, offsets))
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
            let transactions = list_transactions(context, request.after).await?;
            reply::<ListTransactionsRequest>(correlation, &ListTransactionsReply { transactions })
        }
        AnyRequest::DescribeTransaction(request) => {
            let report = router.call_transaction_coordinator(DescribeTransaction(request.id)).await?;
            reply::<DescribeTransactionRequest>(correlation, &described(context, report))
        }
        AnyRequest::AbortTransaction(request) => {
            router.call_transaction_coordinator(AbortTransaction::Id(request.id.clone())).await?;
            context.access.audit("abort transaction", &request.id);
            reply::<AbortTransactionRequest>(correlation, &Empty)
        }
        other => return Err(unexpected(other.kind())),
    })
}

/// Has the partition's leader confirm the transaction of a batch, if it has one.
pub(crate) async fn join_transaction<B: IoBackend>(
    context: &RequestContext<B>,
    raft_group: RaftGroupId,
    batch: &[u8],
) -> Result<()> {
    let Some(producer) = ProducerEpoch::of_transactional(batch) else { return Ok(()) };
    if matches!(context.remote_leader_or_redirect(raft_group), Some(Err(_))) {
        // The append reports it, with the leader.
        return Ok(());
    }
    let request = AddToTransaction { id: None, producer, partitions: vec![raft_group], verify_only: true };
    context.call_leader(raft_group, JoinTransaction(request)).await
}

/// The marker for a partition that never existed could neither be written nor dropped.
fn check_partitions_exist<B: IoBackend>(
    context: &RequestContext<B>,
    partitions: &[RaftGroupId],
) -> Result<()> {
    let view = context.shard.view();
    match partitions.iter().find(|raft_group| view.partition(**raft_group).is_none()) {
        None => Ok(()),
        Some(gone) if view.is_deleted(*gone) => {
            Err(Error::new(Code::UnknownTopic, "a topic of the transaction was deleted; abort it"))
        }
        Some(_) => Err(Error::new(Code::NotReady, "this node does not know the partition yet; retry")),
    }
}

/// The next page that has an id which the client may describe.
async fn list_transactions<B: IoBackend>(
    context: &RequestContext<B>,
    mut after: String,
) -> Result<Vec<TransactionSummary>> {
    loop {
        let mut page = context.router.call_transaction_coordinator(ListTransactions(after)).await?;
        let Some(last) = page.last() else { return Ok(page) };
        after = last.id.clone();
        page.retain(|one| context.access.allows(Operation::Describe, Resource::TransactionalId(&one.id)));
        if !page.is_empty() {
            return Ok(page);
        }
        context.shard.backend().yield_now().await;
    }
}

fn described<B: IoBackend>(
    context: &RequestContext<B>,
    TransactionReport { summary, partitions, mut groups, unmarked }: TransactionReport,
) -> DescribeTransactionReply {
    let view = context.shard.view();
    let named = |raft_groups: Vec<RaftGroupId>| {
        let found = raft_groups.into_iter().filter_map(|raft_group| view.partition(raft_group));
        let visible = found.filter(|(topic, _)| context.may_describe(topic.name.as_str(), false));
        visible.map(|(topic, partition)| (topic.name.to_string(), partition.number)).collect()
    };
    groups.retain(|group| context.access.allows(Operation::Describe, Resource::Group(group)));
    DescribeTransactionReply { summary, partitions: named(partitions), groups, unmarked: named(unmarked) }
}
