//! Seeds for Kafka requests: every API in its oldest and newest version.

use super::{Seed, seed};
use flumen_kafka::examples::{example, frame};
use flumen_kafka::{APIS, Api, Header};

pub(super) fn seeds() -> Vec<Seed> {
    let mut seeds = responses();
    for (place, row) in APIS.iter().enumerate() {
        let (first, last) = (*row.versions.start(), *row.versions.end());
        for version in [first, last] {
            let header = Header { api: row.api, version, correlation: 1 };
            // The targets select API and version by the first two bytes.
            let picked = [place as u8, (version - first) as u8];
            let body = example(header);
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

/// The responses that a mirror reads, with one element in every nested list.
fn responses() -> Vec<Seed> {
    use flumen_kafka::messages::*;
    use flumen_kafka::source::{self, SourceRequest};
    fn of<R: SourceRequest>(response: impl flumen_kafka::client::Encodable) -> Vec<Seed> {
        in_versions::<R>(response, R::VERSIONS)
    }
    fn in_versions<R: SourceRequest>(
        response: impl flumen_kafka::client::Encodable,
        versions: &[i16],
    ) -> Vec<Seed> {
        let encode = |&version: &i16| {
            let bytes =
                flumen_kafka::encode_reply(Header { api: R::API, version, correlation: 0 }, &response)
                    .expect("it has only defaults");
            assert!(source::decode::<R>(&bytes, version, 0).is_ok(), "a mirror reads {:?} {version}", R::API);
            seed("kafka_response", format!("{}-{version}", R::API.row().name), &bytes)
        };
        versions.iter().map(encode).collect()
    }
    macro_rules! nested {
        ($type:ty: $($list:ident).+) => {{
            let mut response = <$type>::default();
            let _inner = &mut response;
            $(_inner.$list.push(Default::default()); let _inner = &mut _inner.$list[0];)+
            response
        }};
    }
    let mut fetch = nested!(FetchResponse: responses.partitions);
    fetch.responses[0].partitions[0].aborted_transactions = Some(vec![Default::default()]);
    let all = [
        of::<source::Fetch<'_>>(fetch),
        of::<source::ApiVersions>(nested!(ApiVersionsResponse: api_keys)),
        of::<source::SaslHandshake>(nested!(SaslHandshakeResponse: mechanisms)),
        of::<source::SaslAuthenticate>(SaslAuthenticateResponse::default()),
        of::<source::Metadata<'_>>(
            nested!(MetadataResponse: topics.partitions.replica_nodes).with_brokers(vec![Default::default()]),
        ),
        of::<source::DescribeConfigs<'_>>(nested!(DescribeConfigsResponse: results.configs.synonyms)),
        of::<source::DescribeLogDirs>(nested!(DescribeLogDirsResponse: results.topics.partitions)),
        of::<source::DescribeAcls>(nested!(DescribeAclsResponse: resources.acls)),
        of::<source::LogStart<'_>>(nested!(ListOffsetsResponse: topics.partitions)),
        of::<source::ListGroups>(nested!(ListGroupsResponse: groups)),
        of::<source::FindCoordinator<'_>>(FindCoordinatorResponse::default()),
        of::<source::EpochEnd<'_>>(nested!(OffsetForLeaderEpochResponse: topics.partitions)),
        in_versions::<source::OffsetFetch<'_>>(nested!(OffsetFetchResponse: topics.partitions), &[7, 5]),
        in_versions::<source::OffsetFetch<'_>>(nested!(OffsetFetchResponse: groups.topics.partitions), &[8]),
        of::<source::ShareOffsets<'_>>(nested!(DescribeShareGroupOffsetsResponse: groups.topics.partitions)),
    ];
    all.into_iter().flatten().collect()
}
