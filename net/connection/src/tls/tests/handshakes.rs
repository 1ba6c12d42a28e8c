//! Tests of the acceptor: failed, slow and oversized handshakes, and connection storms.

use super::*;
use crate::starts_tls;
use crate::tls::limit::{HANDSHAKES_MAX, HANDSHAKES_PER_ADDRESS_MAX, HandshakeLimit};
use flumen_io::local::timeout;
use flumen_model::Code;
use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;

/// The header of a handshake record whose payload never arrives.
const STALLED_HELLO: &[u8] = &[0x16, 3, 1, 2, 0];

/// Serves a connection in its own task, which returns whether the handshake succeeded.
fn serve<'a>(
    backend: &'a MemBackend,
    acceptor: &Rc<TlsAcceptor<MemBackend>>,
    socket: MemStream,
) -> impl Future<Output = bool> + use<'a> {
    let acceptor = acceptor.clone();
    backend.spawn(async move { accept(&acceptor, socket).await.is_some() })
}

#[test]
fn only_a_tls_handshake_is_taken_for_one() {
    for tls in [&[0x16][..], &[0x16, 3], STALLED_HELLO] {
        assert!(starts_tls(tls));
    }
    for other in [&[][..], &[0, 0, 0, 0x16], &[6, 0x40, 0, 0], b"FLMN", b"GET /", &[0x16, 0]] {
        assert!(!starts_tls(other), "{other:?}");
    }
}

#[test]
fn a_client_hello_may_be_split_into_tiny_records() {
    run(0..8, async |backend, certificates| {
        let mut config = ClientConfig::clone(&certificates.client(Some(&certificates)));
        config.max_fragment_size = Some(32);
        let (client, server) = connected(&backend, &certificates, Arc::new(config)).await;
        send(&client, pattern(1000)).await;
        assert_eq!(receive(&server, 1000, 4096).await.0, pattern(1000));
    });
}

#[test]
fn a_client_with_a_foreign_certificate_reads_the_alert_although_it_has_sent_requests() {
    run(0..8, async |backend, certificates| {
        let (client, server) = sockets(&backend, 0).await;
        let served = serve(&backend, &Rc::new(certificates.acceptor(&backend)), server);
        let config = certificates.client(Some(&Certificates::generate()));
        let client = connect_tls(&backend, client, config).await.unwrap();
        send(&client, pattern(10_000)).await;
        let error = receive(&client, 1, 1).await.1.unwrap_err().to_string();
        assert!(error.contains("certificate") && !served.await, "{error}");
    });
}

#[test]
fn a_client_rejects_a_node_of_another_ca_and_a_port_without_tls() {
    run(0..4, async |backend, certificates| {
        let (client, server) = sockets(&backend, 0).await;
        let served = serve(&backend, &Rc::new(certificates.acceptor(&backend)), server);
        let error = connect_tls(&backend, client, Certificates::generate().client(None)).await.err().unwrap();
        assert!(error.code == Code::Tls && !served.await, "{error}");
        let (client, server) = sockets(&backend, 0).await;
        send(&server, "HTTP/1.1 400").await;
        let error = connect_tls(&backend, client, certificates.client(None)).await.err().unwrap();
        assert!(error.message.contains("did not respond with TLS"), "{error}");
    });
}

#[test]
fn a_stalled_handshake_times_out_without_a_byte_and_an_oversized_one_ends_early() {
    run(0..2, async |backend, certificates| {
        let acceptor = Rc::new(certificates.acceptor(&backend));
        // The start of a 60 KiB ClientHello, in records of 8 KiB.
        let mut oversized = [&[0x16, 3, 1, 0x20, 0][..], &[0; 0x2000]].concat().repeat(6);
        oversized[5..9].copy_from_slice(&[1, 0, 0xf0, 0]);
        for (sent, is_early) in [(STALLED_HELLO.to_vec(), false), (oversized, true)] {
            let (client, server) = sockets(&backend, 0).await;
            let served = serve(&backend, &acceptor, server);
            let start = backend.now();
            let _ = client.write(vec![sent.into()]).await;
            assert!(!timeout(&backend, 2 * TIMEOUT, served).await.unwrap());
            assert_eq!(backend.now().since(start) < TIMEOUT, is_early);
            assert_eq!(receive(&client, 1, 1).await.0, b"");
        }
        assert_eq!(acceptor.limit.addresses(), 0);
    });
}

#[test]
fn all_clients_of_a_storm_from_one_address_get_in_and_another_address_overtakes_them() {
    run(0..1, async |backend, certificates| {
        let acceptor = Rc::new(certificates.acceptor(&backend));
        let config = certificates.client(None);
        let order = Rc::new(RefCell::new(Vec::new()));
        let mut pairs = Vec::new();
        let mut tasks = Vec::new();
        for host in [0; 4 * HANDSHAKES_PER_ADDRESS_MAX].into_iter().chain([1]) {
            pairs.push((host, sockets(&backend, host).await));
        }
        for (host, (client, server)) in pairs {
            if host == 1 {
                backend.sleep(Duration::from_millis(5)).await;
            }
            let task = backend.clone();
            let config = config.clone();
            let order = order.clone();
            let acceptor = acceptor.clone();
            tasks.push(backend.spawn(async move {
                let served = serve(&task, &acceptor, server);
                let client = connect_tls(&task, client, config).await;
                assert!(served.await && client.is_ok());
                order.borrow_mut().push(host);
            }));
        }
        for task in tasks {
            task.await;
        }
        let place = order.borrow().iter().position(|host| *host == 1).unwrap();
        assert!(place < 2 * HANDSHAKES_PER_ADDRESS_MAX, "it came after {place} others");
        assert_eq!(acceptor.limit.addresses(), 0);
    });
}

#[test]
fn stalled_handshakes_make_way_for_a_client_behind_the_same_address() {
    run(0..2, async |backend, certificates| {
        let acceptor = Rc::new(certificates.acceptor(&backend));
        let mut stalled = Vec::new();
        for _ in 0..2 * HANDSHAKES_PER_ADDRESS_MAX {
            let (client, server) = sockets(&backend, 0).await;
            drop(serve(&backend, &acceptor, server));
            send(&client, STALLED_HELLO).await;
            stalled.push(client);
        }
        let (client, server) = sockets(&backend, 0).await;
        let served = serve(&backend, &acceptor, server);
        let started = backend.now();
        let client = connect_tls(&backend, client, certificates.client(None)).await;
        assert!(client.is_ok() && served.await);
        // In simulated time. Without the cut, the first stalled handshakes would end only at their timeout.
        assert!(backend.now().since(started) < TIMEOUT * 3 / 4);
    });
}

#[test]
fn the_limits_count_an_ipv6_network_as_one_address_and_all_addresses_together() {
    run(0..1, async |backend, _| {
        let limit = HandshakeLimit::new();
        let mut turns = Vec::new();
        let in_network = |host: usize| IpAddr::from([0x2001, 0xdb8, 0, 1, 0, 0, 0, host as u16]);
        for host in 0..HANDSHAKES_PER_ADDRESS_MAX {
            turns.push(limit.acquire(in_network(host)).await);
        }
        assert!(timeout(&backend, TIMEOUT, limit.acquire(in_network(999))).await.is_err());
        for host in turns.len()..HANDSHAKES_MAX {
            turns.push(limit.acquire(IpAddr::from((host as u32).to_be_bytes())).await);
        }
        assert!(timeout(&backend, TIMEOUT, limit.acquire(IpAddr::from([10, 0, 0, 1]))).await.is_err());
        turns.clear();
        assert_eq!(limit.addresses(), 0);
    });
}

#[test]
fn a_client_hello_that_is_changed_or_followed_by_an_alert_ends_with_its_connection() {
    const CLOSE_NOTIFY: [u8; 7] = [0x15, 3, 3, 0, 2, 1, 0];
    run(0..8, async |backend, certificates| {
        let acceptor = Rc::new(certificates.acceptor(&backend));
        let below = |end: usize| backend.entropy() as usize % end;
        for case in 0..200 {
            let mut config = ClientConfig::clone(&certificates.client(None));
            let record_bytes = 32 + below(300);
            config.max_fragment_size = Some(record_bytes);
            let connection =
                flumen_tls::rustls::ClientConnection::new(config.into(), HOSTS[0].try_into().unwrap());
            let mut connection = connection.unwrap();
            let mut hello = Vec::new();
            while connection.write_tls(&mut hello).unwrap() > 0 {}
            let at = 2 + below(hello.len() - 2);
            let boundary = at.next_multiple_of(record_bytes).min(hello.len());
            match case % 4 {
                0 => drop(hello.splice(boundary..boundary, CLOSE_NOTIFY)),
                1 => hello.extend_from_within(..at),
                _ => hello[at] = below(256) as u8,
            }
            let (client, server) = sockets(&backend, 0).await;
            let served = serve(&backend, &acceptor, server);
            send(&client, hello).await;
            client.shutdown(std::net::Shutdown::Write).unwrap();
            assert_eq!(timeout(&backend, TIMEOUT / 2, served).await.ok(), Some(false), "case {case}");
        }
    });
}
