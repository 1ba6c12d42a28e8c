//! The requests for a source's groups and their offsets.

use super::{Decoder, Encoder, SourceRequest};
use crate::Api;
use flumen_model::Result;

/// Requests the groups that a broker coordinates. The response has an error code too.
pub struct ListGroups;

/// A group at a source.
#[derive(Clone, Debug)]
pub struct SourceGroup {
    /// Its id.
    pub name: String,
    /// Its protocol type; empty if it never had members.
    pub protocol: String,
    /// It is false before Kafka 2.6, which lists no states.
    pub has_members: bool,
}

impl SourceRequest for ListGroups {
    const API: Api = Api::ListGroups;
    const VERSIONS: &'static [i16] = &[4, 0];
    type Response = (i16, Vec<SourceGroup>);

    fn put(&self, out: &mut Encoder, version: i16) {
        // No filter by state.
        if version >= 4 {
            out.0.length(0);
        }
    }

    fn read(from: &mut Decoder<'_>, version: i16) -> Result<Self::Response> {
        let group = |from: &mut Decoder<'_>| {
            let name = from.text()?;
            let protocol = from.text()?;
            let has_members = version >= 4 && !["Empty", "Dead"].contains(&from.text()?.as_str());
            Ok(SourceGroup { name, protocol, has_members })
        };
        Ok((from.skip(if version >= 1 { 4 } else { 0 })?.0.i16()?, from.list(group)?))
    }
}

/// Requests a group's coordinator. The response is an error code and the broker's id.
pub struct FindCoordinator<'a>(pub &'a str);

impl SourceRequest for FindCoordinator<'_> {
    const API: Api = Api::FindCoordinator;
    const VERSIONS: &'static [i16] = &[1];
    type Response = (i16, i32);

    fn put(&self, out: &mut Encoder, _: i16) {
        // The key is of a group.
        out.text(self.0).i8(0);
    }

    fn read(from: &mut Decoder<'_>, _: i16) -> Result<Self::Response> {
        Ok((from.skip_throttle_time()?.0.i16()?, from.skip_text()?.0.i32()?))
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

/// The first version of OffsetFetch that takes several groups (KIP-709).
pub const OFFSET_FETCH_MANY: i16 = 8;

/// Requests all committed offsets of groups. The response has their names, except before
/// [`OFFSET_FETCH_MANY`].
pub struct OffsetFetch<'a> {
    /// The groups; exactly one before [`OFFSET_FETCH_MANY`].
    pub groups: &'a [&'a str],
    /// An offset that an open transaction may change is an error (KIP-447).
    pub require_stable: bool,
}

impl SourceRequest for OffsetFetch<'_> {
    const API: Api = Api::OffsetFetch;
    const VERSIONS: &'static [i16] = &[OFFSET_FETCH_MANY, 7, 5];
    type Response = Vec<(String, GroupOffsets)>;

    fn put(&self, out: &mut Encoder, version: i16) {
        match version {
            OFFSET_FETCH_MANY => out.list(self.groups, |out, group| out.text(*group).null_list()),
            _ => out.text(self.groups[0]).null_list(),
        };
        if version >= 7 {
            out.i8(self.require_stable.into());
        }
    }

    fn read(from: &mut Decoder<'_>, version: i16) -> Result<Self::Response> {
        let offset = |from: &mut Decoder<'_>| {
            let partition = from.0.i32()?;
            let offset = from.0.i64()?;
            let _leader_epoch = from.0.i32()?;
            Ok(GroupOffset { partition, offset, metadata: from.text()?, error: from.0.i16()? })
        };
        let group = |from: &mut Decoder<'_>| {
            let topics = from.list(|from| Ok((from.text()?, from.list(offset)?)))?;
            Ok(GroupOffsets { topics, error: from.0.i16()? })
        };
        match version {
            OFFSET_FETCH_MANY => from.skip_throttle_time()?.list(|from| Ok((from.text()?, group(from)?))),
            _ => Ok(vec![(String::new(), group(from.skip_throttle_time()?)?)]),
        }
    }
}

/// Requests all start offsets of share groups. The response has their names.
pub struct ShareOffsets<'a>(pub &'a [&'a str]);

impl SourceRequest for ShareOffsets<'_> {
    const API: Api = Api::DescribeShareGroupOffsets;
    const VERSIONS: &'static [i16] = &[0];
    type Response = Vec<(String, GroupOffsets)>;

    fn put(&self, out: &mut Encoder, _: i16) {
        out.list(self.0, |out, group| out.text(*group).null_list());
    }

    fn read(from: &mut Decoder<'_>, _: i16) -> Result<Self::Response> {
        let offset = |from: &mut Decoder<'_>| {
            let partition = from.0.i32()?;
            let offset = from.0.i64()?;
            let _leader_epoch = from.0.i32()?;
            let error = from.0.i16()?;
            from.skip_text().map(|_| GroupOffset { partition, offset, metadata: String::new(), error })
        };
        from.skip_throttle_time()?.list(|from| {
            let name = from.text()?;
            let topics = from.list(|from| Ok((from.text()?, from.skip(16)?.list(offset)?)))?;
            let error = from.0.i16()?;
            from.skip_text().map(|_| (name, GroupOffsets { topics, error }))
        })
    }
}

/// Requests the names that have group settings (KIP-1142). The response is empty without DescribeConfigs on
/// the cluster.
pub struct ListConfiguredGroups;

impl SourceRequest for ListConfiguredGroups {
    const API: Api = Api::ListConfigResources;
    const VERSIONS: &'static [i16] = &[1];
    type Response = Vec<String>;

    fn put(&self, out: &mut Encoder, _: i16) {
        out.0.length(1);
        out.i8(super::ResourceKind::Group as i8);
    }

    fn read(from: &mut Decoder<'_>, _: i16) -> Result<Self::Response> {
        from.skip_throttle_time()?.skip(2)?.list(|from| {
            let name = from.text()?;
            from.skip(1).map(|_| name)
        })
    }
}
