//! The limits of decoding. `docs/reference/decoding.md` lists them.

use crate::Result;

/// The JSON of one key or value.
pub(crate) const OUTPUT_BYTES_MAX: usize = 4 << 20;
/// The estimated memory of one decoded record, before it becomes JSON.
pub(crate) const RECORD_MEMORY_MAX: usize = 64 << 20;
/// The nesting of a record. The JSON and Protobuf parsers have similar limits for schemas.
pub(crate) const DEPTH_MAX: usize = 128;
/// The text of a schema and of all its references.
pub(crate) const SCHEMA_BYTES_MAX: usize = 4 << 20;
/// The estimated memory of all cached schemas, and so also of one.
pub(crate) const CACHE_BYTES_MAX: usize = 64 << 20;
/// The references of one schema, including indirect ones.
pub(crate) const REFERENCES_MAX: usize = 1000;
pub(crate) const REFERENCE_DEPTH_MAX: usize = 32;

/// An estimate of the memory that a library will allocate, which is charged before the library runs.
pub(crate) struct Budget {
    subject: &'static str,
    limit: usize,
    used: usize,
}

impl Budget {
    pub(crate) fn for_schema() -> Budget {
        Budget { subject: "the schema", limit: CACHE_BYTES_MAX, used: 0 }
    }

    pub(crate) fn for_record() -> Budget {
        Budget { subject: "the record", limit: RECORD_MEMORY_MAX, used: 0 }
    }

    pub(crate) fn charge(&mut self, bytes: usize) -> Result<()> {
        self.used = self.used.saturating_add(bytes);
        if self.used > self.limit {
            return Err(format!("{} needs more than {} MiB of memory", self.subject, self.limit >> 20));
        }
        Ok(())
    }

    pub(crate) fn used(&self) -> usize {
        self.used
    }
}

/// The depth of a nested value.
pub(crate) fn deeper(depth: usize) -> Result<usize> {
    if depth >= DEPTH_MAX {
        return Err(format!("the record is nested more than {DEPTH_MAX} levels deep"));
    }
    Ok(depth + 1)
}
