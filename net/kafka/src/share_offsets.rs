//! DescribeShareGroupOffsets. The codec crate knows version 0 alone; 1 is asked for alike, and answered with the lag (KIP-1226).

use crate::messages::DescribeShareGroupOffsetsRequest;
use crate::request::put_header;
use crate::share::KafkaError;
use crate::writer::Writer;
use crate::{Header, decode};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::{Result, TopicId};

/// Reads the body of a request.
///
/// # Errors
/// As [`decode`].
pub fn read(header: Header, body: Bytes) -> Result<DescribeShareGroupOffsetsRequest> {
    decode(Header { version: 0, ..header }, body)
}

/// How far a share group has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOffsets {
    /// Its id.
    pub group: String,
    /// Why nothing is said of it.
    pub error: KafkaError,
    /// Names and ids of topics, with their partitions.
    pub topics: Vec<(String, TopicId, Vec<PartitionOffset>)>,
}

/// How far it has come in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionOffset {
    /// The partition's number.
    pub number: i32,
    /// The first record that is not settled; −1 when it has not begun.
    pub start: i64,
    /// Records that are not settled; −1 alike.
    pub lag: i64,
    /// Why that is not known.
    pub error: KafkaError,
}

/// The answer, without its length.
pub fn reply(header: Header, groups: &[GroupOffsets]) -> Bytes {
    let mut writer = Writer { out: BytesMut::new(), flexible: true };
    put_header(header, &mut writer.out);
    // Nobody is throttled.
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
                // No leader epoch is kept with it.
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
