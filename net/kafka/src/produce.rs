//! Produce by hand: the batches of a request are cut out of the received buffer, never copied, and can be given their
//! offsets in place (`ProduceRequest.json`, `ProduceResponse.json`, versions 3 to 13).

use crate::leader::{CurrentLeader, Endpoint};
use crate::reader::Reader;
use crate::request::{Header, put_header};
use crate::topic::TopicRef;
use crate::writer::Writer;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use flumen_model::Result;

/// The version from which topics are named by id.
const IDS_FROM: i16 = 13;
/// The version from which a new leader is told.
const LEADER_FROM: i16 = 10;

/// A request to append.
#[derive(Debug, PartialEq, Eq)]
pub struct ProduceRequest {
    /// 0 none, 1 the leader's, -1 all: what the producer waits for. Any other number is a fault of it.
    pub acks: i16,
    /// The batches by topic, in the order of the request.
    pub topics: Vec<ProduceTopic>,
}

/// One topic of a request.
#[derive(Debug, PartialEq, Eq)]
pub struct ProduceTopic {
    /// Which one.
    pub topic: TopicRef,
    /// Its partitions.
    pub partitions: Vec<ProducePartition>,
}

/// One partition of a request.
#[derive(Debug, PartialEq, Eq)]
pub struct ProducePartition {
    /// Its number; a stranger's.
    pub number: i32,
    /// One record batch, if the producer keeps the rules.
    pub records: BytesMut,
}

impl ProduceRequest {
    /// Reads a request's body, and cuts the batches out of it.
    ///
    /// # Errors
    /// [`flumen_model::Code::InvalidRequest`] for lengths that promise more than is there, and too many partitions.
    pub fn read(header: Header, mut body: BytesMut) -> Result<ProduceRequest> {
        let (version, flexible) = (header.version, header.api.is_flexible(header.version));
        let mut cuts = Vec::new();
        let mut request = {
            let mut reader = Reader::new(&body, flexible);
            let _transactional_id = reader.text()?;
            let acks = reader.i16()?;
            let _timeout_ms = reader.i32()?;
            let topics = (0..reader.count(1)?.unwrap_or(0))
                .map(|_| ProduceTopic::read(&mut reader, version >= IDS_FROM, &mut cuts))
                .collect::<Result<_>>()?;
            reader.skip_tags()?;
            ProduceRequest { acks, topics }
        };
        let mut gone = 0;
        let partitions = request.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        for (partition, (from, bytes)) in partitions.zip(cuts) {
            body.advance(from - gone);
            partition.records = body.split_to(bytes);
            gone = from + bytes;
        }
        Ok(request)
    }
}

impl ProduceTopic {
    fn read(reader: &mut Reader<'_>, by_id: bool, cuts: &mut Vec<(usize, usize)>) -> Result<ProduceTopic> {
        let topic = TopicRef::read(reader, by_id)?;
        let partitions = (0..reader.count(5)?.unwrap_or(0))
            .map(|_| {
                let number = reader.i32()?;
                let bytes = reader.blob()?.map_or(0, <[u8]>::len);
                cuts.push((reader.position() - bytes, bytes));
                reader.skip_tags()?;
                Ok(ProducePartition { number, records: BytesMut::new() })
            })
            .collect::<Result<_>>()?;
        reader.skip_tags()?;
        Ok(ProduceTopic { topic, partitions })
    }
}

/// What came of one partition's batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducePartitionResult {
    /// The partition's number, as it was asked.
    pub number: i32,
    /// Kafka's error code; 0 for none.
    pub error: i16,
    /// The offset of the first record; -1 with an error.
    pub base_offset: i64,
    /// The time of the append where the topic stamps, else -1.
    pub append_time_ms: i64,
    /// The partition's log start; -1 when it is not known.
    pub log_start: i64,
    /// What is wrong, for a person.
    pub message: Option<String>,
    /// Who leads, when that is another broker.
    pub leader: Option<CurrentLeader>,
}

/// Encodes the answer to a produce, without its length. `endpoints` has the leaders that it names.
pub fn encode_reply(
    header: Header,
    topics: &[(TopicRef, Vec<ProducePartitionResult>)],
    endpoints: &[Endpoint<'_>],
) -> Bytes {
    let (version, flexible) = (header.version, header.api.is_flexible(header.version));
    let partitions: usize = topics.iter().map(|(_, partitions)| partitions.len()).sum();
    let mut out = BytesMut::with_capacity(64 + 64 * (topics.len() + partitions));
    put_header(header, &mut out);
    let mut writer = Writer { out, flexible };
    writer.length(topics.len());
    for (topic, partitions) in topics {
        topic.write(&mut writer);
        writer.length(partitions.len());
        partitions.iter().for_each(|partition| partition.write(&mut writer, version));
        writer.no_tags();
    }
    // Nobody is throttled.
    writer.out.put_i32(0);
    writer.endpoints(if version >= LEADER_FROM { endpoints } else { &[] });
    writer.out.freeze()
}

impl ProducePartitionResult {
    fn write(&self, writer: &mut Writer, version: i16) {
        writer.out.put_i32(self.number);
        writer.out.put_i16(self.error);
        writer.out.put_i64(self.base_offset);
        writer.out.put_i64(self.append_time_ms);
        if version >= 5 {
            writer.out.put_i64(self.log_start);
        }
        if version >= 8 {
            // Single records are never named: a batch is taken as a whole or not at all.
            writer.length(0);
            writer.text(self.message.as_deref());
        }
        writer.leader(0, self.leader.filter(|_| version >= LEADER_FROM));
    }
}
