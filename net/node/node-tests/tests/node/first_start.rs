//! Tests of a node's first start: obstacles are reported before gigabytes are written, and an interrupted
//! start leaves no unused files behind.

use crate::common::*;
use flumen_io::mem::{MemMachine, MemWorld};
use flumen_io::{IoBackend, Listener, Machine};
use flumen_model::Code;
use flumen_node::{Handle, KafkaConfig, KafkaListener, Main, NodeConfig};
use flumen_simulated_node::mains;
use std::sync::Arc;
use std::time::Duration;

const KAFKA: &str = "127.0.0.1:9092";

fn with_kafka(shards: u16) -> NodeConfig {
    let kafka = KafkaConfig {
        listeners: vec![KafkaListener { listen: KAFKA.parse().unwrap(), advertised: None }],
        broker_per_core: false,
        auto_create_topics: true,
        default_partitions: 1,
    };
    NodeConfig { kafka: Some(kafka), ..config(shards) }
}

#[test]
fn a_port_in_use_is_reported_before_anything_is_written() {
    for taken in [NATIVE, KAFKA] {
        let world = MemWorld::new();
        let mut machine = MemMachine::new(world.clone(), 1);
        let seen = Arc::new(NodeEvents::default());
        let handle = Arc::new(Handle::new(1));
        let mut all: Vec<Main<MemHost>> = mains(&mut machine, 1, with_kafka(1), seen.clone(), handle);
        let observer = seen.clone();
        all.push(Box::new(move |backend: MemHost| {
            Box::pin(async move {
                let _listener = backend.listen(taken.parse().unwrap()).await.unwrap();
                while observer.failed.get().is_none() {
                    backend.sleep(Duration::from_millis(1)).await;
                }
            })
        }));
        machine.run(all).unwrap();
        let error = seen.failed.get().unwrap();
        assert_eq!(error.code, Code::Busy, "{error}");
        assert!(error.message.contains(&format!("failed to listen on {taken}")), "{error}");
        let files: Vec<_> = world.files().into_iter().filter(|(_, bytes)| *bytes > 0).collect();
        assert_eq!(files, []);
    }
}

#[test]
fn a_port_that_a_killed_node_still_has_is_waited_for() {
    for taken in [NATIVE, KAFKA] {
        let mut machine = MemMachine::new(MemWorld::new(), 1);
        let seen = Arc::new(NodeEvents::default());
        let handle = Arc::new(Handle::new(1));
        let mut all: Vec<Main<MemHost>> = mains(&mut machine, 1, with_kafka(1), seen.clone(), handle.clone());
        all.push(Box::new(move |backend: MemHost| {
            Box::pin(async move {
                let listener = backend.listen(taken.parse().unwrap()).await.unwrap();
                backend.sleep(Duration::from_millis(500)).await;
                listener.close();
                drop(listener);
                while seen.ready.get().is_none() && seen.failed.get().is_none() {
                    backend.sleep(Duration::from_millis(1)).await;
                }
                assert_eq!(seen.failed.get(), None, "{taken}");
                handle.stop();
            })
        }));
        machine.run(all).unwrap();
    }
}

#[test]
fn the_extra_shards_of_an_interrupted_format_are_removed_by_the_next() {
    let world = MemWorld::new();
    let mut machine = MemMachine::new(world.clone(), 1).stop_after_polls(400);
    let seen = Arc::new(NodeEvents::default());
    let handle = Arc::new(Handle::new(1));
    let all = mains(&mut machine, 1, config(4), seen.clone(), handle);
    machine.run(all).unwrap();
    let is_of = |shard: &str| world.files().iter().any(|(path, _)| path.starts_with(shard));
    assert!(seen.ready.get().is_none() && is_of("/data/shard-00"), "it was cut off in the middle");
    let more = (1..4).filter(|shard| is_of(&format!("/data/shard-0{shard}"))).count();
    assert!(more > 0, "there is something to remove");
    run_one(&world, 2, |backend| async move {
        let entries = backend.list_dir("/data".as_ref()).await.unwrap();
        let shards = entries.iter().filter(|path| path.to_string_lossy().contains("shard-"));
        assert_eq!(shards.count(), 1, "{entries:?}");
    });
}
