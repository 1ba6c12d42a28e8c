//! Fuzz targets, one per kind of untrusted input. Each accepts any bytes and panics only when an invariant of
//! this crate is violated. Also sample values of every kind, for fuzz seeds and tests.
//!
//! The public functions are `#[inline]`, so that their callers compile them, and a build of the binary does not.

mod sample;

use crate::request::{AnyRequest, AnyResponse};
use bytes::Bytes;
use flumen_engine::groups::{AnyGroupRequest, AnyGroupResponse};
use flumen_io::Mono;
use flumen_io::rng::Rng;
use sample::Sample;

/// The time at which sample responses arrive.
pub const NOW: Mono = Mono(1 << 60);

/// A random request and response of each kind, with one random kind for the group coordinator.
#[inline]
pub fn samples(seed: u64) -> Vec<(AnyRequest, AnyResponse)> {
    let mut rng = Rng::new(seed);
    macro_rules! pairs {
        ($($name:ident)*) => {
            vec![$((AnyRequest::$name(Sample::draw(&mut rng)), AnyResponse::$name(Sample::draw(&mut rng)))),*]
        };
    }
    let mut samples = pairs! {
        Append Fetch CompleteFetch OffsetsByTime EpochEnds DeleteRecords LeaderEpochs DiskBytes Producers
        TransferLeadership DescribePartitions
        FetchSnapshot MissingRecords Acquire Acknowledge LeaveQueue CountQueues
        CreateTopic GrowTopic AlterTopic DeleteTopic NewProducer ChangeMetadata MetadataVersion Groups
        AcquireShared AcknowledgeShared CountShared ResetShared ReplicaReport ElectPreferred
        ForceReconfigure PollLeaderships EpochsAt ExchangeDefaults AdminOperation Reassign ReaderHeartbeat
        OutOfSync ChangeSecurity
    };
    // Drawn separately, so that the samples of the other kinds stay as they are in the fuzz corpus.
    let (request, response) = Sample::draw(&mut rng);
    samples.push((
        AnyRequest::Groups(AnyGroupRequest::AuthenticatedHeartbeat(request)),
        AnyResponse::Groups(AnyGroupResponse::AuthenticatedHeartbeat(response)),
    ));
    samples.extend(pairs! {
        CompactedRecords Compact DescribeCompaction JoinTransaction WriteMarkers OpenTransactions
        InitTransactions
        AddToTransaction StageOffsets EndTransaction AbortTransaction FindOrphans ListTransactions
        DescribeTransaction
        FetchStableOffsets HoldMarkers ReleaseMarkers CommittedEnds DescribeDrive DescribeHealth HoldRecords
        DescribeCopies CheckSource MirrorAdmin CheckStore DescribeTiers CountJobs RunTierTask DescribeGaps
        PreviewRetention
        ScanJobs ReadFinishedJobs StoreFinishedJobs CloseShareSession DescribeDelivery ExtendLocks
        ReleaseUnreachable
        AwaitParked AnnounceRenewal QuarantineWorker MarkUnconfirmed ReportRenewalLag MarkStarted
    });
    samples
}

/// A request from another node.
#[inline]
pub fn node_request(data: &[u8]) {
    let read = |bytes: &[u8]| AnyRequest::decode(Bytes::copy_from_slice(bytes));
    let Ok((id, Ok(request))) = read(data) else { return };
    let Ok(frame) = request.encode(id) else { return };
    let bytes = frame.concat();
    let (_, decoded) = read(&bytes).expect("an encoded request decodes");
    let decoded = decoded.expect("a decoded request is valid").encode(id).expect("a decoded request encodes");
    assert_eq!(decoded.concat(), bytes, "a request survives a round trip");
}

/// A response from another node, to a request of whichever kind the response claims.
#[inline]
pub fn node_answer(data: &[u8]) {
    let read = |bytes: &[u8]| {
        let kind = bytes.get(8..10).and_then(|kind| Some(u16::from_le_bytes(kind.try_into().ok()?)));
        AnyResponse::decode(Bytes::copy_from_slice(bytes), NOW, |_| kind)
    };
    let Ok((id, response)) = read(data) else { return };
    let bytes = AnyResponse::encode(response, id).concat();
    let (_, decoded) = read(&bytes).expect("an encoded response decodes");
    assert_eq!(AnyResponse::encode(decoded, id).concat(), bytes, "a response survives a round trip");
}
