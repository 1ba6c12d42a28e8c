//! Tests of the codecs against the `kafka-protocol` crate, which is generated from Kafka's own schemas.
#![allow(clippy::unwrap_used)]

mod document;
mod properties;
mod records;
mod requests;

use flumen_kafka::{APIS, Api, Header};
use kafka_protocol::protocol::Encodable;

/// A header for every supported version of an API.
fn headers(api: Api) -> impl Iterator<Item = Header> {
    let versions = api.row().versions.clone();
    versions.map(move |version| Header { api, version, correlation: 7 })
}

fn all_headers() -> impl Iterator<Item = Header> {
    APIS.iter().flat_map(|row| headers(row.api))
}

fn body(message: &impl Encodable, version: i16) -> Vec<u8> {
    let mut out = Vec::new();
    message.encode(&mut out, version).unwrap_or_else(|error| panic!("version {version}: {error}"));
    out
}
