//! Tests of security on simulated nodes.

mod authorization_kafka;
mod authorization_native;
mod fixture;
mod login;
mod metadata;
mod startup;
mod tls;
