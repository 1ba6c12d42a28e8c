//! Native producers and a native subscriber, which share the partitions with the Kafka clients. They use the
//! shipped client, which finds leaders and retries by itself, so any error other than a full disk is an
//! anomaly.

use super::checker::{Event, Reader};
use super::context::{Phase, RunContext};
use super::findings::Kind;
use super::record_id::RecordId;
use flumen_client::{
    Client, Delivery, NewRecord, OutOfRange, Producer, ProducerSettings, RecordMetadata, Servers, Settings,
    SubscriberSettings,
};
use flumen_io::rng::Rng;
use flumen_model::error::{Code, Result};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Maximum number of unacknowledged records per writer.
const OPEN_MAX: usize = 100;
const BURST_MAX: usize = 20;
const RETRY_DELAY: Duration = Duration::from_millis(50);

fn client(context: &RunContext, rng: &mut Rng) -> Client {
    let servers = context.natives.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let servers: Servers = servers.parse().expect("addresses are servers");
    // Time out an unresponsive node as quickly as the Kafka writers do.
    let settings =
        Settings { request_timeout: Duration::from_secs(3), seed: rng.next_u64(), ..Settings::default() };
    Client::with_bootstrap_servers(servers, settings)
}

/// Waits until every node knows the topics, because the client fails as soon as one node reports an unknown
/// topic.
pub(super) async fn wait_for_topics(context: &RunContext) {
    // Skip the nodes that have not started yet.
    for node in context.natives.iter().filter(|node| std::net::TcpStream::connect(node).is_ok()) {
        let client = Client::new(&node.to_string(), Settings::default());
        for (topic, _) in context.workload.topics {
            while !context.is(Phase::Over) && !knows(&client, topic).await {
                sleep(RETRY_DELAY).await;
            }
        }
    }
}

async fn knows(client: &Client, topic: &str) -> bool {
    match client.admin() {
        Ok(admin) => admin.topic(topic).await.is_ok(),
        Err(_) => false,
    }
}

/// Writes to a partition until the load is over, with a series of producers.
pub(super) async fn write(context: Arc<RunContext>, partition: usize, mut rng: Rng) {
    let client = client(&context, &mut rng);
    while context.is(Phase::Load) {
        match client.producer(ProducerSettings::default()) {
            Ok(producer) => {
                let bursts = 50 + rng.index(500);
                Writer::begin(&context, partition, producer).run(bursts, &mut rng).await;
            }
            Err(error) => {
                return context.report_anomaly(Kind::Refused, "a native producer", error.to_string());
            }
        }
    }
}

struct Writer<'a> {
    context: &'a RunContext,
    partition: usize,
    id: u32,
    producer: Producer,
    next_number: u32,
    /// Unacknowledged records, in send order.
    open: VecDeque<(u32, Delivery)>,
}

impl<'a> Writer<'a> {
    fn begin(context: &'a RunContext, partition: usize, producer: Producer) -> Writer<'a> {
        let mut checker = context.checker();
        let id = checker.next_writer();
        checker.record(context.now(), Event::Began { writer: id, partition });
        drop(checker);
        Writer { context, partition, id, producer, next_number: 0, open: VecDeque::new() }
    }

    /// Writes `bursts` bursts and waits for their acks. Sometimes it exits without waiting.
    async fn run(mut self, mut bursts: usize, rng: &mut Rng) {
        let mut next_burst = Instant::now();
        let mut phase = self.context.phase.subscribe();
        loop {
            let has_more = bursts > 0 && self.context.is(Phase::Load);
            if self.open.is_empty() && !has_more {
                return;
            }
            let has_capacity = has_more && self.open.len() < OPEN_MAX;
            let is_open = !self.open.is_empty();
            tokio::select! {
                outcome = async { (&mut self.open.front_mut().expect("there is one").1).await },
                    if is_open =>
                {
                    let (number, _) = self.open.pop_front().expect("it was there");
                    if !self.handle_outcome(number, outcome) {
                        return;
                    }
                }
                () = sleep_until(next_burst), if has_capacity => {
                    (0..1 + rng.index(BURST_MAX)).for_each(|_| self.send(rng));
                    bursts -= 1;
                    if bursts == 0 && rng.coin() {
                        return;
                    }
                    next_burst = Instant::now() + self.context.workload.burst_every;
                }
                _ = phase.wait_for(|phase| *phase == Phase::Over) => return,
            }
        }
    }

    fn send(&mut self, rng: &mut Rng) {
        let place = self.context.partitions[self.partition];
        let number = self.next_number;
        self.next_number += 1;
        self.context.record(Event::Sent { writer: self.id, below: self.next_number });
        let value = RecordId { writer: self.id, number }.value(rng.index(200));
        let record = NewRecord::to(place.topic).partition(place.number as u32).value(value);
        self.open.push_back((number, self.producer.send(record)));
    }

    fn handle_outcome(&self, number: u32, outcome: Result<RecordMetadata>) -> bool {
        let place = self.context.partitions[self.partition].name();
        match outcome {
            Ok(at) => {
                let writer = self.id;
                let offset = at.offset.map(|offset| offset.0);
                self.context.record(Event::Acked { writer, numbers: number..number + 1, offset });
                true
            }
            // Kafka producers retry on a full disk. The native producer returns the error to the caller.
            Err(error) if error.code == Code::DiskFull => {
                self.context.record(Event::Refused { writer: self.id, number });
                true
            }
            Err(error) => {
                let what = format!("native writer {} got an error for record {number}: {error}", self.id);
                self.context.report_anomaly(Kind::Refused, &place, what);
                false
            }
        }
    }
}

/// Reads all partitions from the start until everything is written and read.
pub(super) async fn read(context: Arc<RunContext>, mut rng: Rng) {
    let by = Reader::Subscriber;
    let settings = SubscriberSettings { out_of_range: OutOfRange::Error, ..SubscriberSettings::default() };
    let mut subscriber = client(&context, &mut rng).subscriber(settings).expect("the settings fit together");
    context.workload.topics.iter().for_each(|(topic, _)| subscriber.add_topic(topic));
    while !is_at_end(&context, by) {
        let record = tokio::select! {
            record = subscriber.next() => record,
            () = sleep(RETRY_DELAY) => continue,
        };
        let record = match record {
            Ok(record) => record,
            Err(error) => return context.report_anomaly(Kind::Refused, "the subscriber", error.to_string()),
        };
        let is_it = |place: &super::context::TopicPartition| {
            *place.topic == *record.topic && place.number as u32 == record.partition.0
        };
        let partition = context.partitions.iter().position(is_it).expect("only these are subscribed to");
        let mark = record.value.as_deref().and_then(RecordId::read);
        context.record(Event::Read { by, partition, offset: record.offset.0, mark });
    }
    if !context.is(Phase::Over) {
        (0..context.partitions.len()).for_each(|partition| context.record(Event::AtEnd { by, partition }));
    }
}

fn is_at_end(context: &RunContext, by: Reader) -> bool {
    let checker = context.checker();
    let has_all = |partition| checker.position(by, partition) >= checker.end(partition);
    context.is(Phase::Over) || (context.is(Phase::Read) && (0..context.partitions.len()).all(has_all))
}
