//! Clients that speak Kafka's protocol, on the topics that the native ones use too. What they see of a topic is told to
//! the oracle only when it is certain which life of its name they saw.

mod member;
mod membership;
mod producer;
mod reading;
mod session;

pub(crate) use member::{Member, Progress};
pub(crate) use membership::{consumer, is_unknown_member, must_rejoin, read_assignment};
pub(crate) use producer::KafkaProducer;

use crate::oracle::{PartitionKey, PartitionName};
use crate::sim::Shared;
use crate::transport::KafkaClient;
use bytes::Bytes;
use flumen_io::IoBackend;
use flumen_io::mem::MemBackend;
use flumen_kafka::messages::{MetadataRequest, MetadataResponse, TopicName};
use flumen_kafka::{Api, StrBytes};
use flumen_model::TopicId;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long an answer may take that waits for nothing.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A partition as Kafka's metadata name it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ResolvedPartition {
    key: PartitionKey,
    topic: TopicId,
}

/// All partitions that a node tells of.
#[derive(Clone, Debug, Default)]
struct Catalog {
    /// What there is, by name.
    names: Vec<PartitionName>,
    /// Where the life of the name is known for certain.
    resolved_by_name: BTreeMap<PartitionName, ResolvedPartition>,
}

impl Catalog {
    /// Asks for everything; creates nothing.
    async fn fetch(rpc: &mut KafkaClient, backend: &MemBackend, shared: &Shared) -> Option<Catalog> {
        let requested_at = backend.now().0;
        let request = MetadataRequest::default().with_topics(None).with_allow_auto_topic_creation(false);
        let response: MetadataResponse = rpc.request(Api::Metadata, &request, REQUEST_TIMEOUT).await?;
        let (mut catalog, now) = (Catalog::default(), backend.now().0);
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

    /// What there is, in words.
    fn in_words(&self) -> Bytes {
        format!("{:?}", self.names).into()
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_string())
}

fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}

/// What belongs to one topic, together, as requests have it.
fn by_topic<T>(parts: &[(PartitionName, T)]) -> impl Iterator<Item = &[(PartitionName, T)]> {
    parts.chunk_by(|one, next| one.0.0 == next.0.0)
}
