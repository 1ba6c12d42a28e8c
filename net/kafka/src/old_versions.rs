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
    Keep(usize),
    Text,
    Array(&'static [Step]),
    Skip(usize),
    SkipText,
    Insert(&'static [u8]),
    /// Turns an offset, or -1, into a list.
    OffsetList,
    /// Turns the source of a setting into a boolean.
    IsDefault,
}

const DEFAULT_SOURCE: i8 = 5;
const FALSE: Step = Insert(&[0]);
const LITERAL_PATTERN: Step = Insert(&[3]);
/// An unknown generation or leader epoch.
const UNKNOWN: Step = Insert(&[0xff; 4]);
const NO_MEMBER: Step = Insert(&[0, 0]);
const DEFAULT_RETENTION: Step = Insert(&[0xff; 8]);
const NO_THROTTLE_TIME: Step = Skip(4);
const NO_TIMESTAMP: Step = Skip(8);
const NO_PATTERN: Step = Skip(1);
const NO_SYNONYMS: Step = Skip(4);

const ACL: &[Step] = &[Keep(1), Text, LITERAL_PATTERN, Text, Text, Keep(2)];
const EPOCHS: &[Step] = &[Array(&[Text, Array(&[Keep(4), UNKNOWN, Keep(4)])])];
const NEW_TOPIC: &[Step] = &[Text, Keep(6), Array(&[Keep(4), Array(&[Keep(4)])]), Array(&[Text, Text])];
const DELETED_ACL: &[Step] = &[Keep(2), Text, Keep(1), Text, NO_PATTERN, Text, Text, Keep(2)];
const SETTING: &[Step] = &[Text, Text, Keep(1), IsDefault, Keep(1), NO_SYNONYMS];

/// The rewrites of one old version.
#[derive(Clone, Copy)]
pub struct OldVersion {
    request: &'static [Step],
    response: &'static [Step],
}

impl OldVersion {
    /// `None` for a current version, and for an unsupported one.
    pub fn of(api: Api, version: i16) -> Option<OldVersion> {
        let (request, response): (&[Step], &[Step]) = match (api, version) {
            (Api::ListOffsets, 0) => (
                &[Keep(4), Array(&[Text, Array(&[Keep(12), Skip(4)])])],
                &[Array(&[Text, Array(&[Keep(6), NO_TIMESTAMP, OffsetList])])],
            ),
            (Api::OffsetCommit, 0) => (&[Text, UNKNOWN, NO_MEMBER, DEFAULT_RETENTION], &[]),
            (Api::OffsetCommit, 1) => (
                &[
                    Text,
                    Keep(4),
                    Text,
                    DEFAULT_RETENTION,
                    Array(&[Text, Array(&[Keep(12), NO_TIMESTAMP, Text])]),
                ],
                &[],
            ),
            (Api::OffsetFetch | Api::DescribeLogDirs, 0) => (&[], &[]),
            (Api::CreateTopics, 0) => {
                (&[Array(NEW_TOPIC), Keep(4), FALSE], &[NO_THROTTLE_TIME, Array(&[Text, Keep(2), SkipText])])
            }
            (Api::CreateTopics, 1) | (Api::DeleteTopics, 0) => (&[], &[NO_THROTTLE_TIME]),
            (Api::OffsetForLeaderEpoch, 0) => {
                (EPOCHS, &[NO_THROTTLE_TIME, Array(&[Text, Array(&[Keep(6), Skip(4), Keep(8)])])])
            }
            (Api::OffsetForLeaderEpoch, 1) => (EPOCHS, &[NO_THROTTLE_TIME]),
            (Api::DescribeAcls, 0) => {
                (ACL, &[Keep(6), Text, Array(&[Keep(1), Text, NO_PATTERN, Array(&[Text, Text, Keep(2)])])])
            }
            (Api::CreateAcls, 0) => (&[Array(ACL)], &[]),
            (Api::DeleteAcls, 0) => (&[Array(ACL)], &[Keep(4), Array(&[Keep(2), Text, Array(DELETED_ACL)])]),
            (Api::DescribeConfigs, 0) => (
                &[Array(&[Keep(1), Text, Array(&[Text])]), FALSE],
                &[Keep(4), Array(&[Keep(2), Text, Keep(1), Text, Array(SETTING)])],
            ),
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
        Ok(vec![rewrite(&whole, &[&[Keep(4)], self.response])?])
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
