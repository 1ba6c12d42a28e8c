//! The request versions that Kafka 3.9 serves and Kafka 4 has dropped (KIP-896), which the `kafka-protocol`
//! crate lacks too. Each differs from the oldest current version in a few fields. So a request is rewritten
//! into that version, and its response back, and the handlers need not know them.

use crate::reader::Reader;
use crate::{Api, Header};
use Step::{Array, Insert, IsDefault, Keep, OffsetList, Skip, SkipText, Text};
use bytes::{BufMut, Bytes, BytesMut};
use flumen_model::Result;

/// One step of a rewrite. What follows the last step is kept.
enum Step {
    /// Copies a field of this many bytes.
    Keep(usize),
    /// Copies a string, which may be null.
    Text,
    /// Copies an array's length, and applies the steps to each element.
    Array(&'static [Step]),
    /// Drops a field of this many bytes.
    Skip(usize),
    /// Drops a string.
    SkipText,
    /// Adds a field that the input lacks.
    Insert(&'static [u8]),
    /// Turns an offset, or -1, into a list.
    OffsetList,
    /// Turns the source of a setting into a boolean.
    IsDefault,
}

/// The `ConfigSource` of a setting that has its default.
const DEFAULT_SOURCE: i8 = 5;

// The fields that both versions have.
const CORRELATION_ID: Step = Keep(4);
const THROTTLE_TIME: Step = Keep(4);
const TIMEOUT: Step = Keep(4);
const ERROR_CODE: Step = Keep(2);
const ERROR_MESSAGE: Step = Text;
const TOPIC: Step = Text;
const PARTITION: Step = Keep(4);
const OFFSET: Step = Keep(8);
const TIMESTAMP: Step = Keep(8);
const LEADER_EPOCH: Step = Keep(4);
const BROKER_ID: Step = Keep(4);
const PARTITION_COUNT: Step = Keep(4);
const REPLICATION_FACTOR: Step = Keep(2);
const GROUP_ID: Step = Text;
const GENERATION: Step = Keep(4);
const MEMBER_ID: Step = Text;
const OFFSET_METADATA: Step = Text;
const RESOURCE_TYPE: Step = Keep(1);
const RESOURCE_NAME: Step = Text;
const PRINCIPAL: Step = Text;
const HOST: Step = Text;
const OPERATION: Step = Keep(1);
const PERMISSION: Step = Keep(1);
const SETTING_NAME: Step = Text;
const SETTING_VALUE: Step = Text;
const IS_READ_ONLY: Step = Keep(1);
const IS_SENSITIVE: Step = Keep(1);

// The fields that an old request lacks, with the values that keep its meaning.
const NOT_VALIDATE_ONLY: Step = Insert(&[0]);
const WITHOUT_SYNONYMS: Step = Insert(&[0]);
const LITERAL_PATTERN: Step = Insert(&[3]);
const UNKNOWN_GENERATION: Step = Insert(&[0xff; 4]);
const UNKNOWN_CURRENT_EPOCH: Step = Insert(&[0xff; 4]);
const EMPTY_MEMBER_ID: Step = Insert(&[0, 0]);
const DEFAULT_RETENTION: Step = Insert(&[0xff; 8]);

// The fields that the rewritten message must not have.
const SKIP_THROTTLE_TIME: Step = Skip(4);
const SKIP_ERROR_MESSAGE: Step = SkipText;
const SKIP_TIMESTAMP: Step = Skip(8);
const SKIP_OFFSET_COUNT: Step = Skip(4);
const SKIP_LEADER_EPOCH: Step = Skip(4);
const SKIP_PATTERN: Step = Skip(1);
/// The length of the array of synonyms, which is empty after [`WITHOUT_SYNONYMS`].
const SKIP_SYNONYMS: Step = Skip(4);

const LIST_OFFSETS_REQUEST: &[Step] =
    &[BROKER_ID, Array(&[TOPIC, Array(&[PARTITION, TIMESTAMP, SKIP_OFFSET_COUNT])])];
const LIST_OFFSETS_RESPONSE: &[Step] =
    &[Array(&[TOPIC, Array(&[PARTITION, ERROR_CODE, SKIP_TIMESTAMP, OffsetList])])];

const OFFSET_COMMIT_V0_REQUEST: &[Step] = &[GROUP_ID, UNKNOWN_GENERATION, EMPTY_MEMBER_ID, DEFAULT_RETENTION];
const OFFSET_COMMIT_V1_REQUEST: &[Step] = &[
    GROUP_ID,
    GENERATION,
    MEMBER_ID,
    DEFAULT_RETENTION,
    Array(&[TOPIC, Array(&[PARTITION, OFFSET, SKIP_TIMESTAMP, OFFSET_METADATA])]),
];

const NEW_TOPIC: &[Step] = &[
    TOPIC,
    PARTITION_COUNT,
    REPLICATION_FACTOR,
    Array(&[PARTITION, Array(&[BROKER_ID])]),
    Array(&[SETTING_NAME, SETTING_VALUE]),
];
const CREATE_TOPICS_REQUEST: &[Step] = &[Array(NEW_TOPIC), TIMEOUT, NOT_VALIDATE_ONLY];
const CREATE_TOPICS_RESPONSE: &[Step] =
    &[SKIP_THROTTLE_TIME, Array(&[TOPIC, ERROR_CODE, SKIP_ERROR_MESSAGE])];

const EPOCHS_REQUEST: &[Step] = &[Array(&[TOPIC, Array(&[PARTITION, UNKNOWN_CURRENT_EPOCH, LEADER_EPOCH])])];
const EPOCHS_V0_RESPONSE: &[Step] =
    &[SKIP_THROTTLE_TIME, Array(&[TOPIC, Array(&[ERROR_CODE, PARTITION, SKIP_LEADER_EPOCH, OFFSET])])];

/// An ACL or an ACL filter in a request.
const ACL: &[Step] = &[RESOURCE_TYPE, RESOURCE_NAME, LITERAL_PATTERN, PRINCIPAL, HOST, OPERATION, PERMISSION];
const DESCRIBE_ACLS_RESPONSE: &[Step] = &[
    THROTTLE_TIME,
    ERROR_CODE,
    ERROR_MESSAGE,
    Array(&[RESOURCE_TYPE, RESOURCE_NAME, SKIP_PATTERN, Array(&[PRINCIPAL, HOST, OPERATION, PERMISSION])]),
];
const DELETED_ACL: &[Step] = &[
    ERROR_CODE,
    ERROR_MESSAGE,
    RESOURCE_TYPE,
    RESOURCE_NAME,
    SKIP_PATTERN,
    PRINCIPAL,
    HOST,
    OPERATION,
    PERMISSION,
];
const DELETE_ACLS_RESPONSE: &[Step] =
    &[THROTTLE_TIME, Array(&[ERROR_CODE, ERROR_MESSAGE, Array(DELETED_ACL)])];

const DESCRIBE_CONFIGS_REQUEST: &[Step] =
    &[Array(&[RESOURCE_TYPE, RESOURCE_NAME, Array(&[SETTING_NAME])]), WITHOUT_SYNONYMS];
const SETTING: &[Step] = &[SETTING_NAME, SETTING_VALUE, IS_READ_ONLY, IsDefault, IS_SENSITIVE, SKIP_SYNONYMS];
const DESCRIBE_CONFIGS_RESPONSE: &[Step] =
    &[THROTTLE_TIME, Array(&[ERROR_CODE, ERROR_MESSAGE, RESOURCE_TYPE, RESOURCE_NAME, Array(SETTING)])];

const UNCHANGED: &[Step] = &[];

/// The rewrites of one old version.
#[derive(Clone, Copy)]
pub struct OldVersion {
    request: &'static [Step],
    response: &'static [Step],
}

impl OldVersion {
    /// The rewrites of a version; `None` for a current version, and for an unsupported one.
    pub fn of(api: Api, version: i16) -> Option<OldVersion> {
        let (request, response): (&[Step], &[Step]) = match (api, version) {
            (Api::ListOffsets, 0) => (LIST_OFFSETS_REQUEST, LIST_OFFSETS_RESPONSE),
            (Api::OffsetCommit, 0) => (OFFSET_COMMIT_V0_REQUEST, UNCHANGED),
            (Api::OffsetCommit, 1) => (OFFSET_COMMIT_V1_REQUEST, UNCHANGED),
            (Api::OffsetFetch | Api::DescribeLogDirs, 0) => (UNCHANGED, UNCHANGED),
            (Api::CreateTopics, 0) => (CREATE_TOPICS_REQUEST, CREATE_TOPICS_RESPONSE),
            (Api::CreateTopics, 1) | (Api::DeleteTopics, 0) => (UNCHANGED, &[SKIP_THROTTLE_TIME]),
            (Api::OffsetForLeaderEpoch, 0) => (EPOCHS_REQUEST, EPOCHS_V0_RESPONSE),
            (Api::OffsetForLeaderEpoch, 1) => (EPOCHS_REQUEST, &[SKIP_THROTTLE_TIME]),
            (Api::DescribeAcls, 0) => (ACL, DESCRIBE_ACLS_RESPONSE),
            (Api::CreateAcls, 0) => (&[Array(ACL)], UNCHANGED),
            (Api::DeleteAcls, 0) => (&[Array(ACL)], DELETE_ACLS_RESPONSE),
            (Api::DescribeConfigs, 0) => (DESCRIBE_CONFIGS_REQUEST, DESCRIBE_CONFIGS_RESPONSE),
            _ => return None,
        };
        Some(OldVersion { request, response })
    }

    /// Rewrites a request's header and body.
    ///
    /// # Errors
    /// The body is malformed.
    pub fn upgrade(self, header: Header, body: &[u8]) -> Result<(Header, Bytes)> {
        let version = *header.api.row().versions.start();
        Ok((Header { version, ..header }, rewrite(body, &[self.request])?))
    }

    /// Rewrites a response, which starts with its correlation id.
    ///
    /// # Errors
    /// It is not the response to the upgraded request.
    pub fn downgrade(self, response: Vec<Bytes>) -> Result<Vec<Bytes>> {
        if self.response.is_empty() {
            return Ok(response);
        }
        let whole = response.concat();
        drop(response);
        Ok(vec![rewrite(&whole, &[&[CORRELATION_ID], self.response])?])
    }
}

fn rewrite(input: &[u8], parts: &[&[Step]]) -> Result<Bytes> {
    let mut reader = Reader::new(input, false);
    let mut out = BytesMut::with_capacity(input.len());
    parts.iter().try_for_each(|steps| apply(steps, &mut reader, &mut out))?;
    out.put_slice(&input[reader.position()..]);
    Ok(out.freeze())
}

/// Each element of an array consumes input, so the input's size bounds the time and the output.
fn apply(steps: &[Step], reader: &mut Reader<'_>, out: &mut BytesMut) -> Result<()> {
    for step in steps {
        match step {
            Keep(bytes) => out.put_slice(reader.take(*bytes)?),
            Text => {
                let text = reader.text()?;
                out.put_i16(text.map_or(-1, |text| text.len() as i16));
                out.put_slice(text.unwrap_or_default().as_bytes());
            }
            Array(element) => {
                let count = reader.i32()?;
                out.put_i32(count);
                (0..count).try_for_each(|_| apply(element, reader, out))?;
            }
            Skip(bytes) => drop(reader.take(*bytes)?),
            SkipText => drop(reader.text()?),
            Insert(bytes) => out.put_slice(bytes),
            OffsetList => match reader.i64()? {
                ..0 => out.put_i32(0),
                offset => {
                    out.put_i32(1);
                    out.put_i64(offset);
                }
            },
            IsDefault => out.put_u8((reader.i8()? == DEFAULT_SOURCE).into()),
        }
    }
    Ok(())
}
