//! A simulated Kafka 2.1 broker with one topic `t` and one group `billing`, whose logs a test writes directly.

use crate::cluster::client::text;
use crate::cluster::nodes::ms;
use bytes::{Bytes, BytesMut};
use flumen_io::mem::{MemBackend, MemStream};
use flumen_io::{IoBackend, Read, Stream};
use flumen_kafka::client::{Decodable, next_response};
use flumen_kafka::messages::*;
use flumen_kafka::{Api, Header, encode_reply};
use flumen_model::batch::{BatchBuilder, BatchView, Compression, Sequence, assign};
use flumen_model::node::codec::set_crc;
use flumen_model::node::transactions::placeholder;
use flumen_model::{Offset, ProducerId, UnixMillis};
use std::cell::RefCell;
use std::rc::Rc;

pub const HOST: &str = "10.0.0.6";
pub const PORT: u16 = 9092;

#[derive(Clone, Default)]
pub struct Log {
    pub start: i64,
    pub end: i64,
    pub stable: Option<i64>,
    pub epoch: i32,
    /// Each with the offset after it.
    pub batches: Vec<(i64, BytesMut)>,
    /// Producer, first offset and marker offset.
    pub aborted: Vec<(i64, i64, i64)>,
    /// Replaces every fetch response that has this partition.
    pub garbage: Option<&'static [u8]>,
}

pub fn batch(values: &[&str], producer: Option<i64>, is_transactional: bool) -> Bytes {
    let mut builder = BatchBuilder::new(16 << 20, Compression::None).unwrap();
    producer.into_iter().for_each(|id| {
        builder.set_sequence(Sequence { producer_id: ProducerId(id), producer_epoch: 0, base_sequence: 0 })
    });
    builder.set_transactional(is_transactional);
    for value in values {
        builder.append(UnixMillis(1000), Some(&value.as_bytes()[..1]), Some(value.as_bytes()), &[]).unwrap();
    }
    builder.finish()
}

impl Log {
    pub fn push(&mut self, batch: impl Into<BytesMut>) -> &mut Log {
        let mut batch = batch.into();
        assign(&mut batch, Offset(self.end as u64), 77);
        self.end = BatchView::parse(&batch).unwrap().next_offset().0 as i64;
        self.batches.push((self.end, batch));
        self
    }

    pub fn write(&mut self, values: &[&str]) -> &mut Log {
        self.push(batch(values, None, false))
    }

    pub fn transact(&mut self, producer: i64, value: &str) -> &mut Log {
        self.push(batch(&[value], Some(producer), true))
    }

    pub fn commit(&mut self, producer: i64) -> &mut Log {
        use flumen_model::node::transactions::{Decision, ProducerEpoch, marker};
        self.push(marker(
            ProducerEpoch { id: ProducerId(producer), epoch: 0 },
            Decision::Commit,
            Offset(0),
            UnixMillis(1000),
        ))
    }

    /// A placeholder has the bytes of Kafka's abort marker.
    pub fn abort(&mut self, producer: i64, first_offset: i64) -> &mut Log {
        self.aborted.push((producer, first_offset, self.end));
        self.push(placeholder(&BatchView::parse(&batch(&["x"], Some(producer), true)).unwrap()))
    }

    /// What Kafka's cleaner leaves of a producer's last batch.
    pub fn empty_batch(&mut self) -> &mut Log {
        let mut header = BytesMut::from(&batch(&["x", "y"], Some(9), false)[..61]);
        header[8..12].copy_from_slice(&49_i32.to_be_bytes());
        header[57..].fill(0);
        let crc = crc32c::crc32c(&header[21..]);
        set_crc(&mut header, crc);
        self.push(header)
    }

    fn fetch(&self, offset: i64) -> fetch_response::PartitionData {
        let (found, stable) = (fetch_response::PartitionData::default(), self.stable.unwrap_or(self.end));
        if !(self.start..=self.end).contains(&offset) {
            return found.with_error_code(1).with_high_watermark(-1);
        }
        let mut batches = self
            .batches
            .iter()
            .filter(|(next, _)| (offset + 1..=stable).contains(next))
            .map(|(_, batch)| &batch[..]);
        // Two batches, and a partial one.
        let records = [batches.next(), batches.next(), batches.next().map(|batch| &batch[..40])]
            .map(Option::unwrap_or_default)
            .concat();
        let aborted = self.aborted.iter().filter(|(.., marker)| *marker >= offset);
        let aborted = aborted.map(|&(id, first, _)| {
            fetch_response::AbortedTransaction::default().with_producer_id(id.into()).with_first_offset(first)
        });
        let found = found
            .with_high_watermark(self.end)
            .with_last_stable_offset(stable)
            .with_log_start_offset(self.start);
        found.with_records(Some(records.into())).with_aborted_transactions(Some(aborted.collect()))
    }
}

pub struct Kafka {
    pub cluster: &'static str,
    pub logs: Vec<Log>,
    pub settings: std::collections::BTreeMap<&'static str, &'static str>,
    /// In partition 0.
    pub committed: i64,
}

/// Adds a default element to a list.
fn add<T: Default>(list: &mut Vec<T>) -> &mut T {
    list.push(T::default());
    list.last_mut().unwrap()
}

impl Kafka {
    fn respond(&self, header: Header, body: &mut Bytes) -> Bytes {
        macro_rules! reply {
            ($name:ident: $type:ty => $fill:expr) => {{
                let mut $name = <$type>::default();
                $fill;
                encode_reply(header, &$name).unwrap()
            }};
        }
        let reply = match header.api {
            Api::ApiVersions => {
                reply!(response: ApiVersionsResponse => for version in [(1, 10), (2, 4), (3, 7), (9, 5), (16, 2), (32, 2), (35, 1)] {
                    let api = add(&mut response.api_keys);
                    (api.api_key, api.max_version) = version;
                })
            }
            Api::Metadata => reply!(response: MetadataResponse => {
                assert!(!MetadataRequest::decode(body, 7).unwrap().allow_auto_topic_creation);
                let (broker, topic) = (add(&mut response.brokers), add(&mut response.topics));
                (broker.host, broker.port, response.cluster_id) = (text(HOST), PORT.into(), Some(text(self.cluster)));
                topic.name = Some(text("t").into());
                for (number, log) in (0..).zip(&self.logs) {
                    let partition = add(&mut topic.partitions);
                    (partition.partition_index, partition.leader_epoch) = (number, log.epoch);
                }
            }),
            Api::DescribeConfigs => reply!(response: DescribeConfigsResponse => {
                let result = add(&mut response.results);
                for (key, value) in &self.settings {
                    let setting = add(&mut result.configs);
                    (setting.name, setting.value) = (text(key), Some(text(value)));
                }
            }),
            Api::DescribeLogDirs => reply!(response: DescribeLogDirsResponse => response.results.clear()),
            Api::ListGroups => reply!(response: ListGroupsResponse => {
                let group = add(&mut response.groups);
                (group.group_id, group.protocol_type) = (text("billing").into(), text("consumer"));
            }),
            Api::OffsetFetch => reply!(response: OffsetFetchResponse => {
                add(&mut response.topics).name = text("t").into();
                let one = add(&mut response.topics[0].partitions);
                (one.committed_offset, one.committed_leader_epoch, one.metadata) = (self.committed, 77, Some(text("note")));
            }),
            Api::ListOffsets => reply!(response: ListOffsetsResponse => {
                let number = ListOffsetsRequest::decode(body, 2).unwrap().topics[0].partitions[0].partition_index;
                add(&mut add(&mut response.topics).partitions).offset = self.logs[number as usize].start;
            }),
            Api::Fetch => reply!(response: FetchResponse => {
                add(&mut response.responses).topic = text("t").into();
                for part in FetchRequest::decode(body, 10).unwrap().topics.iter().flat_map(|topic| &topic.partitions) {
                    // A former leader has no records.
                    let former = Log::default();
                    let log = Some(&self.logs[part.partition as usize]);
                    let log = log.filter(|log| log.epoch == part.current_leader_epoch).unwrap_or(&former);
                    if let Some(garbage) = log.garbage {
                        return garbage.into();
                    }
                    response.responses[0].partitions.push(log.fetch(part.fetch_offset).with_partition_index(part.partition));
                }
            }),
            other => panic!("a mirror must not send {other:?}"),
        };
        [&(reply.len() as u32).to_be_bytes()[..], &reply].concat().into()
    }
}

pub async fn serve(backend: MemBackend, stream: MemStream, kafka: Rc<RefCell<Kafka>>) {
    let mut received = BytesMut::new();
    loop {
        while let Some(mut request) = next_response(&mut received) {
            let read = RequestHeader::decode(&mut request, 1).unwrap();
            let header = Header {
                api: Api::of_key(read.request_api_key).unwrap(),
                version: read.request_api_version,
                correlation: read.correlation_id,
            };
            backend.sleep(ms(if header.api == Api::Fetch { 50 } else { 1 })).await;
            let response = kafka.borrow().respond(header, &mut request);
            let _ = stream.write(vec![response]).await;
        }
        received.reserve(4096);
        let (Ok(Read::Bytes(_)), more) = stream.read(received).await else { return };
        received = more;
    }
}
