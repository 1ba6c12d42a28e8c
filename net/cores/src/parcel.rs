//! Requests and answers as bytes, for what travels between nodes. Each kind has a number and an encoding of its own, so that a
//! new one changes no other; records travel behind as they are. `FORMAT.md` has the layout. Pure, and nothing that comes is
//! believed.

mod travels;

use crate::request::{AnyRequest, AnyResponse};
use bytes::{Buf, Bytes};
use flumen_engine::groups::{Answer, Ask};
use flumen_io::Mono;
use flumen_model::node::limits::PEER_PARCEL_BYTES_MAX;
use flumen_model::{Code, Error, Result};
use travels::Travels;

/// What stands in front of every parcel: the asker's number, the kind, two zeros, and the bytes of the description.
const HEAD_BYTES: usize = 16;
/// The kind of an answer that is an error.
const REFUSED: u16 = 0;

/// A parcel whose head was read.
struct Opened {
    id: u64,
    kind: u16,
    /// The value without its records.
    described: Bytes,
    records: Bytes,
    /// When it came.
    now: Mono,
}

impl Opened {
    fn new(mut parcel: Bytes, now: Mono) -> Result<Opened> {
        if parcel.len() < HEAD_BYTES {
            return Err(malformed());
        }
        let (id, kind, _) = (parcel.get_u64_le(), parcel.get_u16_le(), parcel.get_u16_le());
        let described = parcel.get_u32_le() as usize;
        if parcel.len() < described {
            return Err(malformed());
        }
        Ok(Opened { id, kind, described: parcel.split_to(described), records: parcel, now })
    }
}

fn pack<T: Travels>(id: u64, kind: u16, value: T) -> Vec<Bytes> {
    let mut slices = vec![Bytes::new()];
    let mut front = value.pack(vec![0; HEAD_BYTES], &mut slices);
    let described = (front.len() - HEAD_BYTES) as u32;
    front[..8].copy_from_slice(&id.to_le_bytes());
    front[8..10].copy_from_slice(&kind.to_le_bytes());
    front[12..HEAD_BYTES].copy_from_slice(&described.to_le_bytes());
    slices[0] = front.into();
    slices
}

/// Whether another node would take it.
fn check_size(parcel: &[Bytes]) -> Result<()> {
    let bytes: usize = parcel.iter().map(Bytes::len).sum();
    if bytes <= PEER_PARCEL_BYTES_MAX {
        return Ok(());
    }
    let message = format!(
        "this takes {bytes} bytes between nodes, where {PEER_PARCEL_BYTES_MAX} is the most: ask for less"
    );
    Err(Error::new(Code::LimitReached, message))
}

pub(crate) fn malformed() -> Error {
    Error::new(
        Code::InvalidRequest,
        "what another node asked or answered cannot be read: let all have the same release",
    )
}

macro_rules! kinds {
    ($($number:literal $name:ident;)* Groups { $($question_number:literal $question:ident;)* }) => {
        impl AnyRequest {
            /// The number of its kind; its answer has the same.
            pub(crate) fn kind(&self) -> u16 {
                match self {
                    $(AnyRequest::$name(_) => $number,)*
                    $(AnyRequest::Groups(Ask::$question(_)) => $question_number,)*
                }
            }

            /// As a parcel, under a number of the asker's.
            ///
            /// # Errors
            /// [`Code::LimitReached`] of one that is too large to travel.
            pub fn encode(self, id: u64) -> Result<Vec<Bytes>> {
                let kind = self.kind();
                let parcel = match self {
                    $(AnyRequest::$name(request) => pack(id, kind, request),)*
                    $(AnyRequest::Groups(Ask::$question(question)) => pack(id, kind, question),)*
                };
                check_size(&parcel).map(|()| parcel)
            }

            fn of(opened: &Opened) -> Result<AnyRequest> {
                Ok(match opened.kind {
                    $($number => AnyRequest::$name(Travels::unpack(opened)?),)*
                    $($question_number => AnyRequest::Groups(Ask::$question(Travels::unpack(opened)?)),)*
                    kind => {
                        let message = format!("requests of kind {kind} are newer than this node: upgrade it");
                        return Err(Error::new(Code::Unsupported, message));
                    }
                })
            }
        }

        impl AnyResponse {
            fn pack(self, id: u64) -> Vec<Bytes> {
                match self {
                    $(AnyResponse::$name(response) => pack(id, $number, response),)*
                    $(AnyResponse::Groups(Answer::$question(response)) => pack(id, $question_number, response),)*
                }
            }

            fn of(opened: &Opened) -> Result<AnyResponse> {
                Ok(match opened.kind {
                    $($number => AnyResponse::$name(Travels::unpack(opened)?),)*
                    $($question_number => AnyResponse::Groups(Answer::$question(Travels::unpack(opened)?)),)*
                    REFUSED => return Err(Travels::unpack(opened)?),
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
    3 Hurry;
    4 OffsetsByTime;
    5 EpochEnds;
    6 DeleteRecords;
    7 LeaderEpochs;
    8 DiskBytes;
    9 Producers;
    10 HandOver;
    11 Describe;
    12 GroupImage;
    13 MissingRecords;
    14 Acquire;
    15 Acknowledge;
    16 LeaveQueue;
    17 CountQueues;
    18 AcquireShared;
    19 AcknowledgeShared;
    20 CountShared;
    21 ResetShared;
    22 Survey;
    23 Elect;
    24 ForceReconfigure;
    25 Leaderships;
    26 OutOfSync;
    27 EpochsAt;
    28 ExchangeDefaults;
    32 CreateTopic;
    33 GrowTopic;
    34 AlterTopic;
    35 DeleteTopic;
    36 NewProducer;
    37 ChangeMetadata;
    38 MetadataVersion;
    39 Order;
    40 Reassign;
    41 NoteReader;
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
    }
}

impl AnyRequest {
    /// The asker's number of a parcel, and what is asked.
    ///
    /// # Errors
    /// It is no parcel. One that cannot be read or done is refused by itself.
    pub fn decode(parcel: Bytes) -> Result<(u64, Result<AnyRequest>)> {
        let opened = Opened::new(parcel, Mono::default())?;
        Ok((opened.id, AnyRequest::of(&opened)))
    }
}

impl AnyResponse {
    /// An answer, or a refusal, as a parcel.
    pub fn encode(response: Result<AnyResponse>, id: u64) -> Vec<Bytes> {
        let parcel = response.map(|response| response.pack(id));
        let parcel = parcel.and_then(|parcel| check_size(&parcel).map(|()| parcel));
        parcel.unwrap_or_else(|error| pack(id, REFUSED, error))
    }

    /// The asker's number of a parcel that came at `now`, and what is answered to a request of the kind that `kind_of` gives for
    /// that number.
    ///
    /// # Errors
    /// It is no parcel, or nobody asked.
    pub(crate) fn decode(
        parcel: Bytes,
        now: Mono,
        kind_of: impl FnOnce(u64) -> Option<u16>,
    ) -> Result<(u64, Result<AnyResponse>)> {
        let opened = Opened::new(parcel, now)?;
        let kind = kind_of(opened.id).ok_or_else(malformed)?;
        let fits = opened.kind == kind || opened.kind == REFUSED;
        Ok((opened.id, if fits { AnyResponse::of(&opened) } else { Err(malformed()) }))
    }
}

#[cfg(test)]
mod tests;
