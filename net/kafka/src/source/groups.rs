//! The requests for a source's groups and their offsets.

use super::{Decoder, Encoder, SourceRequest};
use crate::Api;
use flumen_model::Result;

/// Requests the groups that a broker coordinates. The response has an error code, and each name with its protocol type.
pub struct ListGroups;

impl SourceRequest for ListGroups {
    const API: Api = Api::ListGroups;
    const VERSIONS: &'static [i16] = &[0];
    type Response = (i16, Vec<(String, String)>);

    fn put(&self, _: &mut Encoder, _: i16) {}

    fn read(from: &mut Decoder<'_>, _: i16) -> Result<Self::Response> {
        Ok((from.0.i16()?, from.list(|from| Ok((from.text()?, from.text()?)))?))
    }
}

/// The offsets of a group at a source.
#[derive(Debug)]
pub struct GroupOffsets {
    /// By topic.
    pub topics: Vec<(String, Vec<GroupOffset>)>,
    /// The error code.
    pub error: i16,
}

/// A committed offset, or the start offset of a share group.
#[derive(Debug)]
pub struct GroupOffset {
    /// The partition's number.
    pub partition: i32,
    /// The offset, or −1.
    pub offset: i64,
    /// The consumer's metadata.
    pub metadata: String,
    /// The error code.
    pub error: i16,
}

/// Requests all committed offsets of a group.
pub struct OffsetFetch<'a> {
    /// The group.
    pub group: &'a str,
    /// An offset that an open transaction may change is an error (KIP-447).
    pub require_stable: bool,
}

impl SourceRequest for OffsetFetch<'_> {
    const API: Api = Api::OffsetFetch;
    const VERSIONS: &'static [i16] = &[7, 5];
    type Response = GroupOffsets;

    fn put(&self, out: &mut Encoder, version: i16) {
        out.text(self.group).null_list();
        if version >= 7 {
            out.i8(self.require_stable.into());
        }
    }

    fn read(from: &mut Decoder<'_>, _: i16) -> Result<Self::Response> {
        let offset = |from: &mut Decoder<'_>| {
            let (partition, offset, _leader_epoch) = (from.0.i32()?, from.0.i64()?, from.0.i32()?);
            Ok(GroupOffset { partition, offset, metadata: from.text()?, error: from.0.i16()? })
        };
        let topics = from.skip_throttle_time()?.list(|from| Ok((from.text()?, from.list(offset)?)))?;
        Ok(GroupOffsets { topics, error: from.0.i16()? })
    }
}

/// Requests all start offsets of a share group.
pub struct ShareOffsets<'a>(pub &'a str);

impl SourceRequest for ShareOffsets<'_> {
    const API: Api = Api::DescribeShareGroupOffsets;
    const VERSIONS: &'static [i16] = &[0];
    type Response = GroupOffsets;

    fn put(&self, out: &mut Encoder, _: i16) {
        out.list(&[self.0], |out, group| out.text(*group).null_list());
    }

    fn read(from: &mut Decoder<'_>, _: i16) -> Result<Self::Response> {
        let offset = |from: &mut Decoder<'_>| {
            let (partition, offset, _leader_epoch, error) =
                (from.0.i32()?, from.0.i64()?, from.0.i32()?, from.0.i16()?);
            from.skip_text().map(|_| GroupOffset { partition, offset, metadata: String::new(), error })
        };
        let _groups = from.skip_throttle_time()?.0.varint()?;
        let topics = from.skip_text()?.list(|from| Ok((from.text()?, from.skip(16)?.list(offset)?)))?;
        Ok(GroupOffsets { topics, error: from.0.i16()? })
    }
}
