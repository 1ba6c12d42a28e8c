//! Handlers for cluster-level APIs: ApiVersions, DescribeCluster, DescribeLogDirs and FindCoordinator.

use super::records::describe_log_dirs;
use crate::context::RequestContext;
use crate::handlers::{partition, text};
use crate::setup::Broker;
use bytes::Bytes;
use flumen_access::Resource;
use flumen_io::IoBackend;
use flumen_kafka::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use flumen_kafka::messages::describe_cluster_response::DescribeClusterBroker;
use flumen_kafka::messages::find_coordinator_response::Coordinator;
use flumen_kafka::messages::{
    ApiVersionsRequest, ApiVersionsResponse, BrokerId, DescribeClusterRequest, DescribeClusterResponse,
    DescribeLogDirsRequest, DescribeLogDirsResponse, FindCoordinatorRequest, FindCoordinatorResponse,
};
use flumen_kafka::{APIS, Api, EncodedList, Header, StrBytes, codes, encode_reply};
use flumen_model::Result;

/// The FindCoordinator key type of a consumer group.
const GROUP: i8 = 0;
/// The FindCoordinator key type of a transactional producer.
const TRANSACTION: i8 = 1;
/// Kafka's placeholder for a missing coordinator.
static NO_BROKER: Broker = Broker { id: -1, host: String::new(), port: 0 };
/// DescribeCluster endpoint types (KIP-919).
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;
/// The client expected a controller at this address, but it is a broker.
const MISMATCHED_ENDPOINT_TYPE: i16 = 114;
/// The features and levels that advertise server-side assignment (KIP-848), share groups (KIP-932), and an
/// epoch bump with each transaction (KIP-890).
const FEATURES: [(&str, i16); 3] = [("group.version", 1), ("share.version", 1), ("transaction.version", 2)];
/// Raised with each change of [`FEATURES`]: during an upgrade, clients take the list with the highest epoch.
const FEATURES_EPOCH: i64 = 1;
/// The maximum length of a client's software name and version in logs.
const SOFTWARE_CHARS_MAX: usize = 100;
const NO_COORDINATOR: &str = "no coordinator is available; retry";
const NOT_AUTHORIZED: &str = "the ACLs do not allow this client to describe the group";
const ID_NOT_AUTHORIZED: &str = "the ACLs do not allow this client to describe the transactional id";

pub(super) fn versions<B: IoBackend>(
    context: &RequestContext<B>,
    request: ApiVersionsRequest,
    version: i16,
) -> ApiVersionsResponse {
    let name = &request.client_software_name;
    let release = &request.client_software_version;
    if version >= 3 {
        if !(is_valid_software_name(name) && is_valid_software_name(release)) {
            return ApiVersionsResponse::default().with_error_code(codes::INVALID_REQUEST);
        }
        let software = format!("{} {}", name.as_str(), release.as_str());
        *context.software.borrow_mut() = software.chars().take(SOFTWARE_CHARS_MAX).collect();
    }
    let supported = FEATURES.map(|(name, level)| {
        SupportedFeatureKey::default().with_name(text(name)).with_min_version(1).with_max_version(level)
    });
    let finalized = FEATURES.map(|(name, level)| {
        FinalizedFeatureKey::default()
            .with_name(text(name))
            .with_min_version_level(level)
            .with_max_version_level(level)
    });
    ApiVersionsResponse::default()
        .with_api_keys(supported_apis(context.access.is_enabled()))
        .with_supported_features(supported.into())
        .with_finalized_features_epoch(FEATURES_EPOCH)
        .with_finalized_features(finalized.into())
}

/// The response to an ApiVersions request that is newer than this node supports. It uses version 0, which
/// every client can read, and lists the supported versions so that the client can retry with one
/// (KIP-511).
pub(crate) fn versions_unsupported<B: IoBackend>(
    context: &RequestContext<B>,
    header: Header,
) -> Result<Bytes> {
    let response = ApiVersionsResponse::default()
        .with_error_code(codes::UNSUPPORTED_VERSION)
        .with_api_keys(supported_apis(context.access.is_enabled()));
    encode_reply(header, &response)
}

pub(super) fn describe_cluster<B: IoBackend>(
    context: &RequestContext<B>,
    request: DescribeClusterRequest,
    _version: i16,
) -> DescribeClusterResponse {
    let response = DescribeClusterResponse::default().with_endpoint_type(BROKERS);
    if request.endpoint_type != BROKERS {
        let message = "there are no controller endpoints; request broker endpoints";
        let is_known = request.endpoint_type == CONTROLLERS;
        return response
            .with_error_code(if is_known {
                MISMATCHED_ENDPOINT_TYPE
            } else {
                codes::UNSUPPORTED_ENDPOINT_TYPE
            })
            .with_error_message(Some(StrBytes::from_static_str(message)));
    }
    let known = context.brokers();
    let brokers = known.all().iter().map(|broker| {
        DescribeClusterBroker::default()
            .with_broker_id(BrokerId(broker.id))
            .with_rack(known.rack(broker))
            .with_host(text(broker.host.as_str()))
            .with_port(i32::from(broker.port))
    });
    let requested = request.include_cluster_authorized_operations;
    response
        .with_cluster_id(text(context.setup.cluster.as_str()))
        .with_controller_id(known.controller())
        .with_brokers(brokers.collect())
        .with_cluster_authorized_operations(context.operations_on(Resource::Cluster, requested))
}

/// DescribeLogDirs. With one broker per core, only the owning broker lists a partition and only the first
/// reports the disk size, so that a sum over all brokers counts everything once.
pub(super) async fn describe_disk<B: IoBackend>(
    context: &RequestContext<B>,
    request: DescribeLogDirsRequest,
    version: i16,
) -> DescribeLogDirsResponse {
    if let Err(error) = context.authorize_cluster(Api::DescribeLogDirs) {
        // Before version 3 there is no error code, and clients take an empty list for this error.
        let code = if version >= 3 { error.code.kafka() } else { codes::NONE };
        return DescribeLogDirsResponse::default().with_error_code(code);
    }
    let mut response = describe_log_dirs(context, request, version).await;
    let brokers = &context.setup.brokers;
    if brokers.len() == 1 {
        return response;
    }
    let view = context.view();
    let own = context.router().core() % brokers.len();
    for disk in &mut response.results {
        for topic in &mut disk.topics {
            let known = view.topic(topic.name.as_str());
            topic.partitions.retain(|part| {
                let part = known.and_then(|topic| partition(topic, part.partition_index).ok());
                part.is_some_and(|part| context.setup.broker_of(part.shard()) == &brokers[own])
            });
        }
        disk.topics.retain(|topic| !topic.partitions.is_empty());
        if own > 0 {
            disk.total_bytes = -1;
            disk.usable_bytes = -1;
        }
    }
    response
}

pub(super) async fn find_coordinator<B: IoBackend>(
    context: &RequestContext<B>,
    request: FindCoordinatorRequest,
    header: Header,
) -> Result<Vec<Bytes>> {
    let known = context.brokers();
    let find = |key: &str| match request.key_type {
        GROUP if context.authorize_group(Api::FindCoordinator, key).is_err() => {
            (&NO_BROKER, codes::GROUP_AUTHORIZATION_FAILED, Some(NOT_AUTHORIZED))
        }
        TRANSACTION if let Err(code) = context.check_transactional_id(Api::FindCoordinator, key) => {
            (&NO_BROKER, code, Some(ID_NOT_AUTHORIZED))
        }
        GROUP | TRANSACTION => match known.coordinator() {
            Some(coordinator) => (coordinator, codes::NONE, None),
            None => (&NO_BROKER, codes::COORDINATOR_NOT_AVAILABLE, Some(NO_COORDINATOR)),
        },
        _ => (&NO_BROKER, codes::INVALID_REQUEST, Some("only groups and transactions have coordinators")),
    };
    if header.version < 4 {
        let (Broker { id, host, port }, error, message) = find(&request.key);
        let message = message.map(StrBytes::from_static_str);
        let response = FindCoordinatorResponse::default()
            .with_error_code(error)
            .with_node_id(BrokerId(*id))
            .with_host(text(host.as_str()))
            .with_port(i32::from(*port));
        let response = if header.version >= 1 { response.with_error_message(message) } else { response };
        return Ok(vec![encode_reply(header, &response)?]);
    }
    let mut coordinators = EncodedList::new(header);
    for key in request.coordinator_keys {
        let (Broker { id, host, port }, error, message) = find(&key);
        let coordinator = Coordinator::default()
            .with_node_id(BrokerId(*id))
            .with_host(text(host.as_str()))
            .with_port(i32::from(*port))
            .with_error_code(error)
            .with_error_message(message.map(StrBytes::from_static_str));
        context.push(&mut coordinators, coordinator.with_key(key)).await;
    }
    coordinators.finish(|coordinators| FindCoordinatorResponse::default().with_coordinators(coordinators))
}

/// A node without security omits the API that changes users, so that clients reject such calls themselves.
fn supported_apis(has_security: bool) -> Vec<ApiVersion> {
    let row = |row: &flumen_kafka::ApiRow| {
        ApiVersion::default()
            .with_api_key(row.key)
            .with_min_version(row.advertised_first())
            .with_max_version(*row.versions.end())
    };
    APIS.iter().filter(|row| has_security || row.api != Api::AlterUserScramCredentials).map(row).collect()
}

/// Kafka's rule for client software names and versions, which appear in logs and metrics.
fn is_valid_software_name(word: &str) -> bool {
    let edge = |c: char| c.is_ascii_alphanumeric();
    word.starts_with(edge) && word.ends_with(edge) && word.chars().all(|c| edge(c) || c == '-' || c == '.')
}
