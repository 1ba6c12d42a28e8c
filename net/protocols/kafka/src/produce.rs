//! A hand-written codec for Produce (`ProduceRequest.json`, `ProduceResponse.json`, versions 3 to 13).
//! Batches are split off the receive buffer without copying, so their offsets can be assigned in place.

use crate::leader::{CurrentLeader, Endpoint};
use crate::reader::Reader;
use crate::request::{Header, put_header};
use crate::topic::TopicRef;
use crate::writer::Writer;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use flumen_model::Result;

/// The version from which topics are identified by id.
const IDS_FROM: i16 = 13;
/// The version from which a response names a new leader.
const LEADER_FROM: i16 = 10;
/// The error message of each record in [`ProducePartitionResult::keyless_records`].
const KEY_MISSING: &str = "a compacted topic needs a key in every record";
/// The most bytes that one record's error takes in a response.
pub const RECORD_ERROR_BYTES: usize = 4 + 2 + KEY_MISSING.len();

/// A Produce request.
#[derive(Debug, PartialEq, Eq)]
pub struct ProduceRequest {
    /// The required acks: 0 for none, 1 for the leader, -1 for all. Any other value is a client error.
    pub acks: i16,
    /// The id of a transactional producer.
    pub transactional_id: Option<String>,
    /// The batches by topic, in the order of the request.
    pub topics: Vec<ProduceTopic>,
}

/// One topic of a request.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ProduceTopic {
    /// The topic's name or id.
    pub topic: TopicRef,
    /// Its partitions.
    pub partitions: Vec<ProducePartition>,
}

/// One partition of a request.
#[derive(Debug, PartialEq, Eq)]
pub struct ProducePartition {
    /// The partition number, not yet validated.
    pub number: i32,
    /// One record batch, not yet validated.
    pub records: BytesMut,
}

impl ProduceRequest {
    /// Decodes a request body and splits the batches off it.
    ///
    /// # Errors
    /// [`flumen_model::Code::InvalidRequest`] for a truncated request or too many partitions.
    pub fn read(header: Header, body: BytesMut) -> Result<ProduceRequest> {
        ProduceRequest::read_over(header, body, Vec::new())
    }

    /// Like [`ProduceRequest::read`], into the memory of an earlier request's topics.
    ///
    /// # Errors
    /// The same.
    pub fn read_over(
        header: Header,
        mut body: BytesMut,
        mut topics: Vec<ProduceTopic>,
    ) -> Result<ProduceRequest> {
        let mut reader = Reader::new(&body, header.api.is_flexible(header.version));
        let transactional_id = reader.text()?.map(str::to_owned);
        let acks = reader.i16()?;
        let _timeout_ms = reader.i32()?;
        topics.resize_with(reader.count(1)?.unwrap_or(0), ProduceTopic::default);
        for ProduceTopic { topic, partitions } in &mut topics {
            topic.read_over(&mut reader, header.version >= IDS_FROM)?;
            partitions.clear();
            for _ in 0..reader.count(5)?.unwrap_or(0) {
                let number = reader.i32()?;
                let bytes = reader.blob()?.map_or(0, <[u8]>::len);
                let from = reader.position() - bytes;
                // The reader must not borrow the body while that is split.
                let paused = reader.continue_in(&[]);
                body.advance(from);
                partitions.push(ProducePartition { number, records: body.split_to(bytes) });
                reader = paused.continue_in(&body);
                reader.skip_tags()?;
            }
            reader.skip_tags()?;
        }
        reader.skip_tags()?;
        Ok(ProduceRequest { acks, transactional_id, topics })
    }
}

/// The result of appending one partition's batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducePartitionResult {
    /// The partition number from the request.
    pub number: i32,
    /// Kafka's error code; 0 for none.
    pub error: i16,
    /// The offset of the first record; -1 on error.
    pub base_offset: i64,
    /// The append time if the topic uses `LogAppendTime`, else -1.
    pub append_time_ms: i64,
    /// The log start offset; -1 if unknown.
    pub log_start: i64,
    /// The error message.
    pub message: Option<String>,
    /// The ascending indexes of the records whose missing key caused the error (KIP-467).
    pub keyless_records: Vec<u32>,
    /// The current leader, if that is another broker.
    pub leader: Option<CurrentLeader>,
}

/// Encodes a Produce response, without the length prefix. `endpoints` lists the leaders that it names. The
/// response takes its memory from `spare`.
pub fn encode_reply(
    header: Header,
    topics: &[(TopicRef, Vec<ProducePartitionResult>)],
    endpoints: &[Endpoint<'_>],
    throttle_ms: i32,
    spare: &mut BytesMut,
) -> Bytes {
    let version = header.version;
    let flexible = header.api.is_flexible(header.version);
    let partitions: usize = topics.iter().map(|(_, partitions)| partitions.len()).sum();
    let mut out = std::mem::take(spare);
    out.reserve(64 + 64 * (topics.len() + partitions));
    put_header(header, &mut out);
    let mut writer = Writer { out, flexible };
    writer.length(topics.len());
    for (topic, partitions) in topics {
        topic.write(&mut writer);
        writer.length(partitions.len());
        partitions.iter().for_each(|partition| partition.write(&mut writer, version));
        writer.no_tags();
    }
    writer.out.put_i32(throttle_ms);
    writer.endpoints(if version >= LEADER_FROM { endpoints } else { &[] });
    *spare = writer.out;
    spare.split().freeze()
}

impl ProducePartitionResult {
    fn write(&self, writer: &mut Writer, version: i16) {
        let values = [self.base_offset, self.append_time_ms, self.log_start];
        writer.partition_head(self.number, self.error, values, version >= 5);
        if version >= 8 {
            writer.length(self.keyless_records.len());
            for index in &self.keyless_records {
                writer.out.put_u32(*index);
                writer.text(Some(KEY_MISSING));
                writer.no_tags();
            }
            writer.text(self.message.as_deref());
        }
        writer.leader(0, self.leader.filter(|_| version >= LEADER_FROM));
    }
}
