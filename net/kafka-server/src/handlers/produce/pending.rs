//! A Produce request that waits for its acks. The shards of this core report to it directly, as they do to a
//! native connection, and the last result completes the response.

use super::{ProduceState, Route, produced};
use crate::budget::Reservation;
use crate::connection::Connection;
use bytes::BytesMut;
use flumen_engine::activity::Traffic;
use flumen_engine::metrics::Stage;
use flumen_engine::{AckSink, Acks, Appended};
use flumen_io::{IoBackend, Mono};
use flumen_kafka::produce::encode_reply;
use flumen_kafka::{Header, codes};
use flumen_model::{RaftGroupId, Result, ShardId};
use flumen_rpc::{Append, AwaitParked, PARKED, Proposal, ProposalSink};
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;

pub(super) struct PendingProduce<B: IoBackend> {
    connection: Rc<Connection<B>>,
    header: Header,
    throttle_ms: i32,
    acks: Acks,
    /// `None` with `acks=0`.
    response_slot: Option<u64>,
    /// The slot of a batch is the index of its route.
    state: RefCell<ProduceState>,
    /// The missing results, and one more until all batches are submitted.
    missing: Cell<usize>,
    received: Mono,
    accepted: Cell<Mono>,
    durable: Cell<Mono>,
    memory: Cell<Option<Reservation>>,
}

impl<B: IoBackend> PendingProduce<B> {
    /// Sends the routed batches to their shards. Their order is fixed when this returns.
    pub(super) fn submit(
        connection: &Rc<Connection<B>>,
        (header, throttle_ms): (Header, i32),
        acks: Acks,
        received: Mono,
        state: ProduceState,
        memory: Reservation,
    ) {
        if acks == Acks::None {
            connection.transport.start_one_way_request();
        }
        let this = Rc::new(PendingProduce {
            connection: connection.clone(),
            header,
            throttle_ms,
            acks,
            response_slot: (acks != Acks::None).then(|| connection.reserve_response()),
            missing: Cell::new(state.routes.len() + 1),
            state: RefCell::new(state),
            received,
            accepted: Cell::new(received),
            durable: Cell::new(received),
            memory: Cell::new(Some(memory)),
        });
        let mut start = 0;
        while let Some((Route { is_local, shard, .. }, end)) = this.shard_from(start) {
            match is_local {
                true => this.propose(shard, start..end),
                false => this.call(shard, start..end),
            }
            start = end;
        }
        // The refused batches would pin the receive buffer.
        this.state.borrow_mut().topics.iter_mut().for_each(|topic| topic.partitions.clear());
        this.count_down();
    }

    /// The route in a slot, and the end of the slots of its shard.
    fn shard_from(&self, start: usize) -> Option<(Route, usize)> {
        let state = self.state.borrow();
        let routes = state.routes[start..].chunk_by(|a, b| a.shard == b.shard).next()?;
        Some((routes[0], start + routes.len()))
    }

    fn take_batch(&self, slot: usize) -> (RaftGroupId, BytesMut) {
        let state = &mut *self.state.borrow_mut();
        let Route { raft_group, topic, partition, .. } = state.routes[slot];
        (raft_group, std::mem::take(&mut state.topics[topic].partitions[partition].records))
    }

    fn propose(self: &Rc<Self>, shard: ShardId, slots: Range<usize>) {
        let handler = self.connection.context.router().handler(shard);
        let acks = self.acks;
        let received = self.received;
        for ((raft_group, batch), slot) in slots.map(|slot| (self.take_batch(slot), slot as u64)) {
            match &handler {
                Ok(handler) => {
                    handler.propose(Proposal { raft_group, batch, acks, received, sink: self.clone(), slot })
                }
                Err(error) => self.appended(slot, Err(error.clone())),
            }
        }
    }

    fn call(self: &Rc<Self>, shard: ShardId, slots: Range<usize>) {
        let this = self.clone();
        let router = self.connection.context.router();
        let batches = slots.clone().map(|slot| self.take_batch(slot)).collect();
        let done = router.call(shard, Append { batches, acks: self.acks, received: Some(self.received) });
        drop(router.backend().spawn(async move {
            match done.await {
                Ok(done) => {
                    this.accepted(done.accepted);
                    slots
                        .zip(done.results)
                        .for_each(|(slot, result)| this.complete(slot, result, done.durable));
                }
                Err(error) => slots.for_each(|slot| this.appended(slot as u64, Err(error.clone()))),
            }
        }));
    }

    fn complete(&self, slot: usize, result: Result<Appended>, at: Mono) {
        self.durable.update(|durable| durable.max(at));
        {
            let state = &mut *self.state.borrow_mut();
            let Route { shard, raft_group, topic, partition, .. } = state.routes[slot];
            if result.as_ref().is_ok_and(|appended| *appended == PARKED) {
                self.pause_connection(shard, raft_group);
            }
            let part = &mut state.results[topic].1[partition];
            let result = result.inspect_err(|error| self.connection.context.metrics().error_sent(error));
            // An earlier error is why the coordinator has not confirmed the transaction. It tells the client
            // more than the refusal that follows from it.
            if result.is_ok() || part.error == codes::NONE {
                *part = produced(part.number, result);
            }
        }
        self.count_down();
    }

    /// Stops reading until a parked batch is proposed. The shard accounts for its memory meanwhile.
    #[cold]
    fn pause_connection(&self, shard: ShardId, raft_group: RaftGroupId) {
        let connection = self.connection.clone();
        connection.parked_batches.update(|count| count + 1);
        // A connection with a request in flight does not migrate.
        connection.transport.start_one_way_request();
        drop(self.connection.context.server.backend().spawn(async move {
            // As after any rejected batch, the client must refresh its metadata.
            if connection.context.router().call(shard, AwaitParked(raft_group)).await.is_err() {
                connection.close();
            }
            connection.parked_batches.update(|count| count - 1);
            connection.transport.finish_one_way_request();
        }));
    }

    #[inline]
    fn count_down(&self) {
        if self.missing.replace(self.missing.get() - 1) == 1 {
            self.finish();
        }
    }

    #[inline(never)]
    fn finish(&self) {
        // A failure may have to wait for a new leader, and without a response it must close the connection.
        let connection = &self.connection;
        let mut state = self.state.take();
        if state.results.iter().any(|(_, parts)| parts.iter().any(|part| part.error != codes::NONE)) {
            return self.fail(state);
        }

        match self.response_slot {
            Some(slot) => {
                let response =
                    encode_reply(self.header, &state.results, &[], self.throttle_ms, &mut state.encoded);
                let metrics = connection.context.metrics();
                let accepted = self.accepted.get();
                let durable = self.durable.get();
                connection.respond_to_produce(slot, response, durable);
                metrics.appended(connection.context.server.backend().recent().since(self.received));
                metrics.stage_completed(Stage::Accept, accepted.since(self.received));
                metrics.stage_completed(Stage::Commit, durable.since(accepted));
            }
            None => connection.transport.finish_one_way_request(),
        }

        // The next request reuses these vectors, and saves their allocations.
        let partitions: usize = state.topics.iter().map(|topic| topic.partitions.capacity()).sum();
        let entries = state.topics.capacity() + partitions;
        connection.context.server.spare_produces.put(state, entries);
    }

    /// Ends a request of which some batches have failed. During a leadership transfer, only the response
    /// waits for the successor: the batches are already refused.
    #[cold]
    fn fail(&self, ProduceState { mut results, routes, mut encoded, .. }: ProduceState) {
        let connection = self.connection.clone();
        let header = self.header;
        let throttle_ms = self.throttle_ms;
        let context = &self.connection.context;
        let leaders = context.router().leaders();
        let here = Some(context.setup.node);
        let mut moving = Vec::new();
        for &Route { raft_group, topic, partition, .. } in &routes {
            let error = results[topic].1[partition].error;
            if error != codes::NONE {
                context.traffic.sent(context.shard(), raft_group, Traffic::ERROR);
            }
            if error == codes::NOT_LEADER_OR_FOLLOWER
                && (leaders.node_of(raft_group) == here || leaders.is_changing(raft_group))
            {
                moving.push(raft_group);
            }
        }
        let Some(slot) = self.response_slot else {
            connection.transport.finish_one_way_request();
            // Without a response, Kafka signals a failure by closing the connection.
            return connection.close();
        };
        let memory = self.memory.take();
        drop(context.server.backend().spawn(async move {
            let context = &connection.context;
            let _memory = memory;
            context.router().leaders().wait_for_successors(context.server.backend(), &moving, here).await;
            let brokers = context.brokers();
            let view = context.view();
            // The limit is asked once for each topic of the request.
            let mut has_hints = vec![None; results.len()];
            for Route { raft_group, topic, partition, .. } in routes {
                let admit = || {
                    let width = view.partition(raft_group).map_or(0, |(topic, _)| topic.partitions.len());
                    context.leader_hints.admit(width, context.server.backend().now())
                };
                let part = &mut results[topic].1[partition];
                part.leader = brokers
                    .new_leader(raft_group, part.error)
                    .filter(|_| *has_hints[topic].get_or_insert_with(admit));
            }
            let endpoints =
                brokers.endpoints(results.iter().flat_map(|(_, parts)| parts).filter_map(|part| part.leader));
            connection
                .respond(slot, vec![encode_reply(header, &results, &endpoints, throttle_ms, &mut encoded)]);
        }));
    }
}

impl<B: IoBackend> AckSink for PendingProduce<B> {
    fn appended(&self, slot: u64, result: Result<Appended>) {
        self.complete(slot as usize, result, self.connection.context.server.backend().recent());
    }
}

impl<B: IoBackend> ProposalSink for PendingProduce<B> {
    fn accepted(&self, now: Mono) {
        self.accepted.update(|accepted| accepted.max(now));
    }
}
