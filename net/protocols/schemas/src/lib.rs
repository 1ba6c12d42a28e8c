//! The decoder of Avro, Protobuf and JSON records that name their schema in a Confluent-compatible registry. It
//! does no I/O: the caller supplies the [`Registry`].
//!
//! Records and schemas are untrusted, and the console decodes them inside a node. So each step has a limit of
//! memory and of nesting, and a failure is only a reason to show the raw bytes.

#![forbid(unsafe_code)]

mod avro;
mod cache;
mod decoder;
mod framing;
pub mod fuzz_targets;
mod limits;
mod output;
mod protobuf;
mod registry;

pub use decoder::{Decoded, Decoder};
pub use framing::{Frame, Part, SchemaId};
pub use registry::{Registry, RegistryError};

/// A result whose error is the reason that a user sees beside the raw bytes.
type Result<T> = std::result::Result<T, String>;

/// The text of a library's error, which may quote any amount of its input.
fn reason(error: impl std::fmt::Display) -> String {
    format!("{:.300}", error.to_string())
}
