//! A hand-written codec for Fetch (`FetchRequest.json`, `FetchResponse.json`, versions 4 to 18). The response
//! is a list of slices that references the log's buffers, and copies only very small records.

use crate::leader::{CurrentLeader, Endpoint};
use crate::reader::Reader;
use crate::request::{Header, put_header};
use crate::topic::TopicRef;
use crate::writer::Writer;
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::Result;
use flumen_model::node::transactions::{AbortedTransaction, Isolation};
use smallvec::SmallVec;

/// The version from which topics are identified by id.
const IDS_FROM: i16 = 13;
/// The versions from which a response names a new leader, and its endpoint.
const LEADER_FROM: i16 = 12;
const ENDPOINTS_FROM: i16 = 16;
/// The maximum response overhead per partition (without records) and per topic (without its name).
const PARTITION_HEAD_BYTES: usize = 48;
const TOPIC_HEAD_BYTES: usize = 22;
/// The maximum overhead of the response itself.
const RESPONSE_HEAD_BYTES: usize = 22;
/// The initial buffer for everything but the records.
const HEAD_BUFFER_BYTES: usize = 512;

/// A Fetch request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchRequest {
    /// How long to wait for [`FetchRequest::bytes_min`].
    pub wait_ms: i32,
    /// The response waits for this many bytes, or for the wait time.
    pub bytes_min: i32,
    /// The response size limit. A single batch may always exceed it.
    pub bytes_max: i32,
    /// What the client sees of transactions.
    pub isolation: Isolation,
    /// The request's use of a fetch session.
    pub session: SessionMode,
    /// The partitions to read, in fetch order. An incremental request lists only changes.
    pub topics: Vec<FetchTopic>,
    /// The partitions to remove from the session.
    pub forgotten: Vec<(TopicRef, Vec<i32>)>,
    /// The consumer's `client.rack`; empty if it has none.
    pub rack: String,
}

/// A request's use of fetch sessions (KIP-227).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionMode {
    /// A full fetch without a session.
    Sessionless,
    /// A full fetch that creates a session.
    Create,
    /// An incremental fetch, which lists the changes since the session's last request.
    Incremental {
        /// The session id.
        id: i32,
        /// The request's sequence number in the session, from 1.
        epoch: i32,
    },
}

/// One topic of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FetchTopic {
    /// The topic's name or id.
    pub topic: TopicRef,
    /// Its partitions.
    pub partitions: Vec<FetchPartition>,
}

/// One partition of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPartition {
    /// The partition number, not yet validated.
    pub number: i32,
    /// The leader epoch that the client knows; -1 if none.
    pub leader_epoch: i32,
    /// The offset to fetch from.
    pub offset: i64,
    /// The size limit for this partition.
    pub bytes_max: i32,
}

impl FetchRequest {
    /// Decodes a request body.
    ///
    /// # Errors
    /// [`flumen_model::Code::InvalidRequest`] for a truncated request or too many partitions.
    pub fn read(header: Header, body: &[u8]) -> Result<FetchRequest> {
        FetchRequest::read_over(header, body, Vec::new())
    }

    /// Like [`FetchRequest::read`], into the memory of an earlier request's topics.
    ///
    /// # Errors
    /// The same.
    pub fn read_over(header: Header, body: &[u8], mut topics: Vec<FetchTopic>) -> Result<FetchRequest> {
        let version = header.version;
        let mut reader = Reader::new(body, header.api.is_flexible(version));
        if version <= 14 {
            let _replica_id = reader.i32()?;
        }
        let wait_ms = reader.i32()?;
        let bytes_min = reader.i32()?;
        let bytes_max = reader.i32()?;
        let isolation = isolation_of(reader.i8()?);
        let session = if version >= 7 { SessionMode::read(&mut reader)? } else { SessionMode::Sessionless };
        topics.resize_with(reader.count(1)?.unwrap_or(0), FetchTopic::default);
        topics.iter_mut().try_for_each(|topic| topic.read_over(&mut reader, version))?;
        let name = |reader: &mut Reader<'_>| TopicRef::read(reader, version >= IDS_FROM);
        let forgotten = if version >= 7 { read_forgotten(&mut reader, name)? } else { Vec::new() };
        let rack = if version >= 11 { reader.text()? } else { None }.unwrap_or_default().to_owned();
        reader.skip_tags()?;
        Ok(FetchRequest { wait_ms, bytes_min, bytes_max, isolation, session, topics, forgotten, rack })
    }
}

/// An upper bound on the size of a response without its records. `name_bytes` are those of all topics.
pub fn heads_bytes(topics: usize, name_bytes: usize, partitions: usize) -> usize {
    RESPONSE_HEAD_BYTES + topics * TOPIC_HEAD_BYTES + name_bytes + partitions * PARTITION_HEAD_BYTES
}

/// The meaning of a request's isolation level.
pub fn isolation_of(level: i8) -> Isolation {
    if level == 0 { Isolation::Uncommitted } else { Isolation::Committed }
}

impl SessionMode {
    fn read(reader: &mut Reader<'_>) -> Result<SessionMode> {
        let id = reader.i32()?;
        let epoch = reader.i32()?;
        // A full fetch may name an existing session, which it closes.
        Ok(match epoch {
            0 => SessionMode::Create,
            -1 => SessionMode::Sessionless,
            _ => SessionMode::Incremental { id, epoch },
        })
    }
}

impl FetchTopic {
    fn read_over(&mut self, reader: &mut Reader<'_>, version: i16) -> Result<()> {
        self.topic.read_over(reader, version >= IDS_FROM)?;
        self.partitions.clear();
        for _ in 0..reader.count(16)?.unwrap_or(0) {
            self.partitions.push(FetchPartition::read(reader, version)?);
        }
        reader.skip_tags()
    }
}

impl FetchPartition {
    fn read(reader: &mut Reader<'_>, version: i16) -> Result<FetchPartition> {
        let number = reader.i32()?;
        let leader_epoch = if version >= 9 { reader.i32()? } else { -1 };
        let offset = reader.i64()?;
        if version >= 12 {
            let _last_fetched_epoch = reader.i32()?;
        }
        if version >= 5 {
            // Only followers set this field.
            let _log_start = reader.i64()?;
        }
        let bytes_max = reader.i32()?;
        reader.skip_tags()?;
        Ok(FetchPartition { number, leader_epoch, offset, bytes_max })
    }
}

/// Decodes the partitions to remove from a session. `name` decodes a topic.
pub(crate) fn read_forgotten<T>(
    reader: &mut Reader<'_>,
    name: impl Fn(&mut Reader<'_>) -> Result<T>,
) -> Result<Vec<(T, Vec<i32>)>> {
    let topic = |reader: &mut Reader<'_>| {
        let topic = name(reader)?;
        let numbers =
            (0..reader.count_of(4, 4)?.unwrap_or(0)).map(|_| reader.i32()).collect::<Result<_>>()?;
        reader.skip_tags()?;
        Ok((topic, numbers))
    };
    let mut forgotten = Vec::new();
    for _ in 0..reader.count(1)?.unwrap_or(0) {
        forgotten.push(topic(reader)?);
    }
    Ok(forgotten)
}

/// One partition of a response, without its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPartitionResult {
    /// The partition number from the request.
    pub number: i32,
    /// Kafka's error code; 0 for none.
    pub error: i16,
    /// The high watermark; -1 on error.
    pub high_watermark: i64,
    /// The last stable offset; -1 on error.
    pub last_stable: i64,
    /// The log start offset; -1 on error.
    pub log_start: i64,
    /// The current leader, if that is another broker.
    pub leader: Option<CurrentLeader>,
    /// The broker that the consumer should fetch from instead (KIP-392).
    pub read_replica: Option<i32>,
}

/// An incremental encoder for a Fetch response: a topic, then its partitions and their records.
#[derive(Debug)]
pub struct FetchReply<'a> {
    header: Header,
    writer: Writer,
    slices: SmallVec<Bytes, 1>,
    spare: &'a mut BytesMut,
}

impl<'a> FetchReply<'a> {
    /// Starts a response with `topics` topics. `session` is 0 without a session. A small response takes its
    /// memory from `spare`.
    #[inline]
    pub fn new(
        header: Header,
        error: i16,
        session: i32,
        topics: usize,
        throttle_ms: i32,
        spare: &'a mut BytesMut,
    ) -> FetchReply<'a> {
        let mut out = std::mem::take(spare);
        out.reserve(HEAD_BUFFER_BYTES);
        put_header(header, &mut out);
        out.put_i32(throttle_ms);
        if header.version >= 7 {
            out.put_i16(error);
            out.put_i32(session);
        }
        let mut writer = Writer { out, flexible: header.api.is_flexible(header.version) };
        writer.length(topics);
        FetchReply { header, writer, slices: SmallVec::new(), spare }
    }

    /// Starts a topic with `partitions` partitions.
    pub fn topic(&mut self, topic: &TopicRef, partitions: usize) {
        topic.write(&mut self.writer);
        self.writer.length(partitions);
    }

    /// Ends a topic.
    pub fn end_topic(&mut self) {
        self.writer.no_tags();
    }

    /// Adds a partition. `records` contains whole batches.
    pub fn partition(
        &mut self,
        fetched: FetchPartitionResult,
        aborted: &[AbortedTransaction],
        records: Vec<Bytes>,
    ) {
        let version = self.header.version;
        let out = &mut self.writer.out;
        // A buffer that has been split would grow again from a few bytes.
        if out.capacity() - out.len() < PARTITION_HEAD_BYTES {
            out.reserve(HEAD_BUFFER_BYTES);
        }
        let offsets = [fetched.high_watermark, fetched.last_stable, fetched.log_start];
        self.writer.partition_head(fetched.number, fetched.error, offsets, version >= 5);
        self.writer.length(aborted.len());
        for transaction in aborted {
            self.writer.out.put_i64(transaction.producer.0);
            self.writer.out.put_u64(transaction.first_offset.0);
            self.writer.no_tags();
        }
        if version >= 11 {
            self.writer.out.put_i32(fetched.read_replica.unwrap_or(-1));
        }
        self.writer.length(records.iter().map(Bytes::len).sum());
        for run in records {
            // Copying a small record costs less than splitting the buffer around it.
            if run.len() <= self.writer.out.capacity() - self.writer.out.len()
                && run.len() <= HEAD_BUFFER_BYTES
            {
                self.writer.out.put_slice(&run);
                continue;
            }
            self.seal();
            self.slices.push(run);
        }
        self.writer.leader(1, fetched.leader.filter(|_| version >= LEADER_FROM));
    }

    fn seal(&mut self) {
        if !self.writer.out.is_empty() {
            self.slices.push(self.writer.out.split().freeze());
        }
    }

    /// Returns the slices of the response, without the length prefix. `endpoints` lists the leaders that it
    /// names.
    pub fn finish(mut self, endpoints: &[Endpoint<'_>]) -> SmallVec<Bytes, 1> {
        self.writer.endpoints(if self.header.version >= ENDPOINTS_FROM { endpoints } else { &[] });
        // A later response would pin a buffer that has grown.
        let is_small = self.slices.is_empty() && self.writer.out.len() <= HEAD_BUFFER_BYTES;
        self.seal();
        if is_small {
            *self.spare = self.writer.out;
        }
        self.slices
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Api;
    use flumen_model::TopicId;

    #[test]
    fn the_response_overhead_never_exceeds_its_estimate() {
        for version in Api::Fetch.row().versions.clone() {
            let header = Header { api: Api::Fetch, version, correlation: 7 };
            let topic = match version < IDS_FROM {
                true => TopicRef::Name("orders".to_owned()),
                false => TopicRef::Id(TopicId(uuid::Uuid::from_u128(7))),
            };
            let served = FetchPartitionResult {
                number: 0,
                error: 0,
                high_watermark: 9,
                last_stable: 9,
                log_start: 0,
                leader: None,
                read_replica: None,
            };
            let moved = FetchPartitionResult {
                error: 6,
                leader: Some(CurrentLeader { broker: 3, epoch: 7 }),
                ..served
            };
            for (head, records) in [(served, 20_000), (moved, 0)] {
                let mut spare = BytesMut::new();
                let mut reply = FetchReply::new(header, 0, 0, 3, 0, &mut spare);
                for _ in 0..3 {
                    reply.topic(&topic, 200);
                    for number in 0..200 {
                        let runs = vec![Bytes::from(vec![7; records]); usize::from(records > 0)];
                        reply.partition(FetchPartitionResult { number, ..head }, &[], runs);
                    }
                    reply.end_topic();
                }
                let heads = reply.finish(&[]).concat().len() - 3 * 200 * records;
                let estimate =
                    heads_bytes(3, if version < IDS_FROM { 3 * "orders".len() } else { 0 }, 3 * 200);
                assert!((heads..heads * 2).contains(&estimate), "version {version}: {heads}, not {estimate}");
            }
        }
    }
}
