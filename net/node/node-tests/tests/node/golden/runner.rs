//! Runs a node or `check` on a golden directory on the simulated machine. Each run ends before the next
//! begins.

use super::DATA;
use crate::common::{MemHost, NodeEvents, config};
use flumen_io::mem::{MemMachine, MemWorld};
use flumen_io::{IoBackend, Machine};
use flumen_model::node::limits::Limits;
use flumen_node::check::Report;
use flumen_node::{Handle, NodeConfig};
use flumen_simulated_node as simulated;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Cores of a node that runs here; one more is the client's.
const CORES: usize = 1;

fn machine(world: &MemWorld) -> MemMachine {
    MemMachine::new(world.clone(), 5)
}

/// What `check` finds.
pub fn checked(world: &MemWorld) -> Report {
    simulated::check(machine(world), DATA.into(), Limits::simulation()).expect("it is readable")
}

/// Runs a node on the directory, which must be there, with a client beside it; the node is stopped cleanly
/// when the client returns.
pub fn serve<T: Send + 'static, F: Future<Output = T> + 'static>(
    world: &MemWorld,
    client: impl FnOnce(MemHost, SocketAddr) -> F + Send + 'static,
) -> T {
    let config = NodeConfig { require_existing: true, version: "golden", ..config(1) };
    let mut machine = machine(world);
    let seen = Arc::new(NodeEvents::default());
    let handle = Arc::new(Handle::new(CORES));
    let told: Arc<Mutex<Option<T>>> = Arc::default();
    let observer = seen.clone();
    let stop = handle.clone();
    let tell = told.clone();
    let mut all = simulated::mains(&mut machine, CORES, config, seen.clone(), handle);
    all.push(Box::new(move |backend: MemHost| {
        Box::pin(async move {
            let native = ready(&backend, &observer).await;
            let value = client(backend, native).await;
            *tell.lock().unwrap() = Some(value);
            stop.stop();
        })
    }));
    machine.run(all).expect("the machine runs to its end");
    assert_eq!(seen.failed.get(), None, "the node failed");
    told.lock().unwrap().take().expect("the client returned")
}

async fn ready(backend: &MemHost, seen: &NodeEvents) -> SocketAddr {
    loop {
        assert_eq!(seen.failed.get(), None, "the node does not start");
        match seen.ready.get() {
            Some(native) => return *native,
            None => backend.sleep(Duration::from_millis(1)).await,
        }
    }
}
