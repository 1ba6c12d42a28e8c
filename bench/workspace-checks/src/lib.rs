//! Checks of the workspace's structure, run as tests: crates depend only on lower layers, I/O and `unsafe`
//! stay in the crates that are allowed them, and every file has a head comment. This library has the
//! checkers; the integration test applies them to the working tree. No crate depends on this one.
#![forbid(unsafe_code)]

pub mod layers;
pub mod rust_text;
pub mod tree;
