//! Protobuf schemas and messages.

mod files;
mod json;
mod size;

use crate::limits::{Budget, DEPTH_MAX};
use crate::output::Output;
use crate::registry::Source;
use crate::{Frame, Result};
use prost_reflect::prost::encoding::decode_varint;
use prost_reflect::{FileDescriptor, MessageDescriptor};

pub(crate) struct ProtobufSchema {
    file: FileDescriptor,
    /// Whether a message's index counts the types that the compiler generates for maps. It does if the registry
    /// has them too.
    counts_map_entries: bool,
}

impl ProtobufSchema {
    pub(crate) fn parse(files: &[Source], budget: &mut Budget) -> Result<ProtobufSchema> {
        let text = &files.last().expect("the last file is the schema").text;
        let counts_map_entries = files::is_descriptor(text) || text.contains("map_entry");
        Ok(ProtobufSchema { file: files::compile(files, budget)?, counts_map_entries })
    }

    pub(crate) fn decode(&self, frame: Frame<'_>, output: &mut Output) -> Result<()> {
        let mut payload = frame.payload;
        let message = match frame.header_rest {
            Some([]) => self.message_at(&mut &[0][..])?,
            Some(mut indexes) => self.message_at(&mut indexes)?,
            None => self.message_at(&mut payload)?,
        };
        json::Writer { out: output, budget: Budget::for_record() }.write_encoded(message, payload)
    }

    /// Reads the path to a message type: a count, and an index for each level of nesting.
    fn message_at(&self, bytes: &mut &[u8]) -> Result<MessageDescriptor> {
        let unknown = || "the schema has no message at its indexes".to_owned();
        let count = read_index(bytes).filter(|count| *count <= DEPTH_MAX).ok_or_else(unknown)?;
        // A lone 0 is short for the first message.
        let first = if count == 0 { Some(0) } else { read_index(bytes) };
        let mut message = first.and_then(|index| self.file.messages().nth(index)).ok_or_else(unknown)?;
        for _ in 1..count {
            let index = read_index(bytes).ok_or_else(unknown)?;
            let is_counted = |child: &MessageDescriptor| self.counts_map_entries || !child.is_map_entry();
            let child = message.child_messages().filter(is_counted).nth(index);
            // Python's index counts them in any case.
            let child = child.or_else(|| message.child_messages().nth(index));
            message = child.ok_or_else(unknown)?;
        }
        Ok(message)
    }
}

/// A zigzag varint that is not negative.
fn read_index(bytes: &mut &[u8]) -> Option<usize> {
    let zigzag = decode_varint(bytes).ok().filter(|zigzag| zigzag % 2 == 0)?;
    usize::try_from(zigzag / 2).ok()
}
