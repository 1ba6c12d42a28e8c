//! A whole node, and a stranger who speaks Kafka's protocol: what can be decoded reaches its handler. Somebody else must be
//! served all the while.

use crate::chance::Chance;
use crate::mutate::mutated;
use bytes::BytesMut;
use flumen_io::local::timeout;
use flumen_io::mem::{MemBackend, MemMachine, MemStream, MemWorld};
use flumen_io::{IoBackend, Machine, Read, Stream};
use flumen_kafka::client::next_response;
use flumen_kafka::examples::{example, frame};
use flumen_kafka::{APIS, Api, Header};
use flumen_model::Error;
use flumen_model::node::limits::Limits;
use flumen_model::node::topic::TopicSettings;
use flumen_node::simulated::mains;
use flumen_node::{Handle, KafkaConfig, KafkaListener, Listening, Main, NodeConfig, Observer};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Requests of one input.
const REQUESTS_MAX: usize = 4;
/// So many forms of each are tried, which follow from the input: a node takes longer to start than to answer.
const VARIANTS: usize = 32;
/// Some are asked to wait; whoever waits longer is left alone.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(200);

/// Where the node listens, once it does, or why it has ended.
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

/// Requests one behind the other on one connection: each is API, version, two bytes of length, and a body, which comes as
/// it is and in other forms.
pub(super) fn kafka_node(data: &[u8]) {
    let requests = requests(data);
    let mut machine = MemMachine::new(MemWorld::new(), 1);
    let (observer, handle) = (Arc::new(StartObserver::default()), Arc::new(Handle::new(1)));
    let mut all: Vec<Main<MemBackend>> = mains(&mut machine, 1, config(), observer.clone(), handle.clone());
    let fuzzing_client = async move |backend: MemBackend| {
        let node = loop {
            match observer.0.get() {
                Some(node) => break node.clone().expect("it starts"),
                None => backend.sleep(Duration::from_millis(1)).await,
            }
        };
        let metadata = Header { api: Api::Metadata, version: 9, correlation: 1 };
        let probe = frame(metadata, &example(metadata));
        let bystander = backend.connect(node).await.expect("it listens");
        assert!(gets_response(&backend, &bystander, &probe).await, "the topics of the examples are made");
        let mut stream = backend.connect(node).await.expect("it listens");
        for request in requests {
            if !gets_response(&backend, &stream, &request).await {
                stream = backend.connect(node).await.expect("it listens still");
            }
        }
        assert!(gets_response(&backend, &bystander, &probe).await, "others are served");
        handle.stop();
    };
    all.push(Box::new(move |backend| Box::pin(fuzzing_client(backend))));
    machine.run(all).expect("the node ends when it is told to");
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
        shards: 1,
        limits: Limits::simulation(),
        topic_defaults: TopicSettings::default(),
        version: "fuzz",
    }
}

fn requests(mut data: &[u8]) -> Vec<Vec<u8>> {
    let mut rng = Chance::new(u64::from(crc32c::crc32c(data)), "forms");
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

/// Whether an answer comes before the connection ends or the patience.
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
