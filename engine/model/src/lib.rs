//! The data model shared by nodes and clients: ids, errors, limits, topic settings and the record batch
//! format. This crate does no I/O, and uses no clock or RNG.
#![forbid(unsafe_code)]

pub mod batch;
pub mod cluster;
mod compression;
pub mod copy;
pub mod error;
#[doc(hidden)]
pub mod fuzz_targets;
pub mod ids;
pub mod limits;
#[doc(hidden)]
pub mod node;
pub mod partitioner;
mod pieces;
pub mod records;
pub mod security;
#[doc(hidden)]
pub mod text;
mod time;
pub mod topic;
pub mod units;
// `node::codec` re-exports its public items, but only with the compression feature.
#[cfg_attr(not(feature = "compression"), allow(unreachable_pub))]
mod varint;

/// Hexadecimal text: written in lower case, and read in either case.
#[doc(hidden)]
pub use data_encoding::HEXLOWER_PERMISSIVE as HEX;
pub use error::{Code, Error, Kind, Result};
pub use ids::*;
pub use pieces::Pieces;
pub use time::Mono;
