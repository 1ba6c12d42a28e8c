//! The command line: the arguments of all subcommands, their output and exit codes, and the subcommands that
//! administer a cluster. A release build optimizes this crate for size, so code that runs for each record
//! belongs in the `flumen` crate.
#![forbid(unsafe_code)]

#[allow(missing_docs, reason = "clap turns doc comments into help texts")]
pub mod args;
pub mod commands;
pub mod exit;
pub mod format;
pub mod print;

/// The abbreviated commit of this build, or `unknown`.
pub const COMMIT: &str = env!("FLUMEN_COMMIT");

/// Whether this is an optimized build. Every profile that optimizes the node also optimizes this crate.
pub const IS_OPTIMIZED: bool = !matches!(env!("FLUMEN_OPT_LEVEL").as_bytes(), b"0");
