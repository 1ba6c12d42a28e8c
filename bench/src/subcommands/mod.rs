//! The verbs: which parts each runs and which limits it claims. They must never measure anything themselves.

pub mod ack;
pub mod backends;
pub mod baseline;
pub mod load;
pub mod node;
pub mod read;
pub mod replicated;
pub mod restart;
pub mod soak;
