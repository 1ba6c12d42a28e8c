//! A simulated Kafka 2.1 broker with one topic `t` and the group `billing`, whose logs a test writes
//! directly.

use crate::cluster::client::text;
use crate::cluster::nodes::ms;
use bytes::{Bytes, BytesMut};
use flumen_io::mem::{MemBackend, MemStream};
use flumen_io::{IoBackend, Listener, Read, Stream};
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
    /// The log start offset in ListOffsets, if fetches do not have it yet.
    pub listed_start: Option<i64>,
    pub end: i64,
    pub stable: Option<i64>,
    pub epoch: i32,
    /// The leader epoch of new batches, as the difference from 77.
    pub batch_epoch: i32,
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
        assign(&mut batch, Offset(self.end as u64), (77 + self.batch_epoch) as u32);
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
        let found = fetch_response::PartitionData::default();
        let stable = self.stable.unwrap_or(self.end);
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

#[derive(Default)]
pub struct Kafka {
    pub cluster: &'static str,
    pub logs: Vec<Log>,
    /// The replication factor that Metadata shows.
    pub replicas: i32,
    pub settings: std::collections::BTreeMap<&'static str, &'static str>,
    /// In partition 0.
    pub committed: i64,
    /// Further groups, with their offsets there.
    pub groups: std::collections::BTreeMap<String, i64>,
    /// No broker lists the groups, as during a change of their coordinator.
    pub hides_groups: bool,
    pub denies_groups: bool,
    pub has_offline_coordinator: bool,
    /// It has Kafka 3.0's OffsetFetch.
    pub is_current: bool,
    /// The entries of a Flumen source that was promoted from the test's cluster.
    pub origin: Vec<String>,
    /// The requests that it has received, without fetches.
    pub requests: usize,
    pub offset_fetches: usize,
    pub extra_fetch_ms: u64,
}

/// Adds a default element to a list.
fn add<T: Default>(list: &mut Vec<T>) -> &mut T {
    list.push(T::default());
    list.last_mut().unwrap()
}

macro_rules! reply {
    ($header:ident, $name:ident: $type:ty => $fill:expr) => {{
        let mut $name = <$type>::default();
        $fill;
        encode_reply($header, &$name).unwrap()
    }};
}

impl Kafka {
    fn offset_of(&self, group: &str) -> i64 {
        self.groups.get(group).copied().unwrap_or(if group == "billing" { self.committed } else { -1 })
    }

    fn respond_with_offsets(&self, header: Header, body: &mut Bytes) -> Bytes {
        match header.api {
            Api::FindCoordinator => reply!(header, response: FindCoordinatorResponse => {
                (response.node_id, response.error_code) = (0.into(), if self.denies_groups { 30 } else { 0 });
            }),
            Api::ListGroups => reply!(header, response: ListGroupsResponse => {
                for name in self.groups.keys().map(String::as_str).chain(["billing"]).filter(|_| !self.hides_groups) {
                    let group = add(&mut response.groups);
                    (group.group_id, group.protocol_type) = (text(name).into(), text("consumer"));
                }
            }),
            Api::OffsetFetch if self.is_current => reply!(header, response: OffsetFetchResponse => {
                for requested in OffsetFetchRequest::decode(body, 8).unwrap().groups {
                    let group = add(&mut response.groups);
                    add(&mut group.topics).name = text("t").into();
                    add(&mut group.topics[0].partitions).committed_offset = self.offset_of(&requested.group_id);
                    group.group_id = requested.group_id;
                }
            }),
            Api::OffsetFetch => reply!(header, response: OffsetFetchResponse => {
                let offset = self.offset_of(&OffsetFetchRequest::decode(body, 5).unwrap().group_id);
                add(&mut response.topics).name = text("t").into();
                let one = add(&mut response.topics[0].partitions);
                (one.committed_offset, one.committed_leader_epoch, one.metadata) = (offset, 77, Some(text("note")));
            }),
            Api::ListOffsets => reply!(header, response: ListOffsetsResponse => {
                let request = ListOffsetsRequest::decode(body, 2).unwrap();
                add(&mut response.topics).name = text("t").into();
                for requested in &request.topics[0].partitions {
                    let (log, one) = (&self.logs[requested.partition_index as usize], add(&mut response.topics[0].partitions));
                    let end = log.stable.filter(|_| request.isolation_level == 1).unwrap_or(log.end);
                    (one.partition_index, one.offset) = (requested.partition_index, if requested.timestamp == -2 { log.listed_start.unwrap_or(log.start) } else { end });
                }
            }),
            Api::OffsetForLeaderEpoch => reply!(header, response: OffsetForLeaderEpochResponse => {
                let requested = OffsetForLeaderEpochRequest::decode(body, 2).unwrap().topics.remove(0).partitions.remove(0);
                let log = &self.logs[requested.partition as usize];
                let mut batches = log.batches.iter().map(|(_, batch)| BatchView::parse(batch).unwrap());
                let later = batches.find(|batch| batch.leader_epoch() > requested.leader_epoch);
                add(&mut add(&mut response.topics).partitions).end_offset = later.map_or(log.end, |batch| batch.base_offset().0 as i64);
            }),
            other => panic!("a mirror must not send {other:?}"),
        }
    }

    fn respond(&self, header: Header, body: &mut Bytes) -> Bytes {
        let reply = match header.api {
            Api::ApiVersions => {
                reply!(header, response: ApiVersionsResponse => for version in [(1, 10), (2, 4), (3, 7), (9, if self.is_current { 8 } else { 5 }), (10, 2), (16, 2), (23, 2), (32, 2), (35, 1)] {
                    let api = add(&mut response.api_keys);
                    (api.api_key, api.max_version) = version;
                })
            }
            Api::Metadata => reply!(header, response: MetadataResponse => {
                assert!(!MetadataRequest::decode(body, 7).unwrap().allow_auto_topic_creation);
                let (broker, topic) = (add(&mut response.brokers), add(&mut response.topics));
                (broker.host, broker.port, response.cluster_id) = (text(HOST), PORT.into(), Some(text(self.cluster)));
                topic.name = Some(text("t").into());
                for (number, log) in (0..).zip(&self.logs) {
                    let partition = add(&mut topic.partitions);
                    (partition.partition_index, partition.leader_epoch) = (number, log.epoch);
                    partition.replica_nodes = (0..self.replicas).map(Into::into).collect();
                }
                let offsets = add(&mut response.topics);
                (offsets.name, offsets.is_internal) = (Some(text("__consumer_offsets").into()), true);
                add(&mut offsets.partitions).leader_id = (-i32::from(self.has_offline_coordinator)).into();
            }),
            Api::DescribeConfigs => reply!(header, response: DescribeConfigsResponse => {
                let result = add(&mut response.results);
                result.resource_name = text("t");
                let origin = self.origin.iter().map(|value| (flumen_kafka::source::MIRROR_ORIGIN, value.as_str()));
                let is_all = DescribeConfigsRequest::decode(body, 1).unwrap().resources[0].configuration_keys.is_none();
                for (key, value) in self.settings.iter().map(|(key, value)| (*key, *value)).chain(origin.filter(|_| !is_all)) {
                    let setting = add(&mut result.configs);
                    (setting.name, setting.value) = (text(key), Some(text(value)));
                }
            }),
            Api::DescribeLogDirs => {
                reply!(header, response: DescribeLogDirsResponse => response.results.clear())
            }
            Api::Fetch => reply!(header, response: FetchResponse => {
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
            _ => self.respond_with_offsets(header, body),
        };
        [&(reply.len() as u32).to_be_bytes()[..], &reply].concat().into()
    }
}

pub async fn listen(backend: MemBackend, address: std::net::SocketAddr, kafka: Rc<RefCell<Kafka>>) {
    let listener = backend.listen(address).await.unwrap();
    while let Ok(stream) = listener.accept().await {
        drop(backend.spawn(serve(backend.clone(), stream, kafka.clone())));
    }
}

async fn serve(backend: MemBackend, stream: MemStream, kafka: Rc<RefCell<Kafka>>) {
    let mut received = BytesMut::new();
    loop {
        while let Some(mut request) = next_response(&mut received) {
            let read = RequestHeader::decode(&mut request, 1).unwrap();
            let header = Header {
                api: Api::of_key(read.request_api_key).unwrap(),
                version: read.request_api_version,
                correlation: read.correlation_id,
            };
            if header.api.is_flexible(header.version) {
                // The header's tagged fields.
                request = request.slice(1..);
            }
            kafka.borrow_mut().requests += usize::from(header.api != Api::Fetch);
            let delay_ms = if header.api == Api::Fetch { 50 + kafka.borrow().extra_fetch_ms } else { 1 };
            backend.sleep(ms(delay_ms)).await;
            let response = kafka.borrow().respond(header, &mut request);
            kafka.borrow_mut().offset_fetches += usize::from(header.api == Api::OffsetFetch);
            let _ = stream.write(vec![response]).await;
        }
        received.reserve(4096);
        let (Ok(Read::Bytes(_)), more) = stream.read(received).await else { return };
        received = more;
    }
}
