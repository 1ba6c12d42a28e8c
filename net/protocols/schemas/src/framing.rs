//! Confluent's wire format, in which a key or value names its schema by a prefix or a header.

use std::fmt;
use uuid::Uuid;

/// The first byte of a schema id, and of a GUID.
const ID_MAGIC: u8 = 0;
const GUID_MAGIC: u8 = 1;

/// A part of a record that can have a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl Part {
    /// The header that may name the part's schema.
    pub fn header(self) -> &'static [u8] {
        match self {
            Part::Key => b"__key_schema_id",
            Part::Value => b"__value_schema_id",
        }
    }
}

/// A schema's name in its registry. The schema never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaId {
    /// The usual number.
    Number(u32),
    /// The id that newer clients put into a header.
    Guid(Uuid),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaId::Number(number) => number.fmt(out),
            SchemaId::Guid(guid) => guid.fmt(out),
        }
    }
}

/// A key or value that seems to have a schema. An ordinary big-endian number can look the same.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    /// Its schema.
    pub schema: SchemaId,
    pub(crate) part: Part,
    /// The rest of the header, if a header names the schema. It has a Protobuf message's indexes.
    pub(crate) header_rest: Option<&'a [u8]>,
    pub(crate) payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// The frame of a key or value. `header` is the value of the record's last [`Part::header`].
    pub fn of(part: Part, bytes: &'a [u8], header: Option<&'a [u8]>) -> Option<Frame<'a>> {
        if let Some((schema, rest)) = header.and_then(split_id) {
            return Some(Frame { schema, part, header_rest: Some(rest), payload: bytes });
        }
        // Text or a hash can begin with the byte of a GUID, and clients put that only into a header.
        let (schema, payload) = split_id(bytes).filter(|_| bytes[0] == ID_MAGIC)?;
        Some(Frame { schema, part, header_rest: None, payload })
    }
}

fn split_id(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    match bytes.split_first()? {
        (&ID_MAGIC, rest) => {
            let (id, rest) = rest.split_first_chunk()?;
            // Ids are positive. This leaves out the small numbers of eight bytes, which are common keys.
            let id = u32::try_from(i32::from_be_bytes(*id)).ok().filter(|id| *id > 0)?;
            Some((SchemaId::Number(id), rest))
        }
        (&GUID_MAGIC, rest) => {
            let (guid, rest) = rest.split_first_chunk()?;
            Some((SchemaId::Guid(Uuid::from_bytes(*guid)), rest))
        }
        _ => None,
    }
}
