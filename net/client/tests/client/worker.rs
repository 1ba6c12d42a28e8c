//! Tests of the worker's core against the fake node.

use crate::node::Node;
use crate::world::World;
use flumen_client::core::session::Engine;
use flumen_client::core::worker::WorkerEngine;
use flumen_client::model::NodeId;
use flumen_client::wire::{NodeRoute, VERSION_MAX};
use flumen_client::{Settings, WorkerSettings};

#[test]
fn a_worker_that_loses_its_leader_reconnects_for_forwarding() {
    let mut engine = WorkerEngine::new(Settings::default(), "q", 1, WorkerSettings::default()).unwrap();
    engine.session().set_servers(&"server:1".parse().unwrap());
    let mut world = World::new(engine, Node::new(1).with_topic("q", 1), 1);
    world.node.version_max = VERSION_MAX;
    world.node.leader = Some(NodeRoute { node: NodeId(2), host: "leader".into(), port: 1 });
    let run = |world: &mut World<WorkerEngine>, milliseconds| {
        for _ in 0..milliseconds {
            world.engine.next_record();
            world.round();
        }
    };
    run(&mut world, 100);
    assert_eq!(world.connections, 2);
    world.unreachable = Some("leader:1");
    run(&mut world, 20_000);
    assert!(world.connections > 2);
}
