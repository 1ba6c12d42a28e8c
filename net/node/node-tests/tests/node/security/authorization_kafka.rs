//! Tests of ACLs, quotas and their admin APIs over the Kafka protocol.

mod admin;
mod cases;
mod conformance;
pub mod probe;
mod quotas;
pub mod requests;
mod revocation;
mod visibility;
