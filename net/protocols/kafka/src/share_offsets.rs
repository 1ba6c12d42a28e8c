//! The codec for DescribeShareGroupOffsets. The `kafka-protocol` crate supports only version 0. Version 1 has
//! the same request and adds the lag to the response (KIP-1226).

use crate::messages::DescribeShareGroupOffsetsRequest;
use crate::request::put_header;
use crate::share::KafkaError;
use crate::writer::Writer;
use crate::{Header, decode};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Result, TopicId};

/// Decodes a request body.
///
/// # Errors
/// As [`decode`].
pub fn read(header: Header, body: Bytes) -> Result<DescribeShareGroupOffsetsRequest> {
    decode(Header { version: 0, ..header }, body)
}

/// The start offsets of a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOffsets {
    /// The group id.
    pub group: String,
    /// The group-level error.
    pub error: KafkaError,
    /// Names and ids of topics, with their partitions.
    pub topics: Vec<(String, TopicId, Vec<PartitionOffset>)>,
}

/// A share group's progress in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionOffset {
    /// The partition's number.
    pub number: i32,
    /// The first unacknowledged offset; −1 if the group has not started reading.
    pub start: i64,
    /// The number of unacknowledged records; −1 if the group has not started reading.
    pub lag: i64,
    /// The partition-level error.
    pub error: KafkaError,
}

/// Encodes the response, without the length prefix.
pub fn reply(header: Header, groups: &[GroupOffsets]) -> Bytes {
    let mut writer = Writer { out: BytesMut::new(), flexible: true };
    put_header(header, &mut writer.out);
    // throttle_time_ms
    writer.out.put_i32(0);
    writer.length(groups.len());
    for group in groups {
        writer.text(Some(&group.group));
        writer.length(group.topics.len());
        for (name, id, partitions) in &group.topics {
            writer.text(Some(name));
            writer.out.put_slice(id.0.as_bytes());
            writer.length(partitions.len());
            for partition in partitions {
                writer.out.put_i32(partition.number);
                writer.out.put_i64(partition.start);
                // No leader epoch is stored with the start offset.
                writer.out.put_i32(-1);
                if header.version >= 1 {
                    writer.out.put_i64(partition.lag);
                }
                writer.error(&partition.error);
                writer.no_tags();
            }
            writer.no_tags();
        }
        writer.error(&group.error);
        writer.no_tags();
    }
    writer.no_tags();
    writer.out.freeze()
}
