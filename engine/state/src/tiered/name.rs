//! The names of objects. Their text sorts as their values do, and no name is used twice.

use crate::metadata::flat::Reader;
use bytes::{BufMut, BytesMut};
use flumen_model::Result;
use std::fmt;

/// The order of a partition's attempts to publish a manifest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    /// The leader's term.
    pub term: u32,
    /// It rises within the term.
    pub sequence: u64,
}

impl Stamp {
    pub(super) fn put(self, out: &mut BytesMut) {
        out.put_u32_le(self.term);
        out.put_u64_le(self.sequence);
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Stamp> {
        Ok(Stamp { term: reader.u32()?, sequence: reader.u64()? })
    }
}

/// The name of a manifest, a page or a data object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectName {
    /// The attempt that has written it.
    pub stamp: Stamp,
    /// A tag, and then 32 random bits.
    pub random: u64,
}

impl ObjectName {
    /// The start of the cluster that has written it; see [`super::StoreClaim`]. It is random without a claim.
    pub fn tag(&self) -> u32 {
        (self.random >> 32) as u32
    }

    /// This name with another tag.
    pub fn with_tag(self, tag: u32) -> ObjectName {
        ObjectName { random: u64::from(tag) << 32 | u64::from(self.random as u32), ..self }
    }

    /// Parses exactly what `Display` writes.
    pub fn parse(text: &str) -> Option<ObjectName> {
        let mut parts = text.split('-');
        let stamp = Stamp { term: parts.next()?.parse().ok()?, sequence: parts.next()?.parse().ok()? };
        Some(ObjectName { stamp, random: u64::from_str_radix(parts.next()?, 16).ok()? })
            .filter(|name| name.to_string() == text)
    }

    pub(super) fn put(self, out: &mut BytesMut) {
        self.stamp.put(out);
        out.put_u64_le(self.random);
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<ObjectName> {
        Ok(ObjectName { stamp: Stamp::read(reader)?, random: reader.u64()? })
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:010}-{:020}-{:016x}", self.stamp.term, self.stamp.sequence, self.random)
    }
}
