//! Request shapes: enough of Kafka's schemas to validate every length before decoding. The `kafka-protocol`
//! crate allocates whatever a length field says, so it only sees requests that have passed this check.

use crate::reader::Reader;
use flumen_model::Result;

/// The type of a field.
pub(crate) enum Shape {
    /// A fixed number of bytes.
    Fixed(usize),
    /// A string, or null.
    Text,
    /// A byte array, or null.
    Blob,
    /// An array of primitive values.
    Array(&'static Shape),
    /// An array of structures.
    StructArray(&'static [Field]),
    /// A nullable structure, preceded by a presence byte.
    OptionalStruct(&'static [Field]),
}

/// A field, and the versions that have it.
pub(crate) struct Field {
    shape: Shape,
    first: i16,
    last: i16,
}

impl Field {
    /// In all versions.
    pub(crate) const fn of(shape: Shape) -> Field {
        Field { shape, first: 0, last: i16::MAX }
    }

    /// From version `first`.
    pub(crate) const fn from(first: i16, shape: Shape) -> Field {
        Field { shape, first, last: i16::MAX }
    }

    /// Up to version `last`.
    pub(crate) const fn until(last: i16, shape: Shape) -> Field {
        Field { shape, first: 0, last }
    }

    /// In versions `first` to `last`.
    pub(crate) const fn within(first: i16, last: i16, shape: Shape) -> Field {
        Field { shape, first, last }
    }

    fn is_in(&self, version: i16) -> bool {
        (self.first..=self.last).contains(&version)
    }
}

/// The decoded size of a string, byte array or array, without its contents.
const HANDLE_BYTES: usize = 32;
/// The decoded size of a structure's map of unknown tagged fields.
const TAGS_BYTES: usize = 24;

impl Shape {
    /// The minimum encoded size.
    fn bytes_min(&self, flexible: bool) -> usize {
        match self {
            Shape::Fixed(bytes) => *bytes,
            Shape::Text if !flexible => 2,
            Shape::Blob | Shape::Array(_) | Shape::StructArray(_) if !flexible => 4,
            Shape::Text
            | Shape::Blob
            | Shape::Array(_)
            | Shape::StructArray(_)
            | Shape::OptionalStruct(_) => 1,
        }
    }

    /// The decoded size, in any version.
    fn decoded(&self) -> usize {
        match self {
            Shape::Fixed(bytes) => *bytes,
            Shape::Text | Shape::Blob | Shape::Array(_) | Shape::StructArray(_) => HANDLE_BYTES,
            Shape::OptionalStruct(fields) => decoded(fields),
        }
    }
}

fn bytes_min(fields: &[Field], version: i16, flexible: bool) -> usize {
    let there = fields.iter().filter(|field| field.is_in(version));
    there.map(|field| field.shape.bytes_min(flexible)).sum::<usize>() + usize::from(flexible)
}

fn decoded(fields: &[Field]) -> usize {
    TAGS_BYTES + fields.iter().map(|field| field.shape.decoded()).sum::<usize>()
}

/// Validates a request body: every length must fit the input, and the decoded size must be a small multiple
/// of it. Trailing bytes are ignored, as in Kafka, because librdkafka sends some.
pub(crate) fn check(body: &[u8], fields: &[Field], version: i16, flexible: bool) -> Result<()> {
    structure(&mut Reader::new(body, flexible), fields, version)
}

fn structure(reader: &mut Reader<'_>, fields: &[Field], version: i16) -> Result<()> {
    for field in fields.iter().filter(|field| field.is_in(version)) {
        value(reader, &field.shape, version)?;
    }
    reader.skip_tags()
}

fn value(reader: &mut Reader<'_>, shape: &Shape, version: i16) -> Result<()> {
    match shape {
        Shape::Fixed(bytes) => drop(reader.take(*bytes)?),
        Shape::Text => drop(reader.text()?),
        Shape::Blob => drop(reader.blob()?),
        Shape::Array(element) => {
            let least = element.bytes_min(reader.is_flexible());
            for _ in 0..reader.count_of(least, element.decoded())?.unwrap_or(0) {
                value(reader, element, version)?;
            }
        }
        Shape::StructArray(fields) => {
            let least = bytes_min(fields, version, reader.is_flexible());
            for _ in 0..reader.count_of(least, decoded(fields))?.unwrap_or(0) {
                structure(reader, fields, version)?;
            }
        }
        Shape::OptionalStruct(fields) => {
            if reader.i8()? == 1 {
                structure(reader, fields, version)?;
            }
        }
    }
    Ok(())
}
