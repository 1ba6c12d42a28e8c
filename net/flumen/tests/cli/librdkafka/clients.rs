//! Thin wrappers around librdkafka for the tests. Its callbacks run on its own threads.

use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::client::{ClientContext, DefaultClientContext};
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{Header, Headers, Message, OwnedHeaders};
use rdkafka::producer::{BaseRecord, DeliveryResult, Producer, ProducerContext, ThreadedProducer};
use rdkafka::{Offset, TopicPartitionList};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Longer than any successful operation takes.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A record as sent and read. Null and empty are distinct.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

impl Record {
    /// A record with only a value.
    pub fn of(value: impl ToString) -> Record {
        Record { value: Some(value.to_string().into_bytes()), ..Record::default() }
    }

    pub fn read(message: &impl Message) -> Record {
        let headers = message.headers().into_iter().flat_map(|headers| headers.iter());
        let owned = |header: Header<'_, &[u8]>| (header.key.to_owned(), header.value.map(<[u8]>::to_vec));
        Record {
            key: message.key().map(<[u8]>::to_vec),
            value: message.payload().map(<[u8]>::to_vec),
            headers: headers.map(owned).collect(),
        }
    }
}

/// The offset or the error of each record, by its number.
#[derive(Default)]
struct DeliveryReports(Mutex<BTreeMap<usize, Result<i64, KafkaError>>>);

impl ClientContext for DeliveryReports {}

impl ProducerContext for DeliveryReports {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, number: usize) {
        let report = match result {
            Ok(message) => Ok(message.offset()),
            Err((error, _)) => Err(error.clone()),
        };
        let before = self.0.lock().unwrap().insert(number, report);
        assert!(before.is_none(), "record {number} has two delivery reports");
    }
}

/// A client's settings.
pub fn config(node: &str, settings: &[(&str, &str)]) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", node);
    // A killed node restarts quickly.
    config.set("reconnect.backoff.max.ms", "500");
    for (key, value) in settings {
        config.set(*key, *value);
    }
    config
}

/// Sends records to a partition, runs `meanwhile`, and returns their offsets once all are acked.
pub fn produce(
    node: &str,
    (topic, partition): (&str, i32),
    settings: &[(&str, &str)],
    records: &[Record],
    meanwhile: impl FnOnce(),
) -> Vec<i64> {
    let producer: ThreadedProducer<DeliveryReports> =
        config(node, settings).create_with_context(DeliveryReports::default()).unwrap();
    for (number, record) in records.iter().enumerate() {
        let mut headers = OwnedHeaders::new();
        for (key, value) in &record.headers {
            headers = headers.insert(Header { key, value: value.as_ref() });
        }
        let mut sent = BaseRecord::with_opaque_to(topic, number).partition(partition).headers(headers);
        sent.key = record.key.as_ref();
        sent.payload = record.value.as_ref();
        producer.send(sent).map_err(|(error, _)| error).unwrap();
    }
    meanwhile();
    producer.flush(TIMEOUT).unwrap();
    let reports = std::mem::take(&mut *producer.context().0.lock().unwrap());
    assert_eq!(reports.len(), records.len());
    reports.into_values().map(|report| report.unwrap()).collect()
}

/// Reads `count` records of a partition from an offset, and asserts that there is no gap.
pub fn read(node: &str, (topic, partition): (&str, i32), from: i64, count: usize) -> Vec<Record> {
    let reader: BaseConsumer = config(node, &[("group.id", "nobody")]).create().unwrap();
    let mut place = TopicPartitionList::new();
    place.add_partition_offset(topic, partition, Offset::Offset(from)).unwrap();
    reader.assign(&place).unwrap();
    let began = Instant::now();
    let mut records = Vec::new();
    while records.len() < count {
        assert!(began.elapsed() < TIMEOUT, "{} of {count} records came", records.len());
        if let Some(message) = reader.poll(Duration::from_secs(1)) {
            let message = message.unwrap();
            assert_eq!(message.offset(), from + records.len() as i64);
            records.push(Record::read(&message));
        }
    }
    records
}

/// The first offset of a partition whose record is not older than a time.
pub fn offset_of_time(node: &str, (topic, partition): (&str, i32), millis: i64) -> Offset {
    let reader: BaseConsumer = config(node, &[("group.id", "nobody")]).create().unwrap();
    let mut times = TopicPartitionList::new();
    times.add_partition_offset(topic, partition, Offset::Offset(millis)).unwrap();
    let found = reader.offsets_for_times(times, TIMEOUT).unwrap();
    found.elements()[0].offset()
}

/// An admin client.
pub struct Admin {
    pub client: AdminClient<DefaultClientContext>,
    pub options: AdminOptions,
}

impl Admin {
    pub fn of(node: &str) -> Admin {
        let options = AdminOptions::new().request_timeout(Some(TIMEOUT));
        Admin { client: config(node, &[]).create().unwrap(), options }
    }

    /// Waits for a response.
    pub fn wait<T>(&self, response: impl Future<Output = Result<T, KafkaError>>) -> T {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(response).unwrap()
    }
}
