//! A template for multi-machine tests: a node on each of three machines, clients outside them, seeded faults,
//! a durability check at each ack, and a time limit for recovery after the faults. The node here is a tiny
//! server; for a real one, pass `flumen_simulated_node::mains` to `start`.

use super::{BLOCK, PORT, ms, open, receive, start, three, write};
use crate::local::timeout;
use crate::mem::{
    ClusterMachine, DiskTrigger, Faults, Link, MemBackend, MemCluster, MemFile, MemProcess, MemStream, Rate,
};
use crate::{Durability, IoBackend, Listener, Read, Stream};
use bytes::{Bytes, BytesMut};
use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// The time allowed from the end of all faults to a machine's next ack.
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(5);

/// Stores each received byte in its own block, and echoes it once it is durable.
async fn node(backend: MemBackend) {
    let file = open(&backend, "/log").await;
    let listener = backend.listen(([0, 0, 0, 0], PORT).into()).await.unwrap();
    while let Ok(stream) = listener.accept().await {
        drop(backend.spawn(serve(backend.clone(), file.clone(), stream)));
    }
}

async fn serve(backend: MemBackend, file: MemFile, stream: MemStream) {
    while let (Ok(Read::Bytes(1)), byte) = stream.read(BytesMut::with_capacity(1)).await {
        let written = write(&backend, &file, u64::from(byte[0]), byte[0], Durability::Durable).await;
        if written.is_err() || stream.write(vec![byte.freeze()]).await.0.is_err() {
            return;
        }
    }
}

/// A machine, its current process, and the last byte that it acked.
struct Node {
    machine: ClusterMachine,
    process: RefCell<MemProcess>,
    acked: Cell<u8>,
}

impl Node {
    /// Checks that an acked byte is durable at this moment.
    fn check_ack(&self, byte: u8) {
        let disk = self.machine.world();
        let at = u64::from(byte) * BLOCK;
        let name = self.machine.name();
        assert!(
            disk.is_durable("/log", at..at + BLOCK).unwrap(),
            "{name} acked {byte}, which is not durable"
        );
        assert_eq!(disk.read_range("/log", at..at + 1).unwrap(), [byte], "{name} acked something else");
    }
}

/// Sends one byte at a time and retries each until it is acked, reconnecting as needed.
async fn client(backend: MemBackend, node: Rc<Node>) {
    while node.acked.get() < u8::MAX {
        let Ok(stream) = backend.connect(node.machine.address(PORT)).await else {
            backend.sleep(ms(20)).await;
            continue;
        };
        while let Some(byte) = node.acked.get().checked_add(1) {
            if !matches!(timeout(&backend, ms(300), ask(&stream, byte)).await, Ok(Ok(true))) {
                break;
            }
            node.check_ack(byte);
            node.acked.set(byte);
            backend.sleep(ms(10)).await;
        }
    }
}

async fn ask(stream: &MemStream, byte: u8) -> io::Result<bool> {
    stream.write(vec![Bytes::copy_from_slice(&[byte])]).await.0?;
    Ok(receive(stream, 1).await? == [byte])
}

/// Injects one random fault.
fn inject_fault(backend: &MemBackend, cluster: &MemCluster, nodes: &[Rc<Node>]) {
    let draw = |end: usize| (backend.entropy() % end as u64) as usize;
    let place = draw(nodes.len());
    let node = &nodes[place];
    let other = &nodes[(place + 1) % nodes.len()];
    let machine = &node.machine;
    let process = node.process.borrow();
    match draw(10) {
        0 => process.kill(),
        1 => machine.cut_power(),
        2 => process.kill_at_change(DiskTrigger {
            path: "/log".into(),
            changes: 1 + draw(5) as u64,
            polls: draw(3) as u64,
        }),
        3 => process.pause(),
        4 => cluster.isolate(machine),
        5 => cluster.set_link(machine, &other.machine, Link::CUT),
        6 => cluster.set_links(
            &cluster.outside(),
            machine,
            Link { delay: ms(30), spread: ms(30), ..Link::default() },
        ),
        7 => machine.world().hang_disk(ms(400)),
        8 => {
            let mut faults = Faults::default();
            faults.disk.slow = Rate::per_million(200_000).on(&["/log"]);
            faults.disk.slow_max = ms(200);
            machine.world().set_faults(faults);
        }
        _ => cluster.reset_connections(&cluster.outside(), machine),
    }
}

/// Restarts the node on the same disk whenever it exits.
async fn keep_running(backend: MemBackend, node: Rc<Node>) {
    loop {
        let process = node.process.borrow().clone();
        process.ended().await;
        backend.sleep(ms(50)).await;
        node.process.replace(start(&node.machine, self::node));
    }
}

/// Ends all faults.
fn heal(cluster: &MemCluster, nodes: &[Rc<Node>]) {
    cluster.heal_links();
    for node in nodes {
        node.machine.world().set_faults(Faults::default());
        node.process.borrow().resume();
    }
}

async fn script(backend: MemBackend, cluster: MemCluster, machines: [ClusterMachine; 3]) {
    let nodes = machines.map(|machine| {
        let process = RefCell::new(start(&machine, node));
        Rc::new(Node { machine, process, acked: Cell::new(0) })
    });
    for node in &nodes {
        drop(backend.spawn(client(backend.clone(), Rc::clone(node))));
        drop(backend.spawn(keep_running(backend.clone(), Rc::clone(node))));
    }
    for _ in 0..10 {
        backend.sleep(ms(backend.entropy() % 200)).await;
        inject_fault(&backend, &cluster, &nodes);
    }

    heal(&cluster, &nodes);
    let before = nodes.each_ref().map(|node| node.acked.get());
    let is_well =
        || nodes.iter().zip(before).all(|(node, before)| node.acked.get() > before.min(u8::MAX - 1));
    assert!(
        cluster.until(RECOVERY_TIME_MAX, is_well).await,
        "a node has not recovered after {RECOVERY_TIME_MAX:?}"
    );
    for node in &nodes {
        (1..=node.acked.get()).for_each(|byte| node.check_ack(byte));
    }
}

/// Prints the seed and the last events if a check panics.
struct PrintLogOnPanic {
    seed: u64,
    cluster: MemCluster,
}

impl Drop for PrintLogOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("seed {}, at its end:\n{}", self.seed, self.cluster.take_event_log().join("\n"));
        }
    }
}

#[test]
fn three_machines_keep_acked_data_and_recover() {
    for seed in 0..100 {
        let cluster = MemCluster::new();
        cluster.set_event_log(true);
        let machines = three(&cluster);
        let shared = cluster.clone();
        let _last = PrintLogOnPanic { seed, cluster: cluster.clone() };
        cluster
            .run(seed, move |backend| script(backend, shared, machines))
            .unwrap_or_else(|e| panic!("seed {seed}: {e}"));
    }
}
