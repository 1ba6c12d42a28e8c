//! Tests of links on a healthy network: ordering, both directions, other cores, replaced members, and
//! shutdown.

use super::*;
use crate::Heartbeat;
use flumen_io::{Receiver, Sender};
use flumen_model::node::limits::PEER_KEEPALIVE_MS;
use std::pin::Pin;

#[test]
fn messages_arrive_intact_and_in_order_with_their_raft_groups() {
    run(1, |backend| async move {
        let nodes = cluster(&backend, 2).await;
        let [one, two] = &nodes[..] else { panic!("two") };
        for index in 1..=300 {
            let data = Bytes::from(vec![index as u8; index as usize * 50]);
            one.links.send(two.id, SHARD, RaftGroupId(index % 3), [append(index, data)]);
            if index % 50 == 0 {
                backend.sleep(Duration::from_millis(1)).await;
            }
        }
        two.send(one, [heartbeat(9)]);
        until(&backend, "all messages arrive", || {
            two.recorder.indexes().len() == 300 && !one.recorder.messages.borrow().is_empty()
        })
        .await;
        assert!(two.recorder.indexes().into_iter().eq(1..=300));
        for (raft_group, message) in two.recorder.messages.borrow().iter() {
            let entry = message.entries().next().expect("one");
            assert_eq!((raft_group.0, entry.data.len() as u64), (entry.index.0 % 3, entry.index.0 * 50));
            assert!(entry.data.iter().all(|byte| *byte == entry.index.0 as u8));
        }
        assert_eq!((one.recorder.disconnects.get(), two.recorder.disconnects.get()), (0, 0));
    });
}

#[test]
fn a_quiet_link_stays_open_and_an_idle_one_closes() {
    run(2, |backend| async move {
        let nodes = cluster(&backend, 2).await;
        let [one, two] = &nodes[..] else { panic!("two") };
        for beat in 1..=5 {
            one.send(two, [heartbeat(beat)]);
            backend.sleep(Duration::from_secs(20)).await;
            assert_eq!(two.recorder.messages.borrow().len() as u64, beat);
        }
        assert!(Rc::strong_count(&two.links) > 2, "a connection is served");
        backend.sleep(Duration::from_secs(100)).await;
        assert_eq!(Rc::strong_count(&two.links), 2, "the listener's reference and this one");
        one.send(two, [heartbeat(6)]);
        until(&backend, "it is opened again", || two.recorder.messages.borrow().len() == 6).await;
        assert_eq!(one.recorder.disconnects.get(), 0, "none of it is a fault");
        backend.sleep(Duration::from_secs(100)).await;
        one.close();
        backend.sleep(Duration::from_millis(1)).await;
        assert_eq!(Rc::strong_count(&one.links), 2, "nor does it leave a task");
    });
}

#[test]
fn a_process_exit_is_reported_at_once_but_not_while_the_node_has_a_connection() {
    run(4, |backend| async move {
        let nodes = cluster(&backend, 2).await;
        let [one, two] = &nodes[..] else { panic!("two") };
        let speak = async || {
            let received = |node: &Node<_>| node.recorder.messages.borrow().len();
            let before = (received(one), received(two));
            while received(one) == before.0 || received(two) == before.1 {
                // A link drops messages during backoff.
                one.send(two, [heartbeat(1)]);
                two.send(one, [heartbeat(1)]);
                backend.sleep(Duration::from_millis(20)).await;
            }
        };
        speak().await;
        // Like a firewall that starts to refuse connections to a live node.
        let (id, member) = two.as_member();
        let refused = SocketAddr::new(member.addresses[0].ip(), 1);
        one.roster.set_members([(id, Member { addresses: vec![refused], ..member })]);
        until(&backend, "its address is tried in vain", || one.recorder.disconnects.get() > 3).await;
        assert!(one.recorder.ended.borrow().is_empty(), "its own connection is still there");
        share_members(&nodes);
        speak().await;
        // Only a link that was stable for a while reconnects immediately.
        backend.sleep(Duration::from_secs(2)).await;
        let began = backend.now();
        two.close();
        until(&backend, "the exit is reported", || *one.recorder.ended.borrow() == [id]).await;
        let took = backend.now().since(began);
        // After a clean shutdown, a node closes its inbound connections at the next keepalive.
        assert!(took < Duration::from_millis(PEER_KEEPALIVE_MS + 100), "{took:?}");
    });
}

#[test]
fn a_link_tries_every_address_and_only_a_refusal_at_the_working_one_means_that_the_node_has_ended() {
    run(4, |backend| async move {
        let nodes = cluster(&backend, 3).await;
        let [one, two, three] = &nodes[..] else { panic!("three") };
        let (id, mut member) = two.as_member();
        let refused = SocketAddr::new(member.addresses[0].ip(), 1);
        member.addresses.splice(..0, [refused, three.listener.address()]);
        one.roster.set_members([(id, member)]);
        let is_delivered = || {
            one.send(two, [heartbeat(1)]);
            !two.recorder.messages.borrow().is_empty()
        };
        until(&backend, "the last address is used", is_delivered).await;
        assert!(one.recorder.ended.borrow().is_empty() && three.recorder.messages.borrow().is_empty());
        two.close();
        until(&backend, "the end is reported", || *one.recorder.ended.borrow() == [id]).await;
    });
}

#[test]
fn a_connection_goes_to_the_core_of_its_target_shard() {
    let mut machine = MemMachine::new(MemWorld::new(), 3);
    let (to_core, from_listener) = machine.channel(8);
    let (done, wait) = machine.channel::<()>(1);
    let me = identity(1);
    let at_listener = move |backend: MemBackend| -> Pin<Box<dyn Future<Output = ()>>> {
        Box::pin(async move {
            let to_core = Rc::new(backend.sender(to_core).await);
            let wait = backend.receiver(wait).await;
            let roster = Rc::new(Roster::new(me, None));
            let send = move |handoff| assert!(to_core.try_send(handoff).is_ok());
            let listener =
                PeerListener::open(backend.clone(), roster.clone(), LOOPBACK, send).await.expect("free");
            drop(backend.spawn(listener.clone().run()));
            let member = Member {
                directory: me.directory,
                is_replacement: false,
                addresses: vec![listener.address()],
            };
            roster.set_members([(NodeId(1), member)]);
            let links = Links::new(backend.clone(), roster, Rc::new(Recorder::default()));
            links.send(NodeId(1), ShardId(1), RAFT_GROUP, [append(1, Bytes::from_static(b"over there"))]);
            wait.recv().await;
        })
    };
    let at_shard = move |backend: MemBackend| -> Pin<Box<dyn Future<Output = ()>>> {
        Box::pin(async move {
            let from_listener = backend.receiver(from_listener).await;
            let done = backend.sender(done).await;
            let roster = Rc::new(Roster::new(me, None));
            let ears = Rc::new(Recorder::default());
            roster.set_members([(
                NodeId(1),
                Member { directory: me.directory, is_replacement: false, addresses: vec![LOOPBACK] },
            )]);
            let links = Links::new(backend.clone(), roster, ears.clone());
            let handoff: crate::Handoff<_> = from_listener.recv().await.expect("a connection");
            assert_eq!(handoff.shard, ShardId(1));
            links.serve(handoff);
            until(&backend, "the message arrives on that core", || ears.indexes() == [1]).await;
            done.send(()).await.expect("the listener's core is waiting");
        })
    };
    type Main = Box<dyn FnOnce(MemBackend) -> Pin<Box<dyn Future<Output = ()>>> + Send>;
    machine.run(vec![Box::new(at_listener) as Main, Box::new(at_shard)]).expect("it ends");
}

#[test]
fn a_replaced_member_is_disconnected_in_both_directions() {
    run(4, |backend| async move {
        let nodes = cluster(&backend, 2).await;
        let [one, two] = &nodes[..] else { panic!("two") };
        one.send(two, [heartbeat(1)]);
        until(&backend, "messages flow", || two.recorder.messages.borrow().len() == 1).await;
        // Node 1 has lost its disk, and the cluster has assigned its id to another directory.
        let (id, member) = one.as_member();
        two.roster
            .set_members([(id, Member { directory: Uuid::from_u128(0xdd), ..member }), two.as_member()]);
        until(&backend, "the old one is shut out", || one.recorder.disconnects.get() > 0).await;
        let before = two.recorder.messages.borrow().len();
        for _ in 0..100 {
            one.send(two, [heartbeat(2)]);
            two.send(one, [heartbeat(3)]);
            backend.sleep(Duration::from_millis(50)).await;
        }
        assert_eq!((two.recorder.messages.borrow().len(), one.recorder.messages.borrow().len()), (before, 0));
    });
}

#[test]
fn closed_links_flush_their_queue_and_send_nothing_more() {
    run(5, |backend| async move {
        let nodes = cluster(&backend, 2).await;
        let [one, two] = &nodes[..] else { panic!("two") };
        one.send(two, [heartbeat(1)]);
        until(&backend, "messages flow", || two.recorder.messages.borrow().len() == 1).await;
        // A leader that shuts down transfers leadership first, so its last messages must arrive.
        (1..=40).for_each(|index| one.send(two, [append(index, Bytes::from(vec![0; 100_000]))]));
        one.close();
        one.send(two, [heartbeat(1)]);
        backend.sleep(Duration::from_secs(5)).await;
        assert!(two.recorder.indexes().into_iter().eq(1..=40), "what was sent before the end arrives");
        assert_eq!(
            (two.recorder.messages.borrow().len(), one.recorder.disconnects.get()),
            (41, 0),
            "and nothing behind it"
        );
        assert_eq!(Rc::strong_count(&one.links), 2, "the listener's reference and this one: no task is left");
    });
}

#[test]
fn a_shard_with_few_links_keeps_an_idle_one_open() {
    run(2, |backend| async move {
        let nodes = cluster(&backend, 2).await;
        nodes[0].links.keep_idle_links_open();
        nodes[0].send(&nodes[1], [heartbeat(1)]);
        backend.sleep(Duration::from_secs(200)).await;
        assert!(nodes[1].links.has_inbound_from(nodes[0].id));
    });
}

#[test]
fn a_node_heartbeat_arrives_unchanged() {
    run(2, |backend| async move {
        let nodes = cluster(&backend, 2).await;
        let sent = Heartbeat { token: 7, echo: 9, positions: "abc".into() };
        nodes[0].links.send_heartbeat(nodes[1].id, sent.clone());
        backend.sleep(Duration::from_secs(1)).await;
        assert_eq!(nodes[1].recorder.heartbeat.take(), Some(sent));
    });
}
