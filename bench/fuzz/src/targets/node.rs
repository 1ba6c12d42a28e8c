//! Target that sends mutated Kafka requests to a whole node, so that every request that decodes reaches its
//! handler. A second client must still be served.

use crate::mutate::mutated;
use bytes::BytesMut;
use flumen_io::local::timeout;
use flumen_io::mem::{MemBackend, MemMachine, MemStream, MemWorld};
use flumen_io::rng::Rng;
use flumen_io::{IoBackend, Machine, Read, Stream};
use flumen_kafka::client::next_response;
use flumen_kafka::examples::{example, frame};
use flumen_kafka::{APIS, Api, Header};
use flumen_model::Error;
use flumen_model::node::limits::Limits;
use flumen_model::node::topic::TopicSettings;
use flumen_node::{Handle, KafkaConfig, KafkaListener, Listening, Main, NodeConfig, Observer};
use flumen_simulated_node::mains;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The maximum number of requests in one input.
const REQUESTS_MAX: usize = 4;
/// Variants tried per request, derived from the input: starting a node costs more than serving a request.
const VARIANTS: usize = 32;
/// Some requests are long polls; the client abandons a request after this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(200);

/// The node's Kafka address once it listens, or the error that stopped it.
#[derive(Default)]
struct StartObserver(OnceLock<Result<SocketAddr, Error>>);

impl Observer for StartObserver {
    fn formatting(&self, _: u64, _: u64) {}

    fn ready(&self, listening: Listening) {
        let _ = self.0.set(Ok(listening.kafka[0]));
    }

    fn failed(&self, error: Error) {
        let _ = self.0.set(Err(error));
    }
}

/// Sends the input as consecutive requests on one connection. Each consists of API, version, a two-byte
/// length and a body, which is sent both unchanged and mutated.
pub(super) fn kafka_node(data: &[u8]) {
    let requests = requests(data);
    let mut machine = MemMachine::new(MemWorld::new(), 1);
    let observer = Arc::new(StartObserver::default());
    let handle = Arc::new(Handle::new(1));
    let mut all: Vec<Main<MemBackend>> = mains(&mut machine, 1, config(), observer.clone(), handle.clone());
    let fuzzing_client = async move |backend: MemBackend| {
        let node = loop {
            match observer.0.get() {
                Some(node) => break node.clone().expect("the node starts"),
                None => backend.sleep(Duration::from_millis(1)).await,
            }
        };
        let metadata = Header { api: Api::Metadata, version: 9, correlation: 1 };
        let probe = frame(metadata, &example(metadata));
        let bystander = backend.connect(node).await.expect("the node listens");
        assert!(gets_response(&backend, &bystander, &probe).await, "the example topics are created");
        let mut stream = backend.connect(node).await.expect("the node listens");
        for request in requests {
            if !gets_response(&backend, &stream, &request).await {
                stream = backend.connect(node).await.expect("the node still listens");
            }
        }
        assert!(gets_response(&backend, &bystander, &probe).await, "other clients are still served");
        handle.stop();
    };
    all.push(Box::new(move |backend| Box::pin(fuzzing_client(backend))));
    machine.run(all).expect("the node stops on request");
}

fn config() -> NodeConfig {
    let listen = SocketAddr::from(([127, 0, 0, 1], 9092));
    let kafka = KafkaConfig {
        listeners: vec![KafkaListener { listen, advertised: None }],
        broker_per_core: false,
        auto_create_topics: true,
        default_partitions: 6,
    };
    NodeConfig {
        data: "/data".into(),
        require_existing: false,
        native: SocketAddr::from(([127, 0, 0, 1], 9644)),
        kafka: Some(kafka),
        cluster: None,
        security: None,
        shards: 1,
        limits: Limits::simulation(),
        topic_defaults: TopicSettings::default(),
        version: "fuzz",
    }
}

fn requests(mut data: &[u8]) -> Vec<Vec<u8>> {
    let mut rng = Rng::new(u64::from(crc32c::crc32c(data)));
    let mut requests = Vec::new();
    while let [api, version, high, low, rest @ ..] = data
        && requests.len() < REQUESTS_MAX * VARIANTS
    {
        let row = &APIS[usize::from(*api) % APIS.len()];
        let versions = row.versions.end() - row.versions.start() + 1;
        let version = row.versions.start() + i16::from(*version) % versions;
        let (body, next) = rest.split_at(usize::from(u16::from_be_bytes([*high, *low])).min(rest.len()));
        let header = Header { api: row.api, version, correlation: 2 };
        requests.push(frame(header, body));
        let known = [body.to_vec()];
        requests.extend((1..VARIANTS).map(|_| frame(header, &mutated(&known, &mut rng))));
        data = next;
    }
    requests
}

/// Whether a response arrives before the connection closes or the timeout expires.
async fn gets_response(backend: &MemBackend, stream: &MemStream, request: &[u8]) -> bool {
    let response = async {
        stream.write(vec![request.to_vec().into()]).await.0.ok()?;
        let mut received = BytesMut::with_capacity(64 * 1024);
        loop {
            if let Some(response) = next_response(&mut received) {
                return Some(response);
            }
            received.reserve(64 * 1024);
            let (read, buf) = stream.read(received).await;
            received = buf;
            if !matches!(read, Ok(Read::Bytes(_))) {
                return None;
            }
        }
    };
    matches!(timeout(backend, RESPONSE_TIMEOUT, response).await, Ok(Some(_)))
}
