//! Tests of transactions on a simulated node, and their fixture. The cluster simulator covers failovers.

mod error_codes;
mod features;
mod fleets;
mod limits;
mod producer_state;
mod protocol;
pub mod requests;
mod skipped_offsets;

use crate::common::NativeClient;
use crate::common::kafka::KafkaClient;
use crate::security::authorization_kafka::probe::{call, probe};
use crate::security::authorization_kafka::requests::*;
use crate::security::fixture::{Secured, Setup, run};
use flumen_io::IoBackend;
use flumen_kafka::messages::fetch_response::PartitionData;
use flumen_model::batch::Batches;
use flumen_model::node::limits::Limits;
use flumen_model::records::Records;
use flumen_model::{Offset, RaftGroupId};
use kafka_protocol::protocol::Request;
use requests::Producer;
use std::fmt::Debug;
use std::rc::Rc;
use std::time::Duration;

const TIMEOUT_SECONDS: u64 = 60;

/// A node with the topic `t` of one partition.
struct Fixture {
    nodes: Rc<Secured>,
    kafka: KafkaClient,
    native: Rc<NativeClient>,
    partition: RaftGroupId,
}

fn on_node(settings: &'static [(&str, &str)], script: impl AsyncFnOnce(Fixture) + 'static) {
    let limits = Limits {
        idle_ms_max: 3_600_000,
        transactional_ids_max: 5,
        transactional_id_retention_ms: 100_000,
        ..Limits::simulation()
    };
    with_limits(limits, settings, script);
}

fn with_limits(
    limits: Limits,
    settings: &'static [(&str, &str)],
    script: impl AsyncFnOnce(Fixture) + 'static,
) {
    run(1, Setup { is_secured: false, limits, ..Setup::default() }, move |nodes| async move {
        let settings = [&[("retention.ms", "-1")], settings].concat();
        nodes.native_anonymous(1, 0).await.create_with("t", 1, &settings).await;
        script(Fixture::connect(nodes).await).await;
    });
}

/// The values of the batches that are no control batches.
fn values(batches: &[u8]) -> Vec<String> {
    let records = Batches::new(batches)
        .filter(|batch| !batch.is_control())
        .flat_map(|batch| Records::new(&batch, batch.payload()));
    records.map(|record| String::from_utf8_lossy(record.unwrap().value.unwrap()).into()).collect()
}

impl Fixture {
    async fn connect(nodes: Rc<Secured>) -> Fixture {
        let native = NativeClient::connect_to(&nodes.backend, nodes.native_address(1), 0).await;
        Fixture {
            kafka: nodes.kafka_anonymous(1).await,
            partition: native.groups("t").await[0],
            native,
            nodes,
        }
    }

    async fn restart(self) -> Fixture {
        self.nodes.kill(1);
        self.sleep(1).await;
        self.nodes.start(1);
        self.nodes.wait_ready().await;
        Fixture::connect(self.nodes).await
    }

    async fn sleep(&self, seconds: u64) {
        self.nodes.backend.sleep(Duration::from_secs(seconds)).await;
    }

    /// The error code of a request, or 0.
    async fn code(&self, version: i16, request: impl Request<Response: Debug>) -> i32 {
        probe(version, request).outcome(&self.kafka).await.first().copied().unwrap_or(0)
    }

    async fn producer(&self, name: &str) -> Producer {
        let response = call(&self.kafka, 4, &Producer::named(name).init()).await;
        assert_eq!(response.error_code, 0);
        Producer { id: response.producer_id.0, epoch: response.producer_epoch, ..Producer::named(name) }
    }

    async fn send(&self, producer: &Producer, value: &str) {
        assert_eq!(self.code(12, producer.produce("t", "key", value)).await, 0);
    }

    /// Ends a transaction without an epoch bump, and leaves time for its markers.
    async fn end(&self, producer: &Producer, commits: bool) {
        assert_eq!(self.code(3, producer.end(commits)).await, 0);
        self.nodes.backend.sleep(Duration::from_millis(50)).await;
    }

    async fn fetch(&self, isolation: i8, offset: u64, bytes_max: i32) -> PartitionData {
        let mut request = fetch(&["t"], 0).with_isolation_level(isolation).with_max_bytes(bytes_max);
        request.topics[0].partitions[0].fetch_offset = offset as i64;
        let response = call(&self.kafka, 12, &request).await.responses.remove(0).partitions.remove(0);
        assert_eq!(response.error_code, 0);
        response
    }

    /// The last stable offset and the high watermark.
    async fn ends(&self) -> [i64; 2] {
        let end = async |level| {
            call(&self.kafka, 7, &list_offsets("t").with_isolation_level(level)).await.topics[0].partitions[0]
                .offset
        };
        [end(1).await, end(0).await]
    }

    /// What a native client of the first release reads from an offset on.
    async fn committed(&self, from: u64) -> Vec<String> {
        let mut all = Vec::new();
        let mut offset = Offset(from);
        loop {
            let request = flumen_wire::FetchRequest {
                group: self.partition,
                offset,
                bytes_max: 30_000,
                wait_ms: 0,
                bytes_min: 0,
            };
            let batches = self.native.call(&request).await.unwrap().batches;
            let Some(last) = Batches::new(&batches).last() else { return all };
            offset = last.next_offset();
            all.extend(values(&batches));
        }
    }
}
