//! Tests of peer authentication: foreign protocols, and wrong secrets, clusters, disks and releases. Each is
//! rejected with a reason, and costs at most a fixed buffer and a few seconds.

use super::*;
use crate::greeting::{Greeting, Purpose};
use crate::{handshake, introduce};
use flumen_io::{Read, Stream};
use flumen_model::node::limits::{PEER_HELLO_MS_MAX, PEER_UNAUTHENTICATED_MAX};

/// Why `caller` cannot link to `called`.
async fn refusal(backend: &MemBackend, caller: &Node<MemBackend>, called: &Node<MemBackend>) -> String {
    let (id, member) = called.as_member();
    let refused =
        handshake::connect(backend, &caller.roster, id, (&member, member.addresses[0]), SHARD).await;
    let reason = refused.err().map(flumen_model::Error::from).expect("the connection is rejected").message;
    caller.links.send(id, SHARD, RAFT_GROUP, [heartbeat(1)]);
    backend.sleep(Duration::from_secs(3)).await;
    assert!(called.recorder.messages.borrow().is_empty() && caller.recorder.disconnects.get() > 0);
    reason
}

#[test]
fn a_wrong_secret_cluster_or_disk_is_rejected_with_a_remedy() {
    run(1, |backend| async move {
        let called = Node::start(&backend, identity(1), secret("shared")).await;
        let foreign = Identity { cluster: Some(Uuid::from_u128(0xc2)), ..identity(2) };
        let wiped = Identity { directory: Uuid::from_u128(0xee), ..identity(2) };
        let newborn = Identity { cluster: None, node: None, ..identity(2) };
        for (me, secret, reason) in [
            (identity(2), secret("other"), "another secret"),
            (identity(2), None, "another secret"),
            (foreign, secret("shared"), "belongs to cluster 00000000-0000-0000-0000-0000000000c1"),
            (wiped, secret("shared"), "0000000000ee: start it with its own directory"),
            (identity(3), secret("shared"), "node 3 is not a member"),
            (newborn, secret("shared"), "no cluster yet"),
        ] {
            let caller = Node::start(&backend, me, secret).await;
            let second = Member {
                directory: identity(2).directory,
                is_replacement: false,
                addresses: vec![caller.listener.address()],
            };
            called.roster.set_members([called.as_member(), (NodeId(2), second)]);
            caller.roster.set_members([called.as_member()]);
            let error = refusal(&backend, &caller, &called).await;
            assert!(error.contains(reason), "{error}");
        }
    });
}

#[test]
fn a_node_at_another_members_address_is_rejected() {
    run(2, |backend| async move {
        let nodes = cluster(&backend, 2).await;
        let [one, two] = &nodes[..] else { panic!("two") };
        let (_, member) = two.as_member();
        let third = Member { directory: identity(3).directory, ..member.clone() };
        one.roster.set_members([(NodeId(3), third.clone()), one.as_member()]);
        let error = handshake::connect(&backend, &one.roster, NodeId(3), (&third, third.addresses[0]), SHARD)
            .await
            .err()
            .map(flumen_model::Error::from)
            .expect("it is node 2");
        assert!(error.message.starts_with("node 2 with data directory"), "{error}");
        let error =
            handshake::connect(&backend, &one.roster, two.id, (&member, member.addresses[0]), ShardId(9))
                .await
                .err()
                .map(flumen_model::Error::from)
                .expect("there are two");
        assert!(error.message.contains("no shard 9"), "{error}");
    });
}

#[test]
fn a_version_mismatch_says_which_node_to_upgrade() {
    run(3, |backend| async move {
        let node = Node::start(&backend, identity(1), None).await;
        node.roster.set_members([node.as_member()]);
        let stream = backend.connect(node.listener.address()).await.expect("it listens");
        let mut greeting = Greeting::new(&identity(1), Purpose::Link(SHARD), [1; 32]).bytes().to_vec();
        // Versions 2 to 3.
        greeting[8..12].copy_from_slice(&[2, 0, 3, 0]);
        stream.write(vec![greeting.clone().into()]).await.0.expect("sent");
        let mut received = BytesMut::with_capacity(200);
        while received.len() < greeting.len() {
            let (read, back) = stream.read(received).await;
            received = back;
            assert!(matches!(read, Ok(Read::Bytes(_))), "the old node still says who it is");
        }
        let theirs = Greeting::read(&received).expect("a greeting");
        let error = Greeting::read(&greeting).expect("mine").negotiate(&theirs).expect_err("too old").message;
        assert!(error.ends_with("upgrade the other node"), "{error}");
        assert!(is_closed_by_peer(&backend, &stream).await);
    });
}

#[test]
fn a_member_that_lacks_a_required_feature_is_disconnected_with_a_reason() {
    run(9, |backend| async move {
        let old = Node::start(
            &backend,
            Identity { features_known: Level::OLDEST.features(), ..identity(1) },
            secret("shared"),
        )
        .await;
        let new = Node::start(&backend, identity(2), secret("shared")).await;
        let nodes = [old, new];
        share_members(&nodes);
        let [old, new] = &nodes;
        assert_eq!(new.roster.features_of(old.id), None);
        old.send(new, [heartbeat(1)]);
        until(&backend, "the new node knows the old one's features", || {
            new.roster.features_of(old.id) == Some(Level::OLDEST.features())
        })
        .await;
        new.send(old, [heartbeat(1)]);
        until(&backend, "the old node knows the new one's features", || {
            old.roster.features_of(new.id) == Some(Level::NEWEST.features())
        })
        .await;
        backend.sleep(Duration::from_secs(1)).await;
        assert_eq!(
            (old.recorder.disconnects.get(), new.recorder.disconnects.get()),
            (0, 0),
            "they are compatible"
        );
        new.roster.require_features(Level::NEWEST.features());
        until(&backend, "both links end", || {
            old.recorder.disconnects.get() > 0 && new.recorder.disconnects.get() > 0
        })
        .await;
        let error =
            refusal(&backend, old, &Node::start(&backend, new.roster.me(), secret("shared")).await).await;
        assert_eq!(error, "the cluster uses features 0x80000000: upgrade this node, which lacks them");
    });
}

async fn is_closed_by_peer(backend: &MemBackend, stream: &impl Stream) -> bool {
    let limit = Duration::from_millis(2 * PEER_HELLO_MS_MAX);
    let read = flumen_io::local::timeout(backend, limit, stream.read(BytesMut::with_capacity(200))).await;
    matches!(read, Ok((Ok(Read::End) | Err(_), _)))
}

#[test]
fn a_foreign_protocol_is_closed_at_its_first_wrong_byte_and_a_silent_client_times_out() {
    run(4, |backend| async move {
        let node = Node::start(&backend, identity(1), None).await;
        let start = backend.now();
        let chatty = backend.connect(node.listener.address()).await.expect("it listens");
        chatty.write(vec![Bytes::from_static(b"GET / HTTP/1.1\r\n\r\n")]).await.0.expect("sent");
        assert!(is_closed_by_peer(&backend, &chatty).await);
        assert!(backend.now().since(start) < Duration::from_millis(100));
        for words in [&b""[..], b"FLMNPEER"] {
            let start = backend.now();
            let slow = backend.connect(node.listener.address()).await.expect("it listens");
            if !words.is_empty() {
                slow.write(vec![Bytes::from_static(words)]).await.0.expect("sent");
            }
            assert!(is_closed_by_peer(&backend, &slow).await);
            assert!(backend.now().since(start) <= Duration::from_millis(PEER_HELLO_MS_MAX + 100));
        }
    });
}

#[test]
fn unauthenticated_connections_are_limited_and_members_connect_once_they_time_out() {
    run(5, |backend| async move {
        let nodes = cluster(&backend, 2).await;
        let [one, two] = &nodes[..] else { panic!("two") };
        let mut silent = Vec::new();
        for _ in 0..PEER_UNAUTHENTICATED_MAX {
            silent.push(backend.connect(two.listener.address()).await.expect("it listens"));
        }
        backend.sleep(Duration::from_millis(10)).await;
        let start = backend.now();
        let another = backend.connect(two.listener.address()).await.expect("it listens");
        assert!(
            is_closed_by_peer(&backend, &another).await
                && backend.now().since(start) < Duration::from_millis(100)
        );
        until(&backend, "a member gets in", || {
            one.send(two, [heartbeat(1)]);
            !two.recorder.messages.borrow().is_empty()
        })
        .await;
        assert!(backend.now().since(start) < Duration::from_millis(PEER_HELLO_MS_MAX + 2000));
    });
}

#[test]
fn introductions_need_no_cluster_but_need_the_secret() {
    run(6, |backend| async move {
        let newborn = Identity { cluster: None, node: None, ..identity(2) };
        let called = Node::start(&backend, newborn, secret("shared")).await;
        let ask = async |word| {
            let roster = Roster::new(Identity { cluster: None, node: None, ..identity(3) }, secret(word));
            introduce(&backend, &roster, called.listener.address()).await
        };
        assert_eq!(ask("shared").await, Ok(newborn));
        assert!(ask("other").await.expect_err("a wrong secret").message.contains("another secret"));
        called.roster.set_me(identity(2));
        assert_eq!(ask("shared").await, Ok(identity(2)), "a node with a wiped disk learns its cluster");
        called.close();
        let error = ask("shared").await.expect_err("the listener is closed").message;
        assert!(error.contains(&called.listener.address().to_string()), "{error}");
    });
}

#[test]
fn without_a_secret_only_loopback_is_allowed() {
    run(7, |backend| async move {
        // A node that would respond if it were contacted.
        let elsewhere = SocketAddr::from(([10, 0, 0, 1], 7000));
        let guarded = Rc::new(Roster::new(identity(2), secret("shared")));
        let listener =
            PeerListener::open(backend.clone(), guarded, elsewhere, |_| ()).await.expect("it has a secret");
        drop(backend.spawn(listener.run()));
        let roster = Rc::new(Roster::new(identity(1), None));
        let refused = introduce(&backend, &roster, elsewhere).await.expect_err("not this machine");
        assert!(refused.message.contains("need a secret"), "{refused}");
        let everywhere = SocketAddr::from(([0, 0, 0, 0], 7001));
        let refused = PeerListener::open(backend.clone(), roster.clone(), everywhere, |_| ())
            .await
            .err()
            .expect("open to all");
        assert!(refused.message.contains("need a secret"), "{refused}");
        for own in ["127.0.0.2:1", "[::1]:1", "[::ffff:127.0.0.1]:1"] {
            assert_eq!(roster.check_address(own.parse().expect("an address")), Ok(()));
        }
    });
}

#[test]
fn a_member_that_sends_an_invalid_frame_is_disconnected() {
    run(8, |backend| async move {
        let nodes = cluster(&backend, 2).await;
        let [one, two] = &nodes[..] else { panic!("two") };
        let (id, member) = two.as_member();
        let broken = message(1, 1, 0, &[(1, Bytes::from_static(b"no batch"))]);
        one.send(two, [broken, heartbeat(1)]);
        until(&backend, "the link ends", || one.recorder.disconnects.get() > 0).await;
        assert!(two.recorder.messages.borrow().iter().all(|(_, message)| message.is_heartbeat()));
        let (stream, _) =
            handshake::connect(&backend, &one.roster, id, (&member, member.addresses[0]), SHARD)
                .await
                .expect("a member");
        stream.write(vec![Bytes::from_static(&[0xff; 64])]).await.0.expect("sent");
        while !is_closed_by_peer(&backend, &stream).await {}
    });
}
