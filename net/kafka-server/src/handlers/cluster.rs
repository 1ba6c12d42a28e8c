//! What the node says of itself: its APIs, its brokers and their disk, who coordinates, and ids for producers.

use super::metadata::{CLUSTER_OPERATIONS, OPERATIONS_OMITTED};
use crate::connection::Connection;
use crate::handlers::{outcome, partition, text};
use crate::setup::Broker;
use bytes::Bytes;
use flumen_cores::NewProducer;
use flumen_io::IoBackend;
use flumen_kafka::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use flumen_kafka::messages::describe_cluster_response::DescribeClusterBroker;
use flumen_kafka::messages::find_coordinator_response::Coordinator;
use flumen_kafka::messages::{
    ApiVersionsRequest, ApiVersionsResponse, BrokerId, DescribeClusterRequest, DescribeClusterResponse,
    DescribeLogDirsRequest, DescribeLogDirsResponse, FindCoordinatorRequest, FindCoordinatorResponse,
    InitProducerIdRequest, InitProducerIdResponse, ProducerId,
};
use flumen_kafka::{APIS, Api, EncodedList, Header, StrBytes, codes, encode_reply};
use flumen_model::Result;
use std::rc::Rc;

/// Coordinates a consumer group.
const GROUP: i8 = 0;
/// Coordinates the transactions of a producer.
const TRANSACTION: i8 = 1;
/// `TRANSACTIONAL_ID_AUTHORIZATION_FAILED`: the one word on transactions that ends every client's wait. For any other
/// librdkafka asks again until its time is over.
const TRANSACTIONAL_ID_AUTHORIZATION_FAILED: i16 = 53;
/// Where there is no coordinator, as Kafka has it.
static NO_BROKER: Broker = Broker { id: -1, host: String::new(), port: 0 };
/// The endpoints of brokers, not of controllers (KIP-919).
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;
/// `MISMATCHED_ENDPOINT_TYPE`: the address that was given for a controller's is a broker's.
const MISMATCHED_ENDPOINT_TYPE: i16 = 114;
/// The features by which brokers say that they share partitions among consumers (KIP-848), and have share groups (KIP-932).
const FEATURES: [&str; 2] = ["group.version", "share.version"];
/// The longest name that a client's software is logged with.
const SOFTWARE_CHARS_MAX: usize = 100;
const NO_COORDINATOR: &str = "nobody coordinates consumer groups at the moment: ask again";
const NO_TRANSACTIONS: &str = "transactions are not spoken here: use a producer without transactional.id";

impl<B: IoBackend> Connection<B> {
    pub(super) fn versions(&self, request: ApiVersionsRequest, version: i16) -> ApiVersionsResponse {
        let (name, release) = (&request.client_software_name, &request.client_software_version);
        if version >= 3 {
            if !(is_valid_software_name(name) && is_valid_software_name(release)) {
                return ApiVersionsResponse::default().with_error_code(codes::INVALID_REQUEST);
            }
            let software = format!("{} {}", name.as_str(), release.as_str());
            *self.software.borrow_mut() = software.chars().take(SOFTWARE_CHARS_MAX).collect();
        }
        let supported = FEATURES.map(|name| {
            SupportedFeatureKey::default().with_name(text(name)).with_min_version(1).with_max_version(1)
        });
        let finalized = FEATURES.map(|name| {
            FinalizedFeatureKey::default()
                .with_name(text(name))
                .with_min_version_level(1)
                .with_max_version_level(1)
        });
        ApiVersionsResponse::default()
            .with_api_keys(supported_apis())
            .with_supported_features(supported.into())
            .with_finalized_features_epoch(0)
            .with_finalized_features(finalized.into())
    }

    /// The answer to a version of `ApiVersions` that is newer than this node: in version 0, which everybody reads, with
    /// the table, so that the client asks again in a version that is in it (KIP-511).
    pub(crate) fn versions_unsupported(&self, header: Header) -> Result<Bytes> {
        let response = ApiVersionsResponse::default()
            .with_error_code(codes::UNSUPPORTED_VERSION)
            .with_api_keys(supported_apis());
        encode_reply(header, &response)
    }

    pub(super) fn describe_cluster(
        &self,
        request: DescribeClusterRequest,
        _version: i16,
    ) -> DescribeClusterResponse {
        let response = DescribeClusterResponse::default().with_endpoint_type(BROKERS);
        if request.endpoint_type != BROKERS {
            let message = "there are no controllers to connect to: ask for brokers";
            let is_known = request.endpoint_type == CONTROLLERS;
            return response
                .with_error_code(if is_known {
                    MISMATCHED_ENDPOINT_TYPE
                } else {
                    codes::UNSUPPORTED_ENDPOINT_TYPE
                })
                .with_error_message(Some(StrBytes::from_static_str(message)));
        }
        let known = self.brokers();
        let brokers = known.all().iter().map(|broker| {
            DescribeClusterBroker::default()
                .with_broker_id(BrokerId(broker.id))
                .with_rack(known.rack(broker))
                .with_host(text(broker.host.as_str()))
                .with_port(i32::from(broker.port))
        });
        let requested = request.include_cluster_authorized_operations;
        response
            .with_cluster_id(text(self.setup.cluster.as_str()))
            .with_controller_id(known.controller())
            .with_brokers(brokers.collect())
            .with_cluster_authorized_operations(if requested {
                CLUSTER_OPERATIONS
            } else {
                OPERATIONS_OMITTED
            })
    }

    /// What lies on disk. With a broker for each core a partition is shown by its owner alone, and the size of the disk by the
    /// first, so that whoever adds up what the brokers say counts everything once.
    pub(super) async fn describe_disk(
        self: &Rc<Self>,
        request: DescribeLogDirsRequest,
        version: i16,
    ) -> DescribeLogDirsResponse {
        let mut response = self.describe_log_dirs(request, version).await;
        let brokers = &self.setup.brokers;
        if brokers.len() == 1 {
            return response;
        }
        let (view, own) = (self.view(), self.router().core() % brokers.len());
        for disk in &mut response.results {
            for topic in &mut disk.topics {
                let known = view.topic(topic.name.as_str());
                topic.partitions.retain(|part| {
                    let part = known.and_then(|topic| partition(topic, part.partition_index).ok());
                    part.is_some_and(|part| self.setup.broker_of(part.shard()) == &brokers[own])
                });
            }
            disk.topics.retain(|topic| !topic.partitions.is_empty());
            if own > 0 {
                (disk.total_bytes, disk.usable_bytes) = (-1, -1);
            }
        }
        response
    }

    pub(super) async fn find_coordinator(
        &self,
        request: FindCoordinatorRequest,
        header: Header,
    ) -> Result<Vec<Bytes>> {
        let known = self.brokers();
        let (Broker { id, host, port }, error, message) = match request.key_type {
            GROUP => match known.coordinator() {
                Some(coordinator) => (coordinator, codes::NONE, None),
                None => (&NO_BROKER, codes::COORDINATOR_NOT_AVAILABLE, Some(NO_COORDINATOR)),
            },
            TRANSACTION => (&NO_BROKER, TRANSACTIONAL_ID_AUTHORIZATION_FAILED, Some(NO_TRANSACTIONS)),
            _ => (&NO_BROKER, codes::INVALID_REQUEST, Some("there are only coordinators of groups here")),
        };
        let message = message.map(StrBytes::from_static_str);
        if header.version < 4 {
            let response = FindCoordinatorResponse::default()
                .with_error_code(error)
                .with_node_id(BrokerId(*id))
                .with_host(text(host.as_str()))
                .with_port(i32::from(*port));
            let response = if header.version >= 1 { response.with_error_message(message) } else { response };
            return Ok(vec![encode_reply(header, &response)?]);
        }
        let coordinator = Coordinator::default()
            .with_node_id(BrokerId(*id))
            .with_host(text(host.as_str()))
            .with_port(i32::from(*port))
            .with_error_code(error)
            .with_error_message(message);
        let mut coordinators = EncodedList::new(header);
        for key in request.coordinator_keys {
            self.push(&mut coordinators, coordinator.clone().with_key(key)).await;
        }
        coordinators.finish(|coordinators| FindCoordinatorResponse::default().with_coordinators(coordinators))
    }

    /// A new id for every plain idempotent producer, as in Kafka: what it had before needs no fencing.
    pub(super) async fn init_producer(
        self: &Rc<Self>,
        request: InitProducerIdRequest,
        _version: i16,
    ) -> InitProducerIdResponse {
        let refused =
            InitProducerIdResponse::default().with_producer_id(ProducerId(-1)).with_producer_epoch(-1);
        if request.transactional_id.is_some() {
            return refused.with_error_code(TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
        }
        match self.router().call_controller(NewProducer).await {
            Ok(id) => {
                InitProducerIdResponse::default().with_producer_id(ProducerId(id.0)).with_producer_epoch(0)
            }
            error => refused.with_error_code(outcome(Api::InitProducerId, &error).0),
        }
    }
}

fn supported_apis() -> Vec<ApiVersion> {
    let row = |row: &flumen_kafka::ApiRow| {
        ApiVersion::default()
            .with_api_key(row.key)
            .with_min_version(row.advertised_first())
            .with_max_version(*row.versions.end())
    };
    APIS.iter().map(row).collect()
}

/// Kafka's rule for the name and the version of a client's software: it stands in logs and metrics.
fn is_valid_software_name(word: &str) -> bool {
    let edge = |c: char| c.is_ascii_alphanumeric();
    word.starts_with(edge) && word.ends_with(edge) && word.chars().all(|c| edge(c) || c == '-' || c == '.')
}
