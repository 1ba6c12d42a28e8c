//! A topic reference in a request: a name or, since KIP-516, an id. The response uses the same form.

use crate::reader::{Reader, malformed, text_of};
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

impl Default for TopicRef {
    fn default() -> TopicRef {
        TopicRef::Name(String::new())
    }
}

impl TopicRef {
    pub(crate) fn read(reader: &mut Reader<'_>, by_id: bool) -> Result<TopicRef> {
        let mut topic = TopicRef::default();
        topic.read_over(reader, by_id).map(|()| topic)
    }

    /// Like [`TopicRef::read`], into the memory of this name.
    pub(crate) fn read_over(&mut self, reader: &mut Reader<'_>, by_id: bool) -> Result<()> {
        if by_id {
            *self = TopicRef::Id(TopicId(reader.uuid()?));
            return Ok(());
        }
        let name = reader.unchecked_text()?.ok_or_else(|| malformed("a topic name is null"))?;
        match self {
            TopicRef::Name(old) if old.as_bytes() == name => {}
            TopicRef::Name(old) => text_of(name)?.clone_into(old),
            TopicRef::Id(_) => *self = TopicRef::Name(text_of(name)?.to_owned()),
        }
        Ok(())
    }

    pub(crate) fn write(&self, writer: &mut Writer) {
        match self {
            TopicRef::Name(name) => writer.text(Some(name)),
            TopicRef::Id(id) => writer.out.put_slice(id.0.as_bytes()),
        }
    }
}
