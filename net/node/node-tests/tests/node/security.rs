//! Tests of security on simulated nodes.

pub mod authorization_kafka;
mod authorization_native;
pub mod fixture;
mod login;
mod metadata;
mod revoked_workers;
mod startup;
mod tls;
