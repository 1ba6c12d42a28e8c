//! The codec for RPC frames between nodes; `FORMAT.md` has the layout. Each request kind has its own number
//! and encoding, so adding one changes no other. Record batches follow the description unchanged. No I/O, and
//! all input is untrusted.

mod values;

use crate::request::{AnyRequest, AnyResponse};
use bytes::{Buf, Bytes};
use flumen_engine::groups::{AnyGroupRequest, AnyGroupResponse};
use flumen_io::Mono;
use flumen_model::node::limits::PEER_RPC_BYTES_MAX;
use flumen_model::{Code, Error, NodeId, Result, ShardId};
use values::Codec;

/// The size of the frame header: call id, kind, error code, and the length of the description.
const HEADER_BYTES: usize = 16;
/// The kind of an error response.
const ERROR_KIND: u16 = 0;

/// The kind of a request that its receiver passes on to another node.
const RELAY_KIND: u16 = 114;

/// A received frame whose header has been parsed.
struct RpcFrame {
    id: u64,
    kind: u16,
    /// The number of an error's code if rkyv cannot represent it, otherwise 0.
    error_code: u16,
    /// The encoded value, without its records.
    description: Bytes,
    records: Bytes,
    /// The time of arrival.
    now: Mono,
}

impl RpcFrame {
    fn new(mut frame: Bytes, now: Mono) -> Result<RpcFrame> {
        if frame.len() < HEADER_BYTES {
            return Err(malformed());
        }
        let id = frame.get_u64_le();
        let kind = frame.get_u16_le();
        let error_code = frame.get_u16_le();
        let description = frame.get_u32_le() as usize;
        if frame.len() < description {
            return Err(malformed());
        }
        Ok(RpcFrame { id, kind, error_code, description: frame.split_to(description), records: frame, now })
    }

    /// Decodes an error response.
    fn error(&self) -> Result<Error> {
        let error: Error = Codec::decode(self)?;
        Ok(Error { code: Code::from_number(self.error_code).unwrap_or(error.code), ..error })
    }
}

fn encode_frame<T: Codec>(id: u64, kind: u16, value: T) -> Vec<Bytes> {
    let mut slices = vec![Bytes::new()];
    let mut buffer = value.encode(vec![0; HEADER_BYTES], &mut slices);
    let description = (buffer.len() - HEADER_BYTES) as u32;
    buffer[..8].copy_from_slice(&id.to_le_bytes());
    buffer[8..10].copy_from_slice(&kind.to_le_bytes());
    buffer[12..HEADER_BYTES].copy_from_slice(&description.to_le_bytes());
    slices[0] = buffer.into();
    slices
}

fn encode_error(id: u64, error: Error) -> Vec<Bytes> {
    let code = error.code;
    let mut slices = encode_frame(id, ERROR_KIND, error);
    if !code.is_archivable() {
        let mut buffer = slices[0].to_vec();
        buffer[10..12].copy_from_slice(&(code as u16).to_le_bytes());
        slices[0] = buffer.into();
    }
    slices
}

/// Checks a frame against the size limit that the receiver enforces.
fn check_size(frame: &[Bytes]) -> Result<()> {
    let bytes: usize = frame.iter().map(Bytes::len).sum();
    if bytes <= PEER_RPC_BYTES_MAX {
        return Ok(());
    }
    let message = format!(
        "the RPC frame of {bytes} bytes exceeds the limit of {PEER_RPC_BYTES_MAX} between nodes; \
         request less data"
    );
    Err(Error::new(Code::LimitReached, message))
}

/// Wraps an encoded request for a node that is to pass it on.
///
/// # Errors
/// [`Code::LimitReached`] if the frame becomes too large.
pub(crate) fn wrap_for_relay(id: u64, target: (NodeId, ShardId), request: Vec<Bytes>) -> Result<Vec<Bytes>> {
    let mut frame = encode_frame(id, RELAY_KIND, RelayTarget(target.0, target.1));
    frame.extend(request);
    check_size(&frame).map(|()| frame)
}

/// The target and the request inside a frame of [`wrap_for_relay`]. Any other frame is returned as it is.
///
/// # Errors
/// The frame is malformed.
pub(crate) fn unwrap_relayed(frame: Bytes) -> Result<(Option<(NodeId, ShardId)>, Bytes)> {
    let parsed = RpcFrame::new(frame.clone(), Mono::default())?;
    if parsed.kind != RELAY_KIND {
        return Ok((None, frame));
    }
    let RelayTarget(node, shard) = Codec::decode(&parsed)?;
    Ok((Some((node, shard)), parsed.records))
}

/// The body of a relayed request.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
struct RelayTarget(NodeId, ShardId);

pub(crate) fn malformed() -> Error {
    Error::new(
        Code::InvalidRequest,
        "failed to decode an RPC frame from another node; run the same release on all nodes",
    )
}

macro_rules! kinds {
    ($($number:literal $name:ident;)* Groups { $($question_number:literal $question:ident;)* }) => {
        const _: () = {
            $(assert!($number != RELAY_KIND);)*
            $(assert!($question_number != RELAY_KIND);)*
        };

        impl AnyRequest {
            /// The kind number, which the response repeats.
            pub(crate) fn kind(&self) -> u16 {
                match self {
                    $(AnyRequest::$name(_) => $number,)*
                    $(AnyRequest::Groups(AnyGroupRequest::$question(_)) => $question_number,)*
                }
            }

            /// Encodes the request as a frame with the caller's call id.
            ///
            /// # Errors
            /// [`Code::LimitReached`] if the frame is too large.
            pub fn encode(self, id: u64) -> Result<Vec<Bytes>> {
                let kind = self.kind();
                let frame = match self {
                    $(AnyRequest::$name(request) => encode_frame(id, kind, request),)*
                    $(AnyRequest::Groups(AnyGroupRequest::$question(question)) => {
                        encode_frame(id, kind, question)
                    })*
                };
                check_size(&frame).map(|()| frame)
            }

            fn of(frame: &RpcFrame) -> Result<AnyRequest> {
                Ok(match frame.kind {
                    $($number => AnyRequest::$name(Codec::decode(frame)?),)*
                    $($question_number => {
                        AnyRequest::Groups(AnyGroupRequest::$question(Codec::decode(frame)?))
                    })*
                    kind => {
                        let message = format!("this node does not support RPC requests of kind {kind}; \
                            upgrade it");
                        return Err(Error::new(Code::Unsupported, message));
                    }
                })
            }
        }

        impl AnyResponse {
            fn pack(self, id: u64) -> Vec<Bytes> {
                match self {
                    $(AnyResponse::$name(response) => encode_frame(id, $number, response),)*
                    $(AnyResponse::Groups(AnyGroupResponse::$question(response)) => {
                        encode_frame(id, $question_number, response)
                    })*
                }
            }

            fn of(frame: &RpcFrame) -> Result<AnyResponse> {
                Ok(match frame.kind {
                    $($number => AnyResponse::$name(Codec::decode(frame)?),)*
                    $($question_number => {
                        AnyResponse::Groups(AnyGroupResponse::$question(Codec::decode(frame)?))
                    })*
                    ERROR_KIND => return Err(frame.error()?),
                    _ => return Err(malformed()),
                })
            }
        }
    };
}

// Numbers are never reused.
kinds! {
    1 Append;
    2 Fetch;
    3 CompleteFetch;
    4 OffsetsByTime;
    5 EpochEnds;
    6 DeleteRecords;
    7 LeaderEpochs;
    8 DiskBytes;
    9 Producers;
    10 TransferLeadership;
    11 DescribePartitions;
    12 FetchSnapshot;
    13 MissingRecords;
    14 Acquire;
    15 Acknowledge;
    16 LeaveQueue;
    17 CountQueues;
    18 AcquireShared;
    19 AcknowledgeShared;
    20 CountShared;
    21 ResetShared;
    22 ReplicaReport;
    23 ElectPreferred;
    24 ForceReconfigure;
    25 PollLeaderships;
    26 OutOfSync;
    27 EpochsAt;
    28 ExchangeDefaults;
    29 CompactedRecords;
    30 CommittedEnds;
    31 DescribeDrive;
    32 CreateTopic;
    33 GrowTopic;
    34 AlterTopic;
    35 DeleteTopic;
    36 NewProducer;
    37 ChangeMetadata;
    38 MetadataVersion;
    39 AdminOperation;
    40 Reassign;
    41 ReaderHeartbeat;
    42 ChangeSecurity;
    47 Compact;
    48 DescribeCompaction;
    49 JoinTransaction;
    50 WriteMarkers;
    51 OpenTransactions;
    52 DescribeHealth;
    53 HoldRecords;
    54 DescribeCopies;
    55 CheckSource;
    56 MirrorAdmin;
    57 CheckStore;
    58 DescribeTiers;
    59 CountJobs;
    60 RunTierTask;
    61 DescribeGaps;
    62 ScanJobs;
    63 PreviewRetention;
    96 InitTransactions;
    97 AddToTransaction;
    98 StageOffsets;
    99 EndTransaction;
    100 AbortTransaction;
    101 FindOrphans;
    102 ListTransactions;
    103 DescribeTransaction;
    104 FetchStableOffsets;
    105 HoldMarkers;
    106 ReleaseMarkers;
    112 ReadFinishedJobs;
    113 StoreFinishedJobs;
    115 CloseShareSession;
    116 DescribeDelivery;
    117 ExtendLocks;
    118 AwaitParked;
    119 AnnounceRenewal;
    120 ReleaseUnreachable;
    121 QuarantineWorker;
    122 MarkUnconfirmed;
    123 ReportRenewalLag;
    124 MarkStarted;
    Groups {
        64 JoinGroup;
        65 SyncGroup;
        66 Heartbeat;
        67 LeaveGroup;
        68 CommitOffsets;
        69 FetchOffsets;
        70 ListGroups;
        71 DescribeGroups;
        72 DeleteGroups;
        73 DeleteOffsets;
        74 ConsumerHeartbeat;
        75 ListConsumerGroups;
        76 DescribeConsumerGroups;
        77 ShareHeartbeat;
        78 DescribeShareGroups;
        79 AlterShareGroup;
        80 ClearOffsets;
        81 AlterGroupSettings;
        82 ListGroupSettings;
        83 AuthenticatedHeartbeat;
        84 ShareMemberLiveness;
        85 ListLiveShareMembers;
    }
}

impl AnyRequest {
    /// Decodes a frame into its call id and request.
    ///
    /// # Errors
    /// The outer error means that the header is malformed. The inner error, for a malformed or unknown
    /// request, is sent to the caller.
    pub fn decode(frame: Bytes) -> Result<(u64, Result<AnyRequest>)> {
        let frame = RpcFrame::new(frame, Mono::default())?;
        Ok((frame.id, AnyRequest::of(&frame)))
    }
}

impl AnyResponse {
    /// Encodes a response or an error as a frame.
    pub fn encode(response: Result<AnyResponse>, id: u64) -> Vec<Bytes> {
        let frame = response.map(|response| response.pack(id));
        let frame = frame.and_then(|frame| check_size(&frame).map(|()| frame));
        frame.unwrap_or_else(|error| encode_error(id, error))
    }

    /// Decodes a frame that arrived at `now` into its call id and response. `kind_of` returns the kind of the
    /// pending request with a call id.
    ///
    /// # Errors
    /// The header is malformed, or no call with that id is pending.
    pub(crate) fn decode(
        frame: Bytes,
        now: Mono,
        kind_of: impl FnOnce(u64) -> Option<u16>,
    ) -> Result<(u64, Result<AnyResponse>)> {
        let frame = RpcFrame::new(frame, now)?;
        let kind = kind_of(frame.id).ok_or_else(malformed)?;
        let fits = frame.kind == kind || frame.kind == ERROR_KIND;
        Ok((frame.id, if fits { AnyResponse::of(&frame) } else { Err(malformed()) }))
    }
}

#[cfg(test)]
mod tests;
