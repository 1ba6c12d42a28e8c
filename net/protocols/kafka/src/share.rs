//! A hand-written codec for ShareFetch and ShareAcknowledge (KIP-932). ShareAcknowledge is ShareFetch without
//! records. Records are never copied.

use crate::fetch::read_forgotten;
use crate::reader::Reader;
use crate::request::put_header;
use crate::writer::Writer;
use crate::{Api, CurrentLeader, Endpoint, Header};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Offset, Result, TopicId};
use std::collections::BTreeMap;
use std::ops::Range;

/// The version that adds lock renewal (KIP-1222) and a strict record limit (KIP-1206).
const RENEWALS_FROM: i16 = 2;
/// `ShareAcquireMode`.
const RECORD_LIMIT: i8 = 1;

/// A topic id and partition number.
pub type SharePartition = (TopicId, i32);

/// A ShareFetch or ShareAcknowledge request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareRequest {
    /// The group id.
    pub group: String,
    /// The member id.
    pub member: String,
    /// The session epoch: 0 opens a session, −1 closes it, and other values count its requests.
    pub epoch: i32,
    /// How long to wait for records.
    pub wait_ms: i32,
    /// The response size limit; a single batch may exceed it.
    pub bytes_max: i32,
    /// The maximum number of records; 0 if none are requested.
    pub records_max: i32,
    /// Whether the rest of the last batch may exceed `records_max`.
    pub whole_batches: bool,
    /// The partitions in the request, with their acknowledgements.
    pub partitions: BTreeMap<SharePartition, Vec<Acknowledgement>>,
    /// The partitions to remove from the session.
    pub forgotten: Vec<(TopicId, Vec<i32>)>,
}

/// An acknowledgement of consecutive records, not yet validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The first offset.
    pub first: i64,
    /// The last offset, inclusive.
    pub last: i64,
    /// One `AcknowledgeType` for all records, or one per record.
    pub types: Vec<u8>,
}

impl ShareRequest {
    /// Decodes a request body.
    ///
    /// # Errors
    /// [`flumen_model::Code::InvalidRequest`] when it is malformed.
    pub fn read(header: Header, body: &[u8]) -> Result<ShareRequest> {
        let reader = &mut Reader::new(body, true);
        let is_fetch = header.api == Api::ShareFetch;
        let mut request = ShareRequest {
            group: reader.text()?.unwrap_or_default().to_owned(),
            member: reader.text()?.unwrap_or_default().to_owned(),
            epoch: reader.i32()?,
            ..ShareRequest::default()
        };
        if is_fetch {
            (request.wait_ms, _, request.bytes_max) = (reader.i32()?, reader.i32()?, reader.i32()?);
            (request.records_max, _) = (reader.i32()?, reader.i32()?);
            request.whole_batches = header.version < RENEWALS_FROM || reader.i8()? != RECORD_LIMIT;
        }
        // A member that renews locks is still processing, and acquires no more records.
        if header.version >= RENEWALS_FROM && reader.i8()? != 0 {
            request.records_max = 0;
        }
        for _ in 0..reader.count(18)?.unwrap_or(0) {
            let topic = TopicId(reader.uuid()?);
            for _ in 0..reader.count_of(6, 48)?.unwrap_or(0) {
                let acknowledgements = request.partitions.entry((topic, reader.i32()?)).or_default();
                for _ in 0..reader.count(18)?.unwrap_or(0) {
                    let (first, last) = (reader.i64()?, reader.i64()?);
                    // Each type may become a separate range.
                    let count = reader.count_of(1, 32)?.unwrap_or(0);
                    acknowledgements.push(Acknowledgement {
                        first,
                        last,
                        types: reader.take(count)?.to_vec(),
                    });
                    reader.skip_tags()?;
                }
                reader.skip_tags()?;
            }
            reader.skip_tags()?;
        }
        if is_fetch {
            request.forgotten = read_forgotten(reader, |reader| reader.uuid().map(TopicId))?;
        }
        reader.skip_tags()?;
        Ok(request)
    }
}

/// A Kafka error code and message. The default is no error.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KafkaError(pub i16, pub Option<String>);

impl Writer {
    pub(crate) fn error(&mut self, KafkaError(code, message): &KafkaError) {
        self.out.put_i16(*code);
        self.text(message.as_deref());
    }
}

/// One partition of a response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharePartitionResult {
    /// The fetch error.
    pub fetched: KafkaError,
    /// The acknowledgement error.
    pub acknowledged: KafkaError,
    /// The current leader, if that is another broker.
    pub leader: Option<CurrentLeader>,
    /// Whole batches.
    pub records: Vec<Bytes>,
    /// The acquired records within the batches, with their delivery counts.
    pub acquired: Vec<(Range<Offset>, u8)>,
}

/// A ShareFetch or ShareAcknowledge response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareReply {
    /// The top-level error.
    pub error: KafkaError,
    /// How long the client should wait before its next request, because of a quota.
    pub throttle_ms: i32,
    /// The acquisition lock timeout.
    pub lock_ms: i32,
    /// The results by topic and partition.
    pub topics: BTreeMap<TopicId, BTreeMap<i32, SharePartitionResult>>,
}

impl ShareReply {
    /// A partition's entry, created if missing.
    pub fn part(&mut self, (topic, number): SharePartition) -> &mut SharePartitionResult {
        self.topics.entry(topic).or_default().entry(number).or_default()
    }

    /// Returns the slices of the response, without the length prefix. `endpoints` lists the leaders that it
    /// names.
    pub fn finish(self, header: Header, endpoints: &[Endpoint<'_>]) -> Vec<Bytes> {
        let mut slices = Vec::new();
        let is_fetch = header.api == Api::ShareFetch;
        let mut writer = Writer { out: BytesMut::with_capacity(256), flexible: true };
        put_header(header, &mut writer.out);
        writer.out.put_i32(self.throttle_ms);
        writer.error(&self.error);
        if is_fetch || header.version >= RENEWALS_FROM {
            writer.out.put_i32(self.lock_ms);
        }
        writer.length(self.topics.len());
        for (topic, parts) in self.topics {
            writer.out.put_slice(topic.0.as_bytes());
            writer.length(parts.len());
            for (number, part) in parts {
                writer.out.put_i32(number);
                if is_fetch {
                    writer.error(&part.fetched);
                }
                writer.error(&part.acknowledged);
                let leader = part.leader.unwrap_or(CurrentLeader { broker: -1, epoch: -1 });
                writer.out.put_i32(leader.broker);
                writer.out.put_i32(leader.epoch);
                writer.no_tags();
                if is_fetch {
                    put_records(part, &mut writer, &mut slices);
                }
                writer.no_tags();
            }
            writer.no_tags();
        }
        writer.endpoint_list(endpoints);
        writer.no_tags();
        slices.push(writer.out.freeze());
        slices
    }
}

fn put_records(part: SharePartitionResult, writer: &mut Writer, slices: &mut Vec<Bytes>) {
    writer.length(part.records.iter().map(Bytes::len).sum());
    if !part.records.is_empty() {
        slices.push(writer.out.split().freeze());
        slices.extend(part.records);
    }
    writer.length(part.acquired.len());
    for (range, deliveries) in part.acquired {
        writer.out.put_u64(range.start.0);
        writer.out.put_u64(range.end.0 - 1);
        writer.out.put_i16(deliveries.into());
        writer.no_tags();
    }
}
