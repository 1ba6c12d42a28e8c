//! ShareFetch and ShareAcknowledge (KIP-932), by hand: the second is the first without records, and those are never copied.

use crate::fetch::read_forgotten;
use crate::reader::Reader;
use crate::request::put_header;
use crate::writer::Writer;
use crate::{Api, CurrentLeader, Endpoint, Header};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Offset, Result, TopicId};
use std::collections::BTreeMap;
use std::ops::Range;

/// From this version on there are renewals (KIP-1222) and a strict limit of records (KIP-1206).
const RENEWALS_FROM: i16 = 2;
/// `ShareAcquireMode`.
const RECORD_LIMIT: i8 = 1;

/// A partition as these requests name it.
pub type SharePartition = (TopicId, i32);

/// Either request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareRequest {
    /// The group's id.
    pub group: String,
    /// The member's id.
    pub member: String,
    /// 0 begins a session, −1 ends it; between, requests are counted.
    pub epoch: i32,
    /// How long to wait for records.
    pub wait_ms: i32,
    /// The most bytes; one batch may exceed it.
    pub bytes_max: i32,
    /// The most records; 0 where none are wanted.
    pub records_max: i32,
    /// The rest of the last batch may come beyond them.
    pub whole_batches: bool,
    /// The partitions that it names, and what it says of their records.
    pub partitions: BTreeMap<SharePartition, Vec<Acknowledgement>>,
    /// Those that the session reads no more.
    pub forgotten: Vec<(TopicId, Vec<i32>)>,
}

/// What a member says of neighbouring records, as it came.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The first offset.
    pub first: i64,
    /// The last one.
    pub last: i64,
    /// One `AcknowledgeType` for all, or one for each.
    pub types: Vec<u8>,
}

impl ShareRequest {
    /// Reads the body of a request.
    ///
    /// # Errors
    /// [`flumen_model::Code::InvalidRequest`] when it is none.
    pub fn read(header: Header, body: &[u8]) -> Result<ShareRequest> {
        let (reader, is_fetch) = (&mut Reader::new(body, true), header.api == Api::ShareFetch);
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
        // Whoever renews is busy.
        if header.version >= RENEWALS_FROM && reader.i8()? != 0 {
            request.records_max = 0;
        }
        for _ in 0..reader.count(18)?.unwrap_or(0) {
            let topic = TopicId(reader.uuid()?);
            for _ in 0..reader.count_of(6, 48)?.unwrap_or(0) {
                let acknowledgements = request.partitions.entry((topic, reader.i32()?)).or_default();
                for _ in 0..reader.count(18)?.unwrap_or(0) {
                    let (first, last) = (reader.i64()?, reader.i64()?);
                    // Each may become a run of its own.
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

/// Kafka's error code and its sentence; the default is no error.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KafkaError(pub i16, pub Option<String>);

impl Writer {
    pub(crate) fn error(&mut self, KafkaError(code, message): &KafkaError) {
        self.out.put_i16(*code);
        self.text(message.as_deref());
    }
}

/// What one partition has to say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharePartitionResult {
    /// Why it lends nothing.
    pub fetched: KafkaError,
    /// Why it has settled nothing.
    pub acknowledged: KafkaError,
    /// Who leads, when that is another broker.
    pub leader: Option<CurrentLeader>,
    /// Whole batches.
    pub records: Vec<Bytes>,
    /// Those of their records that are the member's, and how often they were delivered.
    pub acquired: Vec<(Range<Offset>, u8)>,
}

/// Either answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShareReply {
    /// Why nothing at all was done.
    pub error: KafkaError,
    /// So long records are lent.
    pub lock_ms: i32,
    /// By topic and number.
    pub topics: BTreeMap<TopicId, BTreeMap<i32, SharePartitionResult>>,
}

impl ShareReply {
    /// A partition's place in the answer.
    pub fn part(&mut self, (topic, number): SharePartition) -> &mut SharePartitionResult {
        self.topics.entry(topic).or_default().entry(number).or_default()
    }

    /// The slices of the answer, without its length. `endpoints` has the leaders that it names.
    pub fn finish(self, header: Header, endpoints: &[Endpoint<'_>]) -> Vec<Bytes> {
        let (mut slices, is_fetch) = (Vec::new(), header.api == Api::ShareFetch);
        let mut writer = Writer { out: BytesMut::with_capacity(256), flexible: true };
        put_header(header, &mut writer.out);
        // Nobody is throttled.
        writer.out.put_i32(0);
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
