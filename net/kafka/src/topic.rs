//! A topic reference in a request: a name or, since KIP-516, an id. The response uses the same form.

use crate::reader::{Reader, malformed};
use crate::writer::Writer;
use bytes::BufMut;
use flumen_model::{Result, TopicId};

/// A topic's name or id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicRef {
    /// By name.
    Name(String),
    /// By id.
    Id(TopicId),
}

impl TopicRef {
    pub(crate) fn read(reader: &mut Reader<'_>, by_id: bool) -> Result<TopicRef> {
        if by_id {
            return Ok(TopicRef::Id(TopicId(reader.uuid()?)));
        }
        let name = reader.text()?.ok_or_else(|| malformed("a topic name is null"))?;
        Ok(TopicRef::Name(name.to_owned()))
    }

    pub(crate) fn write(&self, writer: &mut Writer) {
        match self {
            TopicRef::Name(name) => writer.text(Some(name)),
            TopicRef::Id(id) => writer.out.put_slice(id.0.as_bytes()),
        }
    }
}
