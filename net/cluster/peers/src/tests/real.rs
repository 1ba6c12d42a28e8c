//! A test of links over real loopback sockets.

use super::*;
use flumen_io::executor::{CoreBackend, CoreConfig, DsyncMethod, cpus_allowed};
use flumen_io::plain_backend::PlainMachine;

#[test]
fn two_nodes_connect_over_loopback_and_reconnect_after_a_restart() {
    let cpus = cpus_allowed().expect("some");
    let config = CoreConfig { cpus, spin: Duration::ZERO, dsync: DsyncMethod::ODsync, read_only: false };
    let main = |backend: CoreBackend| async move {
        let mut nodes = cluster(&backend, 2).await;
        let data = batch(3 << 20);
        let message = message(1, 1, 0, &[(1, data.clone())]);
        nodes[0].send(&nodes[1], [message.clone(), heartbeat(1)]);
        until(&backend, "both messages arrive", || nodes[1].recorder.messages.borrow().len() == 2).await;
        assert!(nodes[1].recorder.messages.borrow().iter().any(|(_, received)| *received == message));

        nodes[1].close();
        until(&backend, "the end is noticed", || nodes[0].recorder.disconnects.get() > 0).await;
        nodes[1] = Node::start(&backend, identity(2), secret("shared")).await;
        share_members(&nodes);
        until(&backend, "it is found again", || {
            nodes[0].send(&nodes[1], [heartbeat(2)]);
            !nodes[1].recorder.messages.borrow().is_empty()
        })
        .await;
        nodes.iter().for_each(Node::close);
        backend.sleep(Duration::from_millis(50)).await;
    };
    PlainMachine::new(config).run(vec![main]).expect("it ends");
}
