//! The requests for a source's records and offsets, as a `read_committed` consumer.

use super::{Decoder, Encoder, SourceRequest};
use crate::Api;
use flumen_model::ProducerId;
use flumen_model::Result;
use std::ops::Range;
use uuid::Uuid;

const CONSUMER: i32 = -1;
const READ_COMMITTED: i8 = 1;
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

/// The first version of Fetch that names topics by id.
pub const FETCH_BY_ID: i16 = 13;

/// One partition of a request.
#[derive(Clone, Copy, Debug)]
pub struct FetchPosition<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partition's number.
    pub partition: i32,
    /// The leader epoch from the metadata.
    pub leader_epoch: i32,
    /// The fetch offset.
    pub offset: i64,
}

fn by_topic<'a>(positions: &'a [FetchPosition<'a>]) -> Vec<&'a [FetchPosition<'a>]> {
    positions.chunk_by(|one, next| one.topic == next.topic).collect()
}

/// Requests records.
pub struct Fetch<'a> {
    /// The longest wait for a record.
    pub wait_ms: i32,
    /// The size limit, which only the first batch may exceed.
    pub bytes_max: i32,
    /// The id and epoch of the fetch session (KIP-227).
    pub session: (i32, i32),
    /// The partitions; in an incremental fetch, those whose offset has changed.
    pub positions: &'a [FetchPosition<'a>],
}

/// The response to [`Fetch`].
#[derive(Debug)]
pub struct Fetched {
    /// How long the client must pause for its quota.
    pub throttle_ms: i32,
    /// The error code.
    pub error: i16,
    /// The id of the fetch session, or 0.
    pub session: i32,
    /// Each topic's name or id, and its partitions.
    pub topics: Vec<(String, Uuid, Vec<FetchedPartition>)>,
}

/// One partition of a response.
#[derive(Clone, Debug, Default)]
pub struct FetchedPartition {
    /// Its number.
    pub partition: i32,
    /// The error code.
    pub error: i16,
    /// The high watermark.
    pub high_watermark: i64,
    /// The last stable offset.
    pub last_stable: i64,
    /// The log start offset.
    pub log_start: i64,
    /// The producers and first offsets of the aborted transactions.
    pub aborted: Vec<(ProducerId, i64)>,
    /// Where its batches are in the response. The last one may be partial.
    pub records: Range<usize>,
}

impl SourceRequest for Fetch<'_> {
    const API: Api = Api::Fetch;
    const VERSIONS: &'static [i16] = &[FETCH_BY_ID, 10];
    type Response = Fetched;

    fn put(&self, out: &mut Encoder, version: i16) {
        out.i32(CONSUMER).i32(self.wait_ms).i32(1).i32(self.bytes_max).i8(READ_COMMITTED);
        out.i32(self.session.0).i32(self.session.1).list(&by_topic(self.positions), |out, all| {
            let out = if version >= FETCH_BY_ID {
                out.u128(all[0].topic_id.as_u128())
            } else {
                out.text(all[0].topic)
            };
            out.list(all, |out, one| {
                out.i32(one.partition).i32(one.leader_epoch).i64(one.offset);
                // last_fetched_epoch and log_start_offset are for followers. Only the whole response has a
                // size limit.
                if version >= 12 {
                    out.i32(-1);
                }
                out.i64(-1).i32(i32::MAX)
            })
        });
        // No forgotten topics, and no rack.
        out.0.length(0);
        if version >= 11 {
            out.text("");
        }
    }

    fn read(from: &mut Decoder<'_>, version: i16) -> Result<Self::Response> {
        let partition = |from: &mut Decoder<'_>| {
            Ok(FetchedPartition {
                partition: from.0.i32()?,
                error: from.0.i16()?,
                high_watermark: from.0.i64()?,
                last_stable: from.0.i64()?,
                log_start: from.0.i64()?,
                aborted: from.list(|from| Ok((ProducerId(from.0.i64()?), from.0.i64()?)))?,
                records: {
                    let bytes =
                        from.skip(if version >= 11 { 4 } else { 0 })?.0.blob()?.map_or(0, <[u8]>::len);
                    from.0.position() - bytes..from.0.position()
                },
            })
        };
        Ok(Fetched {
            throttle_ms: from.0.i32()?,
            error: from.0.i16()?,
            session: from.0.i32()?,
            topics: from.list(|from| {
                let (name, id) = if version >= FETCH_BY_ID {
                    (String::new(), from.0.uuid()?)
                } else {
                    (from.text()?, Uuid::nil())
                };
                Ok((name, id, from.list(partition)?))
            })?,
        })
    }
}

/// Requests a partition's log start offset. The response has an error code too.
pub struct LogStart<'a>(pub &'a str, pub i32);

impl SourceRequest for LogStart<'_> {
    const API: Api = Api::ListOffsets;
    const VERSIONS: &'static [i16] = &[2];
    type Response = (i16, i64);

    fn put(&self, out: &mut Encoder, _: i16) {
        out.i32(CONSUMER).i8(READ_COMMITTED).i32(1).text(self.0).i32(1).i32(self.1).i64(EARLIEST);
    }

    fn read(from: &mut Decoder<'_>, _: i16) -> Result<Self::Response> {
        // The response has one topic with one partition.
        let error = from.skip_throttle_time()?.skip(4)?.skip_text()?.skip(8)?.0.i16()?;
        let _timestamp = from.0.i64()?;
        let offset = from.0.i64()?;
        Ok((error, offset))
    }
}

/// An offset that each partition has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// The log start offset.
    Start,
    /// The last stable offset.
    Stable,
    /// The high watermark.
    End,
}

/// Requests a bound of partitions, by topic. The response has each partition's number, error code and offset.
pub struct ListOffsets<'a>(pub Bound, pub &'a [(&'a str, Vec<i32>)]);

impl SourceRequest for ListOffsets<'_> {
    const API: Api = Api::ListOffsets;
    const VERSIONS: &'static [i16] = &[2];
    type Response = Vec<(String, Vec<(i32, i16, i64)>)>;

    fn put(&self, out: &mut Encoder, _: i16) {
        let time = if self.0 == Bound::Start { EARLIEST } else { LATEST };
        out.i32(CONSUMER).i8(if self.0 == Bound::Stable { READ_COMMITTED } else { 0 });
        out.list(self.1, |out, (topic, numbers)| {
            out.text(*topic).list(numbers, |out, number| out.i32(*number).i64(time))
        });
    }

    fn read(from: &mut Decoder<'_>, _: i16) -> Result<Self::Response> {
        let partition = |from: &mut Decoder<'_>| Ok((from.0.i32()?, from.0.i16()?, from.skip(8)?.0.i64()?));
        from.skip_throttle_time()?.list(|from| Ok((from.text()?, from.list(partition)?)))
    }
}

/// Requests where a leader epoch ends (KIP-320). The response is an error code, the latest epoch up to that
/// one, and its end.
pub struct EpochEnd<'a> {
    /// The partition and its current leader epoch. The offset is not sent.
    pub position: FetchPosition<'a>,
    /// The epoch to look up.
    pub epoch: i32,
}

impl SourceRequest for EpochEnd<'_> {
    const API: Api = Api::OffsetForLeaderEpoch;
    const VERSIONS: &'static [i16] = &[2];
    type Response = (i16, i32, i64);

    fn put(&self, out: &mut Encoder, _: i16) {
        let FetchPosition { topic, partition, leader_epoch, .. } = self.position;
        out.i32(1).text(topic).i32(1).i32(partition).i32(leader_epoch).i32(self.epoch);
    }

    fn read(from: &mut Decoder<'_>, _: i16) -> Result<Self::Response> {
        // The response has one topic with one partition.
        let error = from.skip_throttle_time()?.skip(4)?.skip_text()?.skip(4)?.0.i16()?;
        Ok((error, from.skip(4)?.0.i32()?, from.0.i64()?))
    }
}
