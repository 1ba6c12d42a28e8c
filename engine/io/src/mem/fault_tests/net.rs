//! Tests of network faults: what both ends observe, that other connections are unaffected, and what arrives
//! when the fault ends.

use super::{ALWAYS, run, world};
use crate::local::{join2, timeout};
use crate::mem::{Faults, MemBackend, MemStream, MemWorld, NetFaults, Rate};
use crate::{IoBackend, Listener, Read, Stream};
use bytes::{Bytes, BytesMut};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const PORT: u16 = 9092;

/// A world in which every connection is exposed to faults.
fn net(set: impl FnOnce(&mut NetFaults)) -> MemWorld {
    world(|faults| {
        faults.net.hit_per_million = 1_000_000;
        set(&mut faults.net);
    })
}

async fn pair(backend: &MemBackend) -> (MemStream, MemStream) {
    let listener = backend.listen(([127, 0, 0, 1], PORT).into()).await.unwrap();
    let (near, far) = join2(backend.connect(listener.local_addr()), listener.accept()).await;
    (near.unwrap(), far.unwrap())
}

pub(in crate::mem) async fn send(stream: &MemStream, bytes: &'static [u8]) -> io::Result<()> {
    stream.write(vec![Bytes::from_static(bytes)]).await.0
}

/// Reads until `len` bytes, EOF or an error.
pub(in crate::mem) async fn receive(stream: &MemStream, len: usize) -> io::Result<Vec<u8>> {
    let mut buf = BytesMut::with_capacity(len);
    while buf.len() < len {
        let (read, back) = stream.read(buf).await;
        buf = back;
        if read? == Read::End {
            break;
        }
    }
    Ok(buf.to_vec())
}

async fn receives_nothing(backend: &MemBackend, stream: &MemStream) -> bool {
    timeout(backend, Duration::from_secs(3600), receive(stream, 1)).await.is_err()
}

fn kind<T>(result: io::Result<T>) -> Option<io::ErrorKind> {
    result.err().map(|e| e.kind())
}

#[test]
fn a_stall_delays_one_direction_and_keeps_its_order() {
    let world = net(|net| {
        net.stall = ALWAYS.at_most(1);
        net.stall_max = Duration::from_secs(4);
    });
    run(&world, 11, |backend| async move {
        let (near, far) = pair(&backend).await;
        let start = backend.now();
        send(&near, b"late").await.unwrap();
        send(&near, b" and behind").await.unwrap();
        send(&far, b"other way").await.unwrap();
        assert_eq!(receive(&near, 9).await.unwrap(), b"other way");
        assert!(backend.now().since(start) < Duration::from_millis(1));
        assert_eq!(receive(&far, 15).await.unwrap(), b"late and behind");
        let late = backend.now().since(start);
        assert!(late >= Duration::from_millis(1) && late < Duration::from_millis(4001), "{late:?}");
    });
    assert_eq!(world.fault_counts()["net_stall"], 1);
}

#[test]
fn a_reset_reaches_both_ends_and_loses_what_was_on_its_way() {
    let world = net(|_| {});
    run(&world, 1, |backend| async move {
        let (near, far) = pair(&backend).await;
        send(&far, b"on its way").await.unwrap();
        let mut faults = Faults::default();
        faults.net.hit_per_million = 1_000_000;
        faults.net.reset = ALWAYS;
        backend.world().set_faults(faults);
        assert_eq!(kind(send(&near, b"x").await), Some(io::ErrorKind::ConnectionReset));
        assert_eq!(kind(receive(&near, 1).await), Some(io::ErrorKind::ConnectionReset));
        assert_eq!(kind(receive(&far, 1).await), Some(io::ErrorKind::ConnectionReset));
        assert_eq!(kind(send(&far, b"x").await), Some(io::ErrorKind::ConnectionReset));
    });
    assert_eq!(world.fault_counts()["reset"], 1);
}

#[test]
fn a_broken_send_arrives_in_part_and_resets_both_ends() {
    const FRAME: &[u8] = b"a frame that is cut short";
    let mut longest = 0;
    for seed in 0..10 {
        let world = net(|net| net.broken_send = ALWAYS.at_most(1));
        let arrived = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::clone(&arrived);
        run(&world, seed, |backend| async move {
            let (near, far) = pair(&backend).await;
            assert_eq!(kind(send(&near, FRAME).await), Some(io::ErrorKind::ConnectionReset));
            let error = loop {
                match receive(&far, 1).await {
                    Ok(byte) => shared.lock().unwrap().extend(byte),
                    Err(e) => break e.kind(),
                }
            };
            assert_eq!(error, io::ErrorKind::ConnectionReset);
            assert_eq!(kind(send(&far, b"?").await), Some(io::ErrorKind::ConnectionReset));
            assert_eq!(kind(receive(&near, 1).await), Some(io::ErrorKind::ConnectionReset));
        });
        let arrived = arrived.lock().unwrap();
        assert!(arrived.len() < FRAME.len() && FRAME.starts_with(&arrived));
        longest = longest.max(arrived.len());
        assert_eq!(world.fault_counts()["broken_send"], 1);
    }
    assert!(longest > 5);
}

#[test]
fn a_half_close_ends_one_direction_behind_what_was_sent() {
    let world = net(|net| net.half_close = ALWAYS.at_most(1));
    run(&world, 1, |backend| async move {
        let (near, far) = pair(&backend).await;
        send(&near, b"last words").await.unwrap();
        assert_eq!(kind(send(&near, b"more").await), Some(io::ErrorKind::BrokenPipe));
        assert_eq!(receive(&far, 100).await.unwrap(), b"last words");
        drop(receive(&far, 1).await.unwrap());
    });
    assert_eq!(world.fault_counts()["half_close"], 1);
}

#[test]
fn after_a_half_close_the_other_direction_goes_on() {
    let world = net(|net| net.half_close = ALWAYS.at_most(1));
    run(&world, 1, |backend| async move {
        let (near, far) = pair(&backend).await;
        send(&near, b"last words").await.unwrap();
        for _ in 0..10 {
            send(&far, b"still here").await.unwrap();
            assert_eq!(receive(&near, 10).await.unwrap(), b"still here");
        }
    });
}

#[test]
fn a_one_way_cut_delivers_nothing_until_it_ends() {
    let world = net(|net| net.one_way_cut = ALWAYS.at_most(1));
    run(&world, 1, |backend| async move {
        let (near, far) = pair(&backend).await;
        send(&near, b"held").await.unwrap();
        send(&near, b" back").await.unwrap();
        send(&far, b"heard").await.unwrap();
        assert_eq!(receive(&near, 5).await.unwrap(), b"heard");
        near.shutdown(std::net::Shutdown::Write).unwrap();
        assert!(receives_nothing(&backend, &far).await, "neither bytes nor EOF");
        backend.world().set_faults(Faults::default());
        assert_eq!(receive(&far, 100).await.unwrap(), b"held back");
    });
    assert_eq!(world.fault_counts()["one_way_cut"], 1);
}

#[test]
fn a_black_hole_silently_takes_bytes_until_the_buffers_are_full() {
    let world = net(|net| net.black_hole = ALWAYS.at_most(1));
    run(&world, 1, |backend| async move {
        let (near, far) = pair(&backend).await;
        send(&near, b"x").await.unwrap();
        send(&far, b"y").await.unwrap();
        let near = std::rc::Rc::new(near);
        let taken = std::rc::Rc::new(std::cell::Cell::new(0));
        let writer = near.clone();
        let shared = taken.clone();
        drop(backend.spawn(async move {
            let chunk = Bytes::from(vec![7; 16 * 1024]);
            while writer.write(vec![chunk.clone()]).await.0.is_ok() {
                shared.set(shared.get() + chunk.len());
            }
        }));
        assert!(receives_nothing(&backend, &far).await);
        assert!((200_000..300_000).contains(&taken.get()), "{} bytes went into the hole", taken.get());
        assert!(receives_nothing(&backend, &near).await);
        backend.world().set_faults(Faults::default());
        assert_eq!(receive(&near, 1).await.unwrap(), b"y");
        assert_eq!(receive(&far, 5).await.unwrap(), b"x\x07\x07\x07\x07");
    });
    assert_eq!(world.fault_counts()["black_hole"], 1);
}

#[test]
fn a_black_hole_hides_that_the_peer_has_closed() {
    let world = net(|net| net.black_hole = ALWAYS.at_most(1));
    run(&world, 1, |backend| async move {
        let (near, far) = pair(&backend).await;
        send(&near, b"x").await.unwrap();
        drop(far);
        send(&near, b"to a closed peer").await.unwrap();
        assert!(receives_nothing(&backend, &near).await);
        backend.world().set_faults(Faults::default());
        assert!(send(&near, b"now it is known").await.is_err());
    });
}

#[test]
fn a_dead_connection_stays_dead_after_the_faults_end() {
    let world = net(|net| net.dead = ALWAYS.at_most(1));
    run(&world, 1, |backend| async move {
        let (near, far) = pair(&backend).await;
        send(&near, b"x").await.unwrap();
        backend.world().set_faults(Faults::default());
        assert!(receives_nothing(&backend, &far).await);
        send(&far, b"y").await.unwrap();
        assert!(receives_nothing(&backend, &near).await);
    });
    assert_eq!(world.fault_counts()["dead"], 1);
}

#[test]
fn connects_are_refused_or_lost_at_random() {
    let world = net(|net| {
        net.refused_connect = Rate::per_million(300_000);
        net.lost_connect = Rate::per_million(300_000);
        net.connect_timeout = Duration::from_secs(3);
    });
    run(&world, 1, |backend| async move {
        let listener = backend.listen(([127, 0, 0, 1], PORT).into()).await.unwrap();
        let (mut refused, mut lost, mut made) = (0, 0, 0);
        for _ in 0..100 {
            let start = backend.now();
            match kind(backend.connect(listener.local_addr()).await) {
                Some(io::ErrorKind::ConnectionRefused) => refused += 1,
                Some(io::ErrorKind::TimedOut) => {
                    assert!(backend.now().since(start) >= Duration::from_secs(3));
                    lost += 1;
                }
                other => {
                    assert_eq!(other, None);
                    drop(listener.accept().await.unwrap());
                    made += 1;
                }
            }
        }
        assert!(refused > 10 && lost > 10 && made > 10, "{refused} refused, {lost} lost, {made} made");
        let fault_counts = backend.world().fault_counts();
        assert_eq!((fault_counts["refused_connect"], fault_counts["lost_connect"]), (refused, lost));
    });
}

/// The number of 40 connections to this port that are reset.
fn connections_reset(net: impl Fn(&mut NetFaults)) -> usize {
    let world = super::world(|faults| {
        faults.net.reset = ALWAYS;
        net(&mut faults.net);
    });
    run(&world, 1, |backend| async move {
        let listener = backend.listen(([127, 0, 0, 1], PORT).into()).await.unwrap();
        for _ in 0..40 {
            let (near, far) = join2(backend.connect(listener.local_addr()), listener.accept()).await;
            let near = near.unwrap();
            let far = far.unwrap();
            if send(&near, b"first").await.is_ok() {
                receive(&far, 5).await.unwrap();
                // A connection that is not exposed never is.
                for _ in 0..20 {
                    send(&near, b"x").await.unwrap();
                    receive(&far, 1).await.unwrap();
                }
            }
        }
    });
    let fault_counts = world.fault_counts();
    assert_eq!(fault_counts["reset"], fault_counts["hit_connection"]);
    fault_counts["reset"] as usize
}

#[test]
fn exposure_is_drawn_at_connect_and_can_be_limited_to_ports() {
    assert!((8..32).contains(&connections_reset(|net| net.hit_per_million = 500_000)));
    assert_eq!(connections_reset(|net| net.hit_per_million = 0), 0);
    let on = |port: u16| {
        connections_reset(move |net| {
            net.hit_per_million = 1_000_000;
            net.ports = vec![port];
        })
    };
    assert_eq!((on(PORT), on(PORT + 1)), (40, 0));
}
