//! Kafka protocol clients, on the same topics as the native clients. They report to the oracle only when it
//! is certain which incarnation of a topic they saw.

mod member;
mod membership;
mod producer;
mod reading;
mod session;

pub(crate) use member::{Member, Progress};
pub(crate) use producer::KafkaProducer;

use crate::oracle::{PartitionKey, PartitionName};
use crate::sim::Shared;
use crate::transport::KafkaClient;
use crate::transport::kafka::{by_topic, text, topic_name};
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::mem::MemBackend;
use flumen_kafka::Api;
use flumen_kafka::messages::{MetadataRequest, MetadataResponse};
use flumen_model::TopicId;
use std::collections::BTreeMap;
use std::time::Duration;

/// The timeout of requests that do not wait on the server.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A partition's oracle key and topic id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ResolvedPartition {
    key: PartitionKey,
    topic: TopicId,
}

/// All partitions in the node's metadata.
#[derive(Clone, Debug, Default)]
struct Catalog {
    /// All partitions by name.
    names: Vec<PartitionName>,
    /// The partitions whose topic incarnation is certain.
    resolved_by_name: BTreeMap<PartitionName, ResolvedPartition>,
}

impl Catalog {
    /// Fetches the metadata of all topics, without auto-creation.
    async fn fetch(rpc: &mut KafkaClient, backend: &MemBackend, shared: &Shared) -> Option<Catalog> {
        let requested_at = backend.now().0;
        let request = MetadataRequest::default().with_topics(None).with_allow_auto_topic_creation(false);
        let response: MetadataResponse = rpc.request(Api::Metadata, &request, REQUEST_TIMEOUT).await?;
        let mut catalog = Catalog::default();
        let now = backend.now().0;
        let sim = shared.lock();
        for topic in response.topics {
            let Some(name) = topic.name.filter(|_| topic.error_code == 0) else { continue };
            for part in topic.partitions {
                let named = (name.as_str().to_string(), part.partition_index as u32);
                if let [key] = sim.oracle.topics.candidates(&named.0, named.1, requested_at, now)[..] {
                    catalog
                        .resolved_by_name
                        .insert(named.clone(), ResolvedPartition { key, topic: TopicId(topic.topic_id) });
                }
                catalog.names.push(named);
            }
        }
        catalog.names.sort();
        Some(catalog)
    }

    /// The partition names as text.
    fn as_text(&self) -> Bytes {
        format!("{:?}", self.names).into()
    }
}
