//! The part of Produce that concerns transactions. The connection waits for the coordinator, which keeps the
//! producer's batches in order and delays no other connection's.

use super::{ProduceState, Rejection, produced, refusal};
use crate::context::RequestContext;
use flumen_io::IoBackend;
use flumen_kafka::produce::{ProducePartitionResult, ProduceRequest};
use flumen_kafka::{Api, codes};
use flumen_model::Code;
use flumen_model::node::transactions::ProducerEpoch;
use flumen_rpc::transactions::{AddToTransaction, JoinTransaction};

/// The version from which clients know `TRANSACTION_ABORTABLE`.
const ABORTABLE_FROM: i16 = 11;
/// The version from which a batch adds its partition to the transaction (KIP-890).
const ADDS_PARTITIONS_FROM: i16 = 12;

/// The authorized transactional id and the producer of a request's transactional batches, if it has any.
#[inline]
pub(super) fn transaction_of<B: IoBackend>(
    context: &RequestContext<B>,
    request: &mut ProduceRequest,
) -> Result<Option<(String, ProducerEpoch)>, Rejection> {
    let parts = request.topics.iter().flat_map(|topic| &topic.partitions);
    let mut producers = parts.filter_map(|part| ProducerEpoch::of_transactional(&part.records));
    let Some(producer) = producers.next() else { return Ok(None) };

    // The batches decide whether a request is transactional. Otherwise a client could avoid this check by
    // omitting the id.
    let id =
        request.transactional_id.take().filter(|id| context.check_transactional_id(Api::Produce, id).is_ok());
    let id = id.ok_or_else(|| {
        let message = "a transactional batch needs a transactional id that the client may write to";
        refusal(codes::TRANSACTIONAL_ID_AUTHORIZATION_FAILED, message.to_owned())
    })?;

    // The coordinator confirms one producer for the whole request.
    match producers.all(|other| other.id == producer.id) {
        true => Ok(Some((id, producer))),
        false => Err(refusal(
            Code::UnknownTransactionalId.kafka(),
            "the batches of a request must have one producer id".to_owned(),
        )
        .into()),
    }
}

/// Has the leaders confirm the transaction. After a failure the batches still go to their shards, which
/// recognize duplicates and note the gaps that the others leave in the sequence.
pub(super) async fn join_transaction<B: IoBackend>(
    context: &RequestContext<B>,
    version: i16,
    id: &str,
    producer: ProducerEpoch,
    state: &mut ProduceState,
) {
    let shards = state.routes.chunk_by(|a, b| a.shard == b.shard);
    let joins = shards.clone().map(|routes| {
        let partitions = routes.iter().map(|route| route.raft_group).collect();
        let request = AddToTransaction {
            id: Some(id.to_owned()),
            producer,
            partitions,
            verify_only: version < ADDS_PARTITIONS_FROM,
        };
        // A task of its own, because a call to this core's shard starts only when it is polled.
        context.server.backend().spawn(context.router().call(routes[0].shard, JoinTransaction(request)))
    });
    for (join, routes) in joins.collect::<Vec<_>>().into_iter().zip(shards) {
        let Err(error) = join.await else { continue };
        let cause = match error.code {
            Code::InvalidTransactionState if version >= ABORTABLE_FROM => {
                refusal(codes::TRANSACTION_ABORTABLE, error.message)
            }
            _ => produced(0, Err(error)),
        };
        for route in routes {
            let part = &mut state.results[route.topic].1[route.partition];
            *part = ProducePartitionResult { number: part.number, ..cause.clone() };
        }
    }
}
