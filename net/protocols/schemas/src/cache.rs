//! The parsed schemas and the failed lookups, within a limit of memory.

use crate::avro::AvroSchema;
use crate::limits::CACHE_BYTES_MAX;
use crate::protobuf::ProtobufSchema;
use crate::{Result, SchemaId};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The memory of an entry besides its schema, which includes a failure's reason.
const ENTRY_BYTES: usize = 1024;

/// A schema that is ready for decoding.
pub(crate) enum Schema {
    Avro(AvroSchema),
    Protobuf(ProtobufSchema),
    Json,
}

pub(crate) struct Entry {
    pub(crate) schema: Result<Schema>,
    /// The estimated memory of the schema.
    pub(crate) bytes: usize,
    /// When a failed lookup may be repeated.
    pub(crate) expires_at: Option<Duration>,
}

/// It evicts the oldest entry first.
#[derive(Default)]
pub(crate) struct Cache {
    entries: BTreeMap<SchemaId, Entry>,
    order: VecDeque<SchemaId>,
    bytes: usize,
}

impl Cache {
    pub(crate) fn get(&self, id: SchemaId) -> Option<&Entry> {
        self.entries.get(&id)
    }

    pub(crate) fn insert(&mut self, id: SchemaId, entry: Entry) {
        self.bytes += ENTRY_BYTES + entry.bytes;
        if let Some(replaced) = self.entries.insert(id, entry) {
            self.bytes -= ENTRY_BYTES + replaced.bytes;
            self.order.retain(|other| *other != id);
        }
        while self.bytes > CACHE_BYTES_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            let evicted = self.entries.remove(&oldest).expect("each id in the order has an entry");
            self.bytes -= ENTRY_BYTES + evicted.bytes;
        }
        self.order.push_back(id);
        assert_eq!(self.order.len(), self.entries.len());
    }
}
