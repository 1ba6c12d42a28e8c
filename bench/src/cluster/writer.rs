//! Idempotent Kafka producers for a cluster run: `acks=all`, several batches in flight, each retried until it
//! is acknowledged. Occasionally one dies with batches in flight, and a new one replaces it.

use super::checker::Event;
use super::context::{Phase, RunContext};
use super::findings::Kind;
use super::link::{Link, Links};
use super::record_id::RecordId;
use bytes::Bytes;
use flumen_io::rng::Rng;
use flumen_kafka::messages::produce_request::{PartitionProduceData, TopicProduceData};
use flumen_kafka::messages::{
    InitProducerIdRequest, InitProducerIdResponse, ProduceRequest, ProduceResponse, TopicName,
};
use flumen_kafka::{Api, Header, StrBytes};
use flumen_model::batch::{BatchBuilder, Compression, Sequence};
use flumen_model::{ProducerId, UnixMillis};
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The most requests in flight, as for Kafka's idempotent producers.
const IN_FLIGHT_MAX: usize = 5;
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The delay after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// After this long without a response, the batches are retried on a new connection.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
const TIMEOUT_MS: i32 = 5000;

/// Retriable error codes.
const RETRIED: [i16; 10] = [3, 5, 6, 7, 15, 16, 19, 20, 56, 89];
const OUT_OF_ORDER_SEQUENCE: i16 = 45;
/// The batch is in the log, but was appended so long ago that its offset is no longer known.
const DUPLICATE_SEQUENCE: i16 = 46;

/// Writes to a partition until the load is over, with a series of producers.
pub(super) async fn write(context: Arc<RunContext>, partition: usize, mut rng: Rng) {
    let mut links = Links::new(&context.nodes);
    while context.is(Phase::Load) {
        match new_producer(&context, &mut links, rng.index(context.nodes.len())).await {
            Some(producer) => {
                let bursts = 50 + rng.index(500);
                let mut writer = Writer::begin(context.clone(), partition, producer, bursts);
                writer.run(&mut rng).await;
            }
            None => sleep(RETRY_DELAY).await,
        }
    }
}

/// Writes a few extra records that the checker does not require. A replica persists the commit index with its
/// next write, so after these, its disk shows all earlier records as committed.
pub(super) async fn seal(context: Arc<RunContext>, partition: usize, mut rng: Rng) {
    let mut links = Links::new(&context.nodes);
    loop {
        if let Some(producer) = new_producer(&context, &mut links, rng.index(context.nodes.len())).await {
            let mut writer = Writer::begin(context, partition, producer, 0);
            writer.is_seal = true;
            for _ in 0..3 {
                writer.add_batch(&mut rng);
                writer.run(&mut rng).await;
            }
            return;
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Requests a producer id from a node.
async fn new_producer(context: &RunContext, links: &mut Links, node: usize) -> Option<ProducerId> {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_producer_id(flumen_kafka::messages::ProducerId(-1))
        .with_producer_epoch(-1);
    match links.call::<InitProducerIdResponse>(node, Api::InitProducerId, &request).await {
        Ok(response) => (response.error_code == 0).then_some(ProducerId(response.producer_id.0)),
        Err(error) => {
            context.check_io_error(node, &error);
            None
        }
    }
}

struct Batch {
    numbers: Range<u32>,
    bytes: Bytes,
}

struct Writer {
    context: Arc<RunContext>,
    partition: usize,
    id: u32,
    producer: ProducerId,
    next_number: u32,
    /// Bursts left to write.
    bursts: usize,
    next_burst: Instant,
    /// Unacknowledged batches, in send order.
    open: VecDeque<Batch>,
    is_seal: bool,
    is_dead: bool,
}

impl Writer {
    fn begin(context: Arc<RunContext>, partition: usize, producer: ProducerId, bursts: usize) -> Writer {
        let mut checker = context.checker();
        let id = checker.next_writer();
        checker.record(context.now(), Event::Began { writer: id, partition });
        drop(checker);
        let next_burst = Instant::now();
        let open = VecDeque::new();
        Writer {
            context,
            partition,
            id,
            producer,
            next_number: 0,
            bursts,
            next_burst,
            open,
            is_seal: false,
            is_dead: false,
        }
    }

    /// Writes until it is done, following the partition's leader.
    async fn run(&mut self, rng: &mut Rng) {
        while !self.is_done() {
            if let Some(node) = self.context.leader(self.partition) {
                let result = match Link::open(self.context.nodes[node]).await {
                    Ok(link) => self.produce_to(link, node, rng).await,
                    Err(error) => Err(error),
                };
                result.unwrap_or_else(|error| self.context.check_io_error(node, &error));
            }
            if !self.is_done() {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    fn has_more(&self) -> bool {
        self.bursts > 0 && self.context.is(Phase::Load)
    }

    /// A writer that dies abandons its unacknowledged batches, as do all writers when the run is over.
    fn is_done(&self) -> bool {
        self.is_dead || self.context.is(Phase::Over) || (self.open.is_empty() && !self.has_more())
    }

    /// Produces to one node, resending the unacknowledged batches first. Returns when leadership changes, or
    /// after an error once the remaining responses have arrived.
    async fn produce_to(&mut self, mut link: Link, node: usize, rng: &mut Rng) -> io::Result<()> {
        let mut in_flight = VecDeque::new();
        let mut is_refused = false;
        for batch in &self.open {
            in_flight.push_back((self.send(&mut link, batch).await?, batch.numbers.start));
        }
        let mut routes = self.context.routes.subscribe();
        let partition = self.partition;
        let mut last_response = Instant::now();
        loop {
            let goes_on = !is_refused && !self.is_dead;
            if in_flight.is_empty() && (!goes_on || self.is_done()) {
                return Ok(());
            }
            let has_capacity = goes_on && self.has_more() && self.open.len() < IN_FLIGHT_MAX;
            if has_capacity && self.next_burst <= Instant::now() {
                self.bursts -= 1;
                self.next_burst = Instant::now() + self.context.workload.burst_every;
                // Time without a request in flight does not count toward the response timeout.
                last_response = if in_flight.is_empty() { Instant::now() } else { last_response };
                for _ in 0..1 + rng.index(IN_FLIGHT_MAX - self.open.len()) {
                    self.add_batch(rng);
                    let batch = self.open.back().expect("it was just added");
                    in_flight.push_back((self.send(&mut link, batch).await?, batch.numbers.start));
                }
                // Simulate a crash with these batches in flight.
                self.is_dead = self.bursts == 0 && rng.coin();
                if self.is_dead {
                    return Ok(());
                }
            }
            let header = in_flight.front().map(|(header, _): &(Header, u32)| *header);
            tokio::select! {
                response = async {
                    link.receive::<ProduceResponse>(header.expect("guarded by the branch condition")).await
                }, if header.is_some() => {
                    let (_, first) = in_flight.pop_front().expect("its header was there");
                    is_refused |= !self.handle_response(first, &response?);
                    last_response = Instant::now();
                }
                () = sleep_until(self.next_burst), if has_capacity => {}
                _ = routes.wait_for(|routes| routes.leader(partition) != Some(node)) => return Ok(()),
                () = sleep_until(last_response + RESPONSE_TIMEOUT), if header.is_some() => {
                    return Err(io::ErrorKind::TimedOut.into());
                }
            }
        }
    }

    fn add_batch(&mut self, rng: &mut Rng) {
        let first = self.next_number;
        let mut builder = BatchBuilder::new(BATCH_BYTES_MAX, Compression::None).expect("no codec is needed");
        let now = flumen_io::system_time().0;
        for _ in 0..1 + rng.index(20) {
            let filling_bytes = if rng.index(200) == 0 { 10_000 } else { rng.index(200) };
            let value = RecordId { writer: self.id, number: self.next_number }.value(filling_bytes);
            builder.append(UnixMillis(now), None, Some(&value), &[]).expect("some records fit a batch");
            self.next_number += 1;
        }
        builder.set_sequence(Sequence {
            producer_id: self.producer,
            producer_epoch: 0,
            base_sequence: first as i32,
        });
        self.context.record(Event::Sent { writer: self.id, below: self.next_number });
        self.open.push_back(Batch { numbers: first..self.next_number, bytes: builder.finish() });
    }

    async fn send(&self, link: &mut Link, batch: &Batch) -> io::Result<Header> {
        let place = self.context.partitions[self.partition];
        let data =
            PartitionProduceData::default().with_index(place.number).with_records(Some(batch.bytes.clone()));
        let topic = TopicProduceData::default()
            .with_name(TopicName(StrBytes::from_static_str(place.topic)))
            .with_partition_data(vec![data]);
        let request =
            ProduceRequest::default().with_acks(-1).with_timeout_ms(TIMEOUT_MS).with_topic_data(vec![topic]);
        link.send(Api::Produce, &request).await
    }

    /// Handles the response to the batch that starts with record `first`. Returns whether the batch is in the
    /// log.
    fn handle_response(&mut self, first: u32, response: &ProduceResponse) -> bool {
        let partition_response =
            response.responses.first().and_then(|topic| topic.partition_responses.first());
        let Some(partition_response) = partition_response else {
            let place = self.context.partitions[self.partition].name();
            self.context.report_anomaly(
                Kind::Nonsense,
                &place,
                "a produce response does not contain its partition".to_owned(),
            );
            return false;
        };
        let is_oldest = self.open.front().is_some_and(|batch| batch.numbers.start == first);
        match partition_response.error_code {
            0 | DUPLICATE_SEQUENCE => {
                self.acked(
                    first,
                    u64::try_from(partition_response.base_offset)
                        .ok()
                        .filter(|_| partition_response.error_code == 0),
                );
                return true;
            }
            code if RETRIED.contains(&code) => {}
            // An earlier batch failed and is resent first.
            OUT_OF_ORDER_SEQUENCE if !is_oldest => {}
            code => {
                let place = self.context.partitions[self.partition].name();
                let what = format!(
                    "writer {} got error {code} for its oldest unacknowledged batch, which starts at \
                     record {first}: {}",
                    self.id,
                    partition_response
                        .error_message
                        .as_ref()
                        .map_or("no reason given", |message| message.as_str()),
                );
                self.context.report_anomaly(Kind::Refused, &place, what);
                self.is_dead = true;
            }
        }
        false
    }

    fn acked(&mut self, first: u32, offset: Option<u64>) {
        let Some(at) = self.open.iter().position(|batch| batch.numbers.start == first) else { return };
        let batch = self.open.remove(at).expect("it was found there");
        if !self.is_seal {
            self.context.record(Event::Acked { writer: self.id, numbers: batch.numbers, offset });
            self.context.pauses().acked(self.partition, self.context.now());
        }
    }
}
