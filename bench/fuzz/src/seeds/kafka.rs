//! Seeds for Kafka requests: every API in its oldest and newest version.

use super::{Seed, seed};
use flumen_kafka::examples::{example, frame};
use flumen_kafka::{APIS, Api, Header};

pub(super) fn seeds() -> Vec<Seed> {
    let mut seeds = Vec::new();
    for (place, row) in APIS.iter().enumerate() {
        let (first, last) = (*row.versions.start(), *row.versions.end());
        for version in [first, last] {
            let header = Header { api: row.api, version, correlation: 1 };
            // The targets select API and version by the first two bytes.
            let (picked, body) = ([place as u8, (version - first) as u8], example(header));
            let name = format!("{}-{version}", row.name);
            seeds.push(seed("kafka_request", &*name, [&picked, &body[..]].concat()));
            let len = (body.len() as u16).to_be_bytes();
            seeds.push(seed("kafka_node", name, [&picked, &len[..], &body].concat()));
        }
    }
    for api in [Api::ApiVersions, Api::Produce, Api::Fetch] {
        let header = Header { api, version: *api.row().versions.end(), correlation: 1 };
        seeds.push(seed("kafka_frame", api.row().name, frame(header, &example(header))));
    }
    seeds.dedup();
    seeds
}
