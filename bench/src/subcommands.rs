//! The subcommands: each defines its parts (the measurements to run) and its targets.

pub mod ack;
pub mod backends;
pub mod baseline;
pub mod crowds;
pub mod load;
pub mod node;
pub mod read;
pub mod replicated;
pub mod restart;
pub mod security;
pub mod soak;
