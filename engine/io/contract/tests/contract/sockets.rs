//! Contract tests for listening, connecting and migrating streams between cores.

use super::streams::{LOCALHOST, connected, read_exactly, send};
use super::{Fixture, main_of};
use bytes::BytesMut;
use flumen_io::local::{join2, timeout};
use flumen_io::{IoBackend, Listener, Machine, Read, Receiver, Sender, Stream};
use std::io::ErrorKind;
use std::rc::Rc;
use std::time::Duration;

/// An echo server that runs until the listener is closed.
async fn echo_server<B: IoBackend>(backend: B, listener: Rc<B::Listener>) {
    while let Ok(stream) = listener.accept().await {
        drop(backend.spawn(async move {
            let mut buf = BytesMut::with_capacity(4096);
            loop {
                buf.reserve(1024);
                let (read, back) = stream.read(buf).await;
                buf = back;
                match read {
                    Ok(Read::Bytes(_)) if send(&stream, &buf.split()).await.is_ok() => {}
                    _ => return,
                }
            }
        }));
    }
}

async fn echoes<S: Stream>(stream: &S, text: &[u8]) {
    send(stream, text).await.unwrap();
    assert_eq!(read_exactly(stream, text.len()).await, text);
}

pub(crate) fn an_address_in_use_is_refused<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let first = backend.listen(LOCALHOST).await.unwrap();
        assert_ne!(first.local_addr().port(), 0, "port 0 is replaced by a real port");
        let second = backend.listen(first.local_addr()).await;
        assert_eq!(second.err().unwrap().kind(), ErrorKind::AddrInUse);
        backend.connect(first.local_addr()).await.unwrap();
    });
}

pub(crate) fn connecting_to_a_closed_port_is_refused<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let listener = backend.listen(LOCALHOST).await.unwrap();
        let address = listener.local_addr();
        drop(listener);
        backend.sleep(Duration::from_millis(20)).await;
        let refused = backend.connect(address).await;
        assert_eq!(refused.err().unwrap().kind(), ErrorKind::ConnectionRefused);
    });
}

pub(crate) fn two_hundred_connections_are_served<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let listener = Rc::new(backend.listen(LOCALHOST).await.unwrap());
        let address = listener.local_addr();
        let server = backend.spawn(echo_server(backend.clone(), Rc::clone(&listener)));
        let clients: Vec<_> = (0..200u32)
            .map(|n| {
                let client = backend.clone();
                backend.spawn(async move {
                    let stream = client.connect(address).await.unwrap();
                    assert_eq!(stream.peer_addr(), address);
                    for round in 0..3 {
                        echoes(&stream, format!("client {n} round {round}").as_bytes()).await;
                    }
                })
            })
            .collect();
        for client in clients {
            client.await;
        }
        listener.close();
        server.await;
    });
}

pub(crate) fn a_disconnected_client_does_not_stop_accepting<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let listener = Rc::new(backend.listen(LOCALHOST).await.unwrap());
        let address = listener.local_addr();
        for _ in 0..10 {
            drop(backend.connect(address).await.unwrap());
        }
        let server = backend.spawn(echo_server(backend.clone(), Rc::clone(&listener)));
        let stream = backend.connect(address).await.unwrap();
        echoes(&stream, b"still there").await;
        listener.close();
        server.await;
    });
}

pub(crate) fn a_dropped_accept_loses_no_connection<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let listener = backend.listen(LOCALHOST).await.unwrap();
        let address = listener.local_addr();
        let connecting = backend.clone();
        let clients = backend.spawn(async move {
            let mut streams = Vec::new();
            for _ in 0..50 {
                streams.push(connecting.connect(address).await.unwrap());
            }
            streams
        });
        let mut accepted = Vec::new();
        while accepted.len() < 50 {
            // The accept completes at once, completes within the timeout, or is cancelled.
            if let Ok(stream) = timeout(&backend, Duration::from_micros(60), listener.accept()).await {
                accepted.push(stream.unwrap());
            }
        }
        assert_eq!(clients.await.len(), accepted.len());
    });
}

pub(crate) fn a_closed_listener_fails_accepts_and_frees_the_port<M: Machine>(fixture: Fixture<M>) {
    fixture.one_core(|backend, _| async move {
        let listener = Rc::new(backend.listen(LOCALHOST).await.unwrap());
        let address = listener.local_addr();
        let waiting = Rc::clone(&listener);
        let pending = backend.spawn(async move { waiting.accept().await.is_err() });
        backend.sleep(Duration::from_millis(5)).await;
        listener.close();
        assert!(pending.await, "the pending accept fails");
        assert!(listener.accept().await.is_err(), "later accepts fail too");
        let mut again = backend.listen(address).await;
        for _ in 0..100 {
            if again.is_ok() {
                break;
            }
            backend.sleep(Duration::from_millis(1)).await;
            again = backend.listen(address).await;
        }
        assert_eq!(again.unwrap().local_addr(), address);
    });
}

pub(crate) fn a_stream_moves_to_another_core_with_unread_bytes<M: Machine>(mut fixture: Fixture<M>) {
    let (tx, rx) = fixture.machine.channel::<<M::Backend as IoBackend>::Parts>(256);
    fixture.run(vec![
        main_of(move |backend: M::Backend| async move {
            let tx = backend.sender(tx).await;
            let (client, server) = connected(&backend).await;
            send(&client, b"headrest that nobody has read").await.unwrap();
            assert_eq!(read_exactly(&server, 4).await, b"head");
            let peer = server.peer_addr();
            assert!(tx.send(server.detach()).await.is_ok());
            send(&client, b", and more").await.unwrap();
            assert_eq!(read_exactly(&client, 6).await, b"thanks");
            assert_eq!(peer.ip(), LOCALHOST.ip());
        }),
        main_of(move |backend: M::Backend| async move {
            let rx = backend.receiver(rx).await;
            let stream = backend.adopt(rx.recv().await.unwrap()).unwrap();
            let (text, ()) = join2(read_exactly(&stream, 35), async {}).await;
            assert_eq!(text, b"rest that nobody has read, and more");
            send(&stream, b"thanks").await.unwrap();
        }),
    ]);
}
