//! The C library: the non-blocking client behind a stable ABI. `include/flumen.h` is generated from these
//! sources.
//!
//! Released functions, constants and struct layouts never change; `tests/abi.h` records them.
//!
//! # Safety
//! All functions share one contract: a pointer is null or valid for the call, and a handle is not used after
//! it is freed.
#![allow(non_camel_case_types, reason = "these are the names in the header")]
#![allow(clippy::missing_safety_doc, reason = "the crate states the one contract")]

mod arguments;
pub mod assignment;
pub mod config;
/// cbindgen:ignore
mod fork;
mod handle;
pub mod producer;
pub mod record;
pub mod status;
pub mod subscriber;
pub mod wait;
pub mod worker;
