//! Fuzz targets, one per kind of untrusted input. Each accepts any bytes and panics only when an invariant of
//! this crate is violated.
//!
//! The public functions are `#[inline]`, so that their callers compile them, and a build of the binary does not.

use crate::api::{APIS, Api};
use crate::fetch::FetchRequest;
use crate::messages::*;
use crate::produce::ProduceRequest;
use crate::request::{Frame, Header, ParsedHeader, decode, parse_header};
use crate::share::ShareRequest;
use crate::share_offsets;
use bytes::{Bytes, BytesMut};
use flumen_model::Result;

/// A connection's byte stream: frames, headers and bodies, as the server reads them.
#[inline]
pub fn kafka_frame(data: &[u8]) {
    match Frame::next(data) {
        Ok(Frame::Whole { bytes }) => {
            assert!(bytes <= data.len(), "the request lies within the input");
            if let Ok(ParsedHeader::Request { header, body_at, .. }) = parse_header(&data[4..bytes], "") {
                let _ = read_any(header, &data[4 + body_at..bytes]);
            }
        }
        Ok(Frame::Partial { bytes }) => {
            assert!(bytes == 0 || bytes > data.len(), "a partial frame is longer than the input")
        }
        Err(_) => {}
    }
}

/// A request: the first two bytes pick API and version, the rest is the body.
#[inline]
pub fn kafka_request(data: &[u8]) {
    let [api, version, body @ ..] = data else { return };
    let row = &APIS[usize::from(*api) % APIS.len()];
    let versions = row.versions.end() - row.versions.start() + 1;
    let version = row.versions.start() + i16::from(*version) % versions;
    for version in (row.first()..*row.versions.start()).chain([version]) {
        let _ = read_any(Header { api: row.api, version, correlation: 0 }, body);
    }
}

/// Decodes any request as its handler would.
#[inline]
pub fn read_any(header: Header, body: &[u8]) -> Result<()> {
    let (header, body) = match crate::OldVersion::of(header.api, header.version) {
        Some(old) => old.upgrade(header, body)?,
        None => (header, Bytes::copy_from_slice(body)),
    };
    match header.api {
        Api::Produce => drop(ProduceRequest::read(header, BytesMut::from(&body[..]))?),
        Api::Fetch => drop(FetchRequest::read(header, &body)?),
        Api::ListOffsets => drop(decode::<ListOffsetsRequest>(header, body)?),
        Api::Metadata => drop(decode::<MetadataRequest>(header, body)?),
        Api::OffsetCommit => drop(decode::<OffsetCommitRequest>(header, body)?),
        Api::OffsetFetch => drop(decode::<OffsetFetchRequest>(header, body)?),
        Api::JoinGroup => drop(decode::<JoinGroupRequest>(header, body)?),
        Api::Heartbeat => drop(decode::<HeartbeatRequest>(header, body)?),
        Api::LeaveGroup => drop(decode::<LeaveGroupRequest>(header, body)?),
        Api::SyncGroup => drop(decode::<SyncGroupRequest>(header, body)?),
        Api::DescribeGroups => drop(decode::<DescribeGroupsRequest>(header, body)?),
        Api::ListGroups => drop(decode::<ListGroupsRequest>(header, body)?),
        Api::DeleteGroups => drop(decode::<DeleteGroupsRequest>(header, body)?),
        Api::ConsumerGroupHeartbeat => drop(decode::<ConsumerGroupHeartbeatRequest>(header, body)?),
        Api::ConsumerGroupDescribe => drop(decode::<ConsumerGroupDescribeRequest>(header, body)?),
        Api::OffsetDelete => drop(decode::<OffsetDeleteRequest>(header, body)?),
        Api::FindCoordinator => drop(decode::<FindCoordinatorRequest>(header, body)?),
        Api::ApiVersions => drop(decode::<ApiVersionsRequest>(header, body)?),
        Api::CreateTopics => drop(decode::<CreateTopicsRequest>(header, body)?),
        Api::DeleteTopics => drop(decode::<DeleteTopicsRequest>(header, body)?),
        Api::DeleteRecords => drop(decode::<DeleteRecordsRequest>(header, body)?),
        Api::InitProducerId => drop(decode::<InitProducerIdRequest>(header, body)?),
        Api::OffsetForLeaderEpoch => drop(decode::<OffsetForLeaderEpochRequest>(header, body)?),
        Api::DescribeConfigs => drop(decode::<DescribeConfigsRequest>(header, body)?),
        Api::AlterConfigs => drop(decode::<AlterConfigsRequest>(header, body)?),
        Api::DescribeLogDirs => drop(decode::<DescribeLogDirsRequest>(header, body)?),
        Api::CreatePartitions => drop(decode::<CreatePartitionsRequest>(header, body)?),
        Api::IncrementalAlterConfigs => drop(decode::<IncrementalAlterConfigsRequest>(header, body)?),
        Api::ElectLeaders => drop(decode::<ElectLeadersRequest>(header, body)?),
        Api::AlterPartitionReassignments => drop(decode::<AlterPartitionReassignmentsRequest>(header, body)?),
        Api::ListPartitionReassignments => drop(decode::<ListPartitionReassignmentsRequest>(header, body)?),
        Api::DescribeCluster => drop(decode::<DescribeClusterRequest>(header, body)?),
        Api::DescribeProducers => drop(decode::<DescribeProducersRequest>(header, body)?),
        Api::DescribeTopicPartitions => drop(decode::<DescribeTopicPartitionsRequest>(header, body)?),
        Api::ShareGroupHeartbeat => drop(decode::<ShareGroupHeartbeatRequest>(header, body)?),
        Api::ShareGroupDescribe => drop(decode::<ShareGroupDescribeRequest>(header, body)?),
        Api::AlterShareGroupOffsets => drop(decode::<AlterShareGroupOffsetsRequest>(header, body)?),
        Api::DeleteShareGroupOffsets => drop(decode::<DeleteShareGroupOffsetsRequest>(header, body)?),
        Api::DescribeAcls => drop(decode::<DescribeAclsRequest>(header, body)?),
        Api::CreateAcls => drop(decode::<CreateAclsRequest>(header, body)?),
        Api::DeleteAcls => drop(decode::<DeleteAclsRequest>(header, body)?),
        Api::DescribeClientQuotas => drop(decode::<DescribeClientQuotasRequest>(header, body)?),
        Api::AlterClientQuotas => drop(decode::<AlterClientQuotasRequest>(header, body)?),
        Api::SaslHandshake => drop(decode::<SaslHandshakeRequest>(header, body)?),
        Api::SaslAuthenticate => drop(decode::<SaslAuthenticateRequest>(header, body)?),
        Api::DescribeUserScramCredentials => {
            drop(decode::<DescribeUserScramCredentialsRequest>(header, body)?)
        }
        Api::AlterUserScramCredentials => drop(decode::<AlterUserScramCredentialsRequest>(header, body)?),
        Api::AddPartitionsToTxn => drop(decode::<AddPartitionsToTxnRequest>(header, body)?),
        Api::AddOffsetsToTxn => drop(decode::<AddOffsetsToTxnRequest>(header, body)?),
        Api::EndTxn => drop(decode::<EndTxnRequest>(header, body)?),
        Api::WriteTxnMarkers => drop(decode::<WriteTxnMarkersRequest>(header, body)?),
        Api::TxnOffsetCommit => drop(decode::<TxnOffsetCommitRequest>(header, body)?),
        Api::DescribeTransactions => drop(decode::<DescribeTransactionsRequest>(header, body)?),
        Api::ListTransactions => drop(decode::<ListTransactionsRequest>(header, body)?),
        Api::DescribeQuorum => drop(decode::<DescribeQuorumRequest>(header, body)?),
        Api::ListConfigResources => drop(decode::<ListConfigResourcesRequest>(header, body)?),
        Api::ShareFetch | Api::ShareAcknowledge => drop(ShareRequest::read(header, &body)?),
        Api::DescribeShareGroupOffsets => drop(share_offsets::read(header, body)?),
    }
    Ok(())
}

/// Decodes a response of a mirror's source, as every request and in every version.
#[inline]
pub fn kafka_response(data: &[u8]) {
    use crate::source::*;
    fn all<R: SourceRequest>(data: &[u8]) -> Vec<R::Response> {
        R::VERSIONS.iter().flat_map(|version| decode::<R>(data, *version, 0)).collect()
    }
    let _ = (
        all::<ApiVersions>(data),
        all::<SaslHandshake>(data),
        all::<SaslAuthenticate>(data),
        all::<Metadata<'_>>(data),
    );
    let _ = (
        all::<DescribeConfigs<'_>>(data),
        all::<DescribeLogDirs>(data),
        all::<DescribeAcls>(data),
        all::<LogStart<'_>>(data),
    );
    let _ = (all::<ListGroups>(data), all::<OffsetFetch<'_>>(data), all::<ShareOffsets<'_>>(data));
    let _ = (all::<FindCoordinator<'_>>(data), all::<ListOffsets<'_>>(data), all::<EpochEnd<'_>>(data));
    let _ = all::<ListConfiguredGroups>(data);
    for response in all::<Fetch<'_>>(data) {
        let partitions = response.topics.iter().flat_map(|(.., partitions)| partitions);
        let bounds = partitions.flat_map(|partition| [partition.records.start, partition.records.end]);
        assert!(bounds.chain([data.len()]).is_sorted(), "the records are in order, and within the response");
    }
}
