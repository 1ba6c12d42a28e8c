//! Fuzzer for every parser of untrusted input, and for recovery from corrupt files. It runs on stable Rust
//! and is deterministic for a given seed. A target may reject its input. It must not panic, hang, allocate
//! memory on the word of a length field, or return data that was never written.
//!
//! - `cargo test -p flumen-fuzz` replays the corpus and tries a fixed number of inputs on each target.
//! - `flumen-fuzz --seconds 600` runs longer. A failing input is saved as `corpus/<target>/found-<crc>` and
//!   stays there as a regression test.
//! - `flumen-fuzz --make-corpus` regenerates the seeds with the current encoders, after a format change.
#![forbid(unsafe_code)]

pub mod checksums;
pub mod corpus;
pub mod monitor;
pub mod mutate;
pub mod run;
pub mod seeds;
pub mod targets;
