//! The consumers that read back what a measurement has written, and compare it with its acks.

use super::Interrupt;
use super::broker::{Broker, CLIENT, RESPONSE_TIMEOUT, refused, topic_name};
use super::ledger::{Comparison, Ledger, Template};
use super::loads::{self, Load};
use super::pacing::Tally;
use super::sockets::{Poller, Socket, TICK};
use super::topics::Placement;
use flumen_kafka::messages::FetchRequest;
use flumen_kafka::messages::fetch_request::{FetchPartition, FetchTopic};
use flumen_kafka::{Api, Header, client, codes, source};
use flumen_model::batch::BatchView;
use flumen_model::error::{Code, Error, Result};
use std::time::Instant;

/// The most consumers, each with one fetch in flight.
const CONSUMERS: usize = 8;
/// Kafka's default `max.partition.fetch.bytes`.
const FETCH_BYTES: i32 = 1 << 20;
const FETCH_WAIT_MS: i32 = 500;

pub(super) fn fetch_request(
    header: Header,
    topic: &str,
    partition: usize,
    offset: u64,
    wait_ms: i32,
) -> Vec<u8> {
    let partition = FetchPartition::default()
        .with_partition(partition as i32)
        .with_fetch_offset(offset as i64)
        .with_partition_max_bytes(FETCH_BYTES);
    let request = FetchRequest::default()
        .with_max_wait_ms(wait_ms)
        .with_min_bytes(1)
        .with_max_bytes(FETCH_BYTES)
        .with_topics(vec![
            FetchTopic::default().with_topic(topic_name(topic)).with_partitions(vec![partition]),
        ]);
    client::request(header, CLIENT, &request)
}

/// The batches and the throttle time in the response to a [`fetch_request`]. The last batch may be partial.
pub(super) fn fetched<'r>(
    header: Header,
    topic: &str,
    partition: usize,
    response: &'r [u8],
) -> Result<(&'r [u8], i32)> {
    let fetched = source::decode::<source::Fetch<'_>>(response, header.version, header.correlation)?;
    // A throttled response has no partition.
    let first = fetched.topics.first().and_then(|(_, _, partitions)| partitions.first());
    let (error, records) = first.map_or((fetched.error, 0..0), |first| (first.error, first.records.clone()));
    if error != codes::NONE {
        return Err(refused(&format!("fetch from {topic}/{partition}"), error));
    }
    Ok((&response[records], fetched.throttle_ms))
}

struct Connection {
    socket: Socket,
    header: Header,
    /// The partitions that are left. It reads the last one.
    partitions: Vec<usize>,
}

/// The connected consumers of one read-back.
pub(super) struct Consumers<'a> {
    topic: &'a str,
    acked: &'a [Ledger],
    read: Vec<Ledger>,
    connections: Vec<Connection>,
}

impl<'a> Consumers<'a> {
    pub(super) fn connect<'i>(
        placement: &'a Placement,
        acked: &'a [Ledger],
        interrupt: &'i Interrupt,
    ) -> Result<(Consumers<'a>, Poller<'i>)> {
        let mut poller = Poller::new(interrupt)?;
        let mut connections = Vec::new();
        for (leader, mut partitions) in loads::connections(CONSUMERS.min(acked.len()), &placement.leaders) {
            partitions.retain(|partition| acked[*partition].batches > 0);
            let broker = Broker::connect(leader, &placement.security)?;
            let header = broker.header(Api::Fetch)?;
            connections.push(Connection { socket: poller.add(broker)?, header, partitions });
        }
        let read = vec![Ledger::default(); acked.len()];
        Ok((Consumers { topic: &placement.topic, acked, read, connections }, poller))
    }

    /// Reads all acknowledged offsets. Fails unless they hold exactly the acknowledged batches.
    pub(super) fn run(
        mut self,
        mut poller: Poller<'_>,
        load: &Load,
        template: &Template,
        comparison: Comparison,
    ) -> Result<Tally> {
        let began = Instant::now();
        let mut last_batch = began;
        let mut tally = Tally::default();
        (0..self.connections.len()).try_for_each(|at| self.fetch(at))?;
        while let Some(&waiting) = self.connections.iter().find_map(|connection| connection.partitions.last())
        {
            if last_batch.elapsed() > RESPONSE_TIMEOUT {
                return Err(mismatch(self.topic, waiting, "acknowledged records are missing"));
            }
            for at in poller.ready(TICK)? {
                let Connection { socket, header, partitions } = &mut self.connections[at];
                let Some(&partition) = partitions.last() else { continue };
                let mut has_response = false;
                socket.flush()?;
                socket.receive(|response| {
                    let (bytes, throttle_ms) = fetched(*header, self.topic, partition, response)?;
                    let batches = enter(bytes, template, comparison, &mut self.read[partition])
                        .map_err(|error| mismatch(self.topic, partition, &error.message))?;
                    let records = batches * u64::from(load.records);
                    tally.add(began.elapsed(), records, batches * load.payload_bytes(), throttle_ms);
                    if batches > 0 {
                        last_batch = Instant::now();
                    }
                    has_response = true;
                    Ok(())
                })?;
                if has_response {
                    self.fetch(at)?;
                }
            }
        }
        Ok(tally)
    }

    /// Sends a connection's next fetch, and verifies each partition that it has finished.
    fn fetch(&mut self, at: usize) -> Result<()> {
        let Connection { socket, header, partitions } = &mut self.connections[at];
        while let Some(&partition) = partitions.last() {
            let (acked, read) = (&self.acked[partition], &self.read[partition]);
            let offset = acked.offsets.start.max(read.offsets.end);
            if offset < acked.offsets.end {
                socket.request = fetch_request(*header, self.topic, partition, offset, FETCH_WAIT_MS);
                return socket.send();
            }
            if read != acked {
                let cause = format!(
                    "the {} batches at offsets {:?} are not the {} that were acknowledged at {:?}",
                    read.batches, read.offsets, acked.batches, acked.offsets
                );
                return Err(mismatch(self.topic, partition, &cause));
            }
            partitions.pop();
        }
        Ok(())
    }
}

/// Enters the whole batches of a response into a ledger, and returns their number.
fn enter(mut bytes: &[u8], template: &Template, comparison: Comparison, read: &mut Ledger) -> Result<u64> {
    let before = read.batches;
    while let Some(batch) = BatchView::peek(bytes)? {
        let offsets = batch.base_offset().0..batch.next_offset().0;
        let serial = template.serial_of(&batch, comparison).filter(|_| offsets.start >= read.offsets.end);
        let changed =
            || Error::new(Code::Corrupt, format!("the batch at {offsets:?} is changed or repeated"));
        read.add(offsets.clone(), serial.ok_or_else(changed)?);
        bytes = &bytes[batch.total_bytes()..];
    }
    Ok(read.batches - before)
}

fn mismatch(topic: &str, partition: usize, cause: &str) -> Error {
    Error::new(
        Code::Corrupt,
        format!("failed to verify {topic}/{partition}: {cause}; check the broker's log"),
    )
}
