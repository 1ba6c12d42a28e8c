//! Tests of ACLs, quotas and their admin APIs over the Kafka protocol.

mod admin;
mod cases;
mod conformance;
mod probe;
mod quotas;
mod requests;
mod revocation;
mod visibility;
