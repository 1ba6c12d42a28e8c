//! The decoding of records with the schema registry. It runs on the console's blocking threads, never on a shard's.

use flumen_config::Config;
use flumen_model::records::Record;
use flumen_schemas::{Decoded, Decoder, Frame, Part};
use flumen_secrets::schema_registry::SchemaRegistry;
use std::sync::{Mutex, PoisonError};

/// One decoder for all requests. So they share its cache and its limit on lookups, and only one record at a time
/// takes memory.
pub(in crate::console) struct SharedDecoder(Option<Mutex<Decoder>>);

impl SharedDecoder {
    pub(in crate::console) fn of(config: &Config) -> SharedDecoder {
        let registry =
            config.registry_settings().map(|settings| SchemaRegistry::new(settings, "schema_registry_"));
        SharedDecoder(registry.map(|registry| Mutex::new(Decoder::new(Box::new(registry)))))
    }

    /// `None` without a registry, and for a part that names no schema.
    pub(super) fn decode(&self, record: &Record<'_>, part: Part) -> Option<Decoded> {
        let decoder = self.0.as_ref()?;
        let bytes = if part == Part::Key { record.key } else { record.value };
        let header = record.headers.filter(|header| header.key == part.header()).last();
        let frame = Frame::of(part, bytes?, header.and_then(|header| header.value))?;
        Some(decoder.lock().unwrap_or_else(PoisonError::into_inner).decode(frame))
    }
}
