//! Tests of the network between machines: addresses, cuts, slow links and resets.

use super::{PORT, echo, is_silent, ms, receive, send, start, three};
use crate::mem::{Link, MemBackend, MemCluster, MemStream};
use crate::{IoBackend, Listener, Stream};
use bytes::Bytes;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

async fn refusal(backend: &MemBackend, address: SocketAddr) -> Option<io::ErrorKind> {
    backend.connect(address).await.err().map(|e| e.kind())
}

async fn responds(stream: &MemStream) -> bool {
    send(stream, b"?").await.is_ok() && receive(stream, 1).await.is_ok_and(|answer| answer == b"?")
}

#[test]
fn a_machine_is_reached_only_by_its_own_address() {
    let cluster = MemCluster::new();
    let [a, b, c] = three(&cluster);
    cluster
        .run(1, move |backend| async move {
            start(&a, echo);
            let own = b.address(PORT);
            let other = a.address(PORT);
            start(&b, move |backend| async move {
                let inner = backend.listen(([127, 0, 0, 1], PORT).into()).await.unwrap();
                let foreign = backend.listen(other).await.err().map(|e| e.kind());
                assert_eq!(foreign, Some(io::ErrorKind::AddrNotAvailable));
                assert!(
                    backend.connect(inner.local_addr()).await.is_ok(),
                    "the port is another one than a's"
                );
                assert_eq!(refusal(&backend, own).await, Some(io::ErrorKind::ConnectionRefused));
                let stream = backend.connect(other).await.unwrap();
                assert_eq!(stream.peer_addr(), other);
                std::future::pending::<()>().await;
            });
            backend.sleep(ms(10)).await;
            assert!(responds(&backend.connect(a.address(PORT)).await.unwrap()).await);
            for unreachable in [b.address(PORT), c.address(PORT), ([127, 0, 0, 1], PORT).into()] {
                assert_eq!(
                    refusal(&backend, unreachable).await,
                    Some(io::ErrorKind::ConnectionRefused),
                    "{unreachable}"
                );
            }
            let unknown = ([10, 9, 9, 9], PORT).into();
            assert_eq!(refusal(&backend, unknown).await, Some(io::ErrorKind::TimedOut));
        })
        .unwrap();
}

#[test]
fn a_one_way_cut_holds_one_direction_until_it_is_healed_and_others_go_on() {
    let cluster = MemCluster::new();
    let [a, b, _] = three(&cluster);
    let wire = cluster.clone();
    cluster
        .run(2, move |backend| async move {
            let from_a = a.clone();
            let to_b = b.address(PORT);
            start(&b, echo);
            backend.sleep(ms(10)).await;
            let cut = wire.clone();
            let inner = start(&a, move |backend| async move {
                drop(backend.spawn(echo(backend.clone())));
                let stream = backend.connect(to_b).await.unwrap();
                let own = backend.connect(([127, 0, 0, 1], PORT).into()).await.unwrap();
                assert!(responds(&stream).await && responds(&own).await);
                cut.set_link(&b, &from_a, Link::CUT);
                send(&stream, b"there").await.unwrap();
                assert!(is_silent(&backend, &stream).await);
                assert!(responds(&own).await, "a machine reaches itself");
                cut.heal_links();
                assert_eq!(
                    receive(&stream, 5).await.unwrap(),
                    b"there",
                    "the request arrived, and its response was held"
                );
                cut.set_link(&from_a, &b, Link::CUT);
                send(&stream, b"later").await.unwrap();
                assert!(is_silent(&backend, &stream).await);
                cut.heal_links();
                assert_eq!(receive(&stream, 5).await.unwrap(), b"later");
            });
            inner.ended().await;
        })
        .unwrap();
}

#[test]
fn a_connect_over_a_cut_link_waits_for_its_repair_or_times_out() {
    let cluster = MemCluster::new();
    let [a, _, _] = three(&cluster);
    let wire = cluster.clone();
    cluster
        .run(3, move |backend| async move {
            start(&a, echo);
            backend.sleep(ms(10)).await;
            wire.isolate(&a);
            let start = backend.now();
            assert_eq!(refusal(&backend, a.address(PORT)).await, Some(io::ErrorKind::TimedOut));
            assert!(backend.now().since(start) >= Duration::from_secs(5));
            let waits = backend.spawn(backend.connect(a.address(PORT)));
            backend.sleep(ms(1500)).await;
            wire.heal_links();
            assert!(responds(&waits.await.unwrap()).await);
            wire.set_link(&wire.outside(), &a, Link { refuses: true, ..Link::default() });
            assert_eq!(refusal(&backend, a.address(PORT)).await, Some(io::ErrorKind::ConnectionRefused));
        })
        .unwrap();
}

#[test]
fn a_slow_link_delays_bytes_and_keeps_their_order() {
    let cluster = MemCluster::new();
    let [a, b, _] = three(&cluster);
    let wire = cluster.clone();
    cluster
        .run(4, move |backend| async move {
            start(&a, echo);
            start(&b, echo);
            backend.sleep(ms(10)).await;
            let slow = backend.connect(a.address(PORT)).await;
            let fast = backend.connect(b.address(PORT)).await;
            let slow = slow.unwrap();
            let fast = fast.unwrap();
            let link = Link { delay: ms(100), spread: ms(50), ..Link::default() };
            wire.set_link(&wire.outside(), &a, link);
            let begin = backend.now();
            for part in [b"one ", b"two ", b"then"] {
                send(&slow, part).await.unwrap();
            }
            assert!(responds(&fast).await && backend.now().since(begin) < ms(1));
            assert_eq!(receive(&slow, 12).await.unwrap(), b"one two then");
            let passed = backend.now().since(begin);
            assert!(passed >= ms(100) && passed < ms(152), "{passed:?}");

            wire.set_link(&wire.outside(), &a, Link { bytes_per_second: 100_000, ..Link::default() });
            let begin = backend.now();
            slow.write(vec![Bytes::from(vec![1; 50_000])]).await.0.unwrap();
            assert_eq!(receive(&slow, 50_000).await.unwrap().len(), 50_000);
            let passed = backend.now().since(begin);
            assert!(passed >= ms(490) && passed < ms(520), "{passed:?}");
        })
        .unwrap();
}

#[test]
fn a_reset_between_two_machines_spares_all_others() {
    let cluster = MemCluster::new();
    let [a, b, _] = three(&cluster);
    let wire = cluster.clone();
    cluster
        .run(5, move |backend| async move {
            start(&a, echo);
            start(&b, echo);
            backend.sleep(ms(10)).await;
            let hit = backend.connect(a.address(PORT)).await;
            let spared = backend.connect(b.address(PORT)).await;
            let hit = hit.unwrap();
            let spared = spared.unwrap();
            send(&hit, b"on its way").await.unwrap();
            wire.reset_connections(&wire.outside(), &a);
            assert_eq!(receive(&hit, 1).await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
            assert!(responds(&spared).await);
            assert!(responds(&backend.connect(a.address(PORT)).await.unwrap()).await);
        })
        .unwrap();
}

#[test]
fn closing_a_listener_does_not_affect_another_machine() {
    let cluster = MemCluster::new();
    let [a, b, _] = three(&cluster);
    cluster
        .run(6, move |backend| async move {
            start(&a, echo);
            let closes = start(&b, |backend| async move {
                let listener = backend.listen(([0, 0, 0, 0], PORT).into()).await.unwrap();
                backend.sleep(ms(20)).await;
                listener.close();
            });
            backend.sleep(ms(10)).await;
            let stream = backend.connect(a.address(PORT)).await.unwrap();
            closes.ended().await;
            assert!(responds(&stream).await);
            assert_eq!(refusal(&backend, b.address(PORT)).await, Some(io::ErrorKind::ConnectionRefused));
        })
        .unwrap();
}
