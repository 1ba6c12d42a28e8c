//! Tests of live settings on simulated nodes. Other brokers have reported a value without using it, so most
//! check its effect.

use crate::activity::activity;
use crate::common::NativeClient;
use crate::security::authorization_kafka::probe::{call, probe};
use crate::security::authorization_kafka::requests::{alter_configs, describe_configs, set_config};
use crate::security::fixture::{Secured, Setup, run};
use crate::transactions::requests::Producer;
use flumen_io::IoBackend;
use flumen_model::{Code, NodeId, Result};
use flumen_wire::PingRequest;
use flumen_wire::node::ChangeSettingsRequest;
use std::time::Duration;

const BROKER: i8 = 4;
const LOGGER: i8 = 8;
const IDLE: &str = "limits.idle_ms_max";

fn on_nodes(nodes: u32, script: impl AsyncFnOnce(&Secured) + 'static) {
    run(1, Setup { nodes, is_secured: false, ..Setup::default() }, move |nodes| async move {
        script(&nodes).await
    });
}

pub async fn set(client: &NativeClient, node: Option<u32>, pairs: &[(&str, &str)]) -> Result<()> {
    let set = pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    client
        .call_node(&ChangeSettingsRequest { node: node.map(NodeId), set, unset: Vec::new() })
        .await
        .map(drop)
}

async fn sleep(nodes: &Secured, seconds: u64) {
    nodes.backend.sleep(Duration::from_secs(seconds)).await;
}

/// Whether each node closes a connection that is idle for 15 seconds.
async fn closes_idle(nodes: &Secured) -> Vec<bool> {
    let mut closed = Vec::new();
    for id in nodes.alive() {
        let client = nodes.native_anonymous(id, 1).await;
        sleep(nodes, 15).await;
        closed.push(client.try_call(&PingRequest {}).await.is_none());
    }
    closed
}

#[test]
fn a_change_reaches_a_node_that_was_down_survives_a_power_loss_and_can_be_removed() {
    on_nodes(3, async |nodes| {
        nodes.kill(3);
        sleep(nodes, 10).await;
        let client = nodes.native_anonymous(1, 0).await;
        set(&client, Some(2), &[(IDLE, "1m")]).await.unwrap();
        set(&client, None, &[(IDLE, "10s")]).await.unwrap();
        assert_eq!(closes_idle(nodes).await, [true, false]);
        (1..=2).for_each(|id| nodes.machine(id).cut_power());
        sleep(nodes, 1).await;
        (1..=3).for_each(|id| nodes.start(id));
        nodes.wait_ready().await;
        assert_eq!(closes_idle(nodes).await, [true, false, true]);
        let unset = ChangeSettingsRequest { node: None, set: Vec::new(), unset: vec![IDLE.into()] };
        nodes.native_anonymous(3, 0).await.call_node(&unset).await.unwrap();
        assert_eq!(closes_idle(nodes).await, [false; 3]);
    });
}

#[test]
fn a_bad_request_changes_nothing_and_names_the_cause() {
    on_nodes(1, async |nodes| {
        let client = nodes.native_anonymous(1, 0).await;
        for (node, bad, cause) in [
            (None, ("log_level", "loud"), "log_level cannot be"),
            (None, ("topic.retention.ms", "1"), "is not a live setting"),
            (None, ("connections.max.idle.ms", "20s"), "appears twice"),
            (Some(7), ("log_level", "info"), "no node 7"),
        ] {
            let error = set(&client, node, &[(IDLE, "10s"), bad]).await.unwrap_err();
            assert!(error.message.contains(cause), "{error}");
        }
        assert_eq!(closes_idle(nodes).await, [false]);
    });
}

#[test]
fn kafkas_tools_see_each_level_under_their_own_names() {
    const KEY: &str = "transaction.max.timeout.ms";
    on_nodes(1, async |nodes| {
        let kafka = nodes.kafka_anonymous(1).await;
        let levels = async |kind, of, key: &str| {
            let configs = call(&kafka, 4, &describe_configs(kind, of).with_include_synonyms(true))
                .await
                .results
                .remove(0)
                .configs;
            let synonyms = configs
                .into_iter()
                .filter(|config| config.name.as_str() == key)
                .flat_map(|config| config.synonyms);
            Vec::from_iter(synonyms.map(|one| format!("{} {}", one.source, one.value.unwrap().as_str())))
        };
        for request in [
            set_config(BROKER, "", KEY, "5000"),
            set_config(BROKER, "1", KEY, "7200000"),
            set_config(BROKER, "1", KEY, "9999").with_validate_only(true),
            set_config(LOGGER, "1", "root", "DEBUG"),
        ] {
            assert_eq!(probe(1, request).outcome(&kafka).await, [0; 0]);
        }
        assert_eq!(levels(BROKER, "1", KEY).await, ["2 7200000", "3 5000", "5 900000"]);
        assert_eq!(
            [levels(BROKER, "", KEY).await, levels(LOGGER, "1", "root").await],
            [["3 5000"], ["6 DEBUG"]]
        );
        let hour = Producer::named("a").init().with_transaction_timeout_ms(3_600_000);
        assert_eq!(call(&kafka, 4, &hour).await.error_code, 0);
        call(&kafka, 2, &alter_configs(BROKER, "1").with_validate_only(false)).await;
        assert_eq!(call(&kafka, 4, &hour).await.error_code, 50);
        assert_eq!(activity(nodes, 1).await.shards[1].settings["log_level"].source, "local");
    });
}

#[test]
fn an_isolated_node_does_not_confirm_a_change() {
    on_nodes(3, async |nodes| {
        let client = nodes.native_anonymous(1, 0).await;
        nodes.isolate(1);
        let code = set(&client, None, &[(IDLE, "10s")]).await.unwrap_err().code;
        assert!(matches!(code, Code::NotReady | Code::Timeout | Code::NotLeader), "{code:?}");
        assert_eq!(closes_idle(nodes).await, [false; 3]);
    });
}
