//! Tests of mutual TLS between nodes, and of securing a cluster one node at a time.

use super::*;
use crate::{PeerSecurity, handshake, inquire, introduce, verify_membership};
use flumen_connection::{Link, accept_tls, connect_tls, read_first_bytes, starts_tls};
use flumen_io::local::join2;
use flumen_io::{Listener, Read, Stream};
use flumen_tls::issue::{Authority, Issued};
use flumen_tls::{NodeTls, Pem};
use std::net::Shutdown;
use std::sync::Arc;
use std::sync::atomic::Ordering;

type MemNode = Node<MemBackend>;

const PRIVATE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1)), 0);
const DAY_MS: i64 = 86_400_000;

#[expect(clippy::disallowed_methods, reason = "rustls checks certificates against the real clock")]
fn now() -> UnixMillis {
    UnixMillis(std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as i64)
}

fn authority() -> Authority {
    Authority::generate(UnixMillis(now().0 - 100 * DAY_MS)).unwrap()
}

fn files(authority: &Authority, issued: Issued) -> [Pem; 3] {
    [authority.certificate_pem(), issued.certificate, issued.key].map(|text| Pem::new("test.pem", text))
}

fn security(authority: &Authority, word: &str) -> PeerSecurity {
    let [ca, certificate, key] = files(authority, authority.node(&["node.example"], now()).unwrap());
    let tls = Arc::new(NodeTls::new(&ca, &certificate, &key, now()).unwrap());
    PeerSecurity { tls, secrets: crate::PeerSecrets::new(secret(word).unwrap()), is_required: Arc::default() }
}

/// A node that is secured with `authority` if there is one, and has the cluster secret `shared`.
async fn node(backend: &MemBackend, id: u32, authority: Option<&Authority>) -> MemNode {
    let roster = Roster::new(identity(id), secret("shared"));
    let roster = match authority {
        Some(authority) => roster.with_security(security(authority, "peer")),
        None => roster,
    };
    Node::start_at(backend, roster, PRIVATE).await
}

fn require_tls(node: &MemNode, is_required: bool) {
    node.roster.security().unwrap().is_required.store(is_required, Ordering::Relaxed);
}

/// Opens a link, and returns whether it is encrypted or why it was refused.
async fn link(backend: &MemBackend, from: &MemNode, to: &MemNode) -> std::result::Result<bool, String> {
    link_at(backend, from, to, to.listener.address()).await
}

async fn link_at(
    backend: &MemBackend,
    from: &MemNode,
    to: &MemNode,
    address: SocketAddr,
) -> std::result::Result<bool, String> {
    let (id, member) = to.as_member();
    let connected = handshake::connect(backend, &from.roster, id, (&member, address), SHARD).await;
    connected.map(|(link, _)| link.is_tls()).map_err(|error| flumen_model::Error::from(error).message)
}

async fn round_trip(backend: &MemBackend, from: &MemNode, to: &MemNode, request: Bytes) {
    until(backend, "the link accepts the request", || from.request(to, request.clone()).is_ok()).await;
    until(backend, "the response arrives", || !from.recorder.responses.borrow().is_empty()).await;
    assert!(from.recorder.responses.take() == [request]);
}

/// Copies bytes in both directions until the streams end, and records them.
async fn relay(one: impl Stream, other: impl Stream, seen: &RefCell<Vec<u8>>) {
    async fn copy(from: &impl Stream, to: &impl Stream, seen: &RefCell<Vec<u8>>) {
        while let (Ok(Read::Bytes(_)), bytes) = from.read(BytesMut::with_capacity(4096)).await {
            seen.borrow_mut().extend_from_slice(&bytes);
            let _ = to.write(vec![bytes.freeze()]).await;
        }
        let _ = to.shutdown(Shutdown::Write);
    }
    join2(copy(&one, &other, seen), copy(&other, &one, seen)).await;
}

/// Starts a TCP proxy to a node, which may drop TLS connections. Returns its address and all that passes
/// through.
async fn proxy(backend: &MemBackend, to: &MemNode, drops_tls: bool) -> (SocketAddr, Rc<RefCell<Vec<u8>>>) {
    let listener = backend.listen(PRIVATE).await.unwrap();
    let target = to.listener.address();
    let address = listener.local_addr();
    let seen = Rc::<RefCell<Vec<u8>>>::default();
    let task = backend.clone();
    let record = seen.clone();
    drop(backend.spawn(async move {
        while let Ok(caller) = listener.accept().await {
            let first_bytes = read_first_bytes(&caller).await.unwrap();
            if !(drops_tls && starts_tls(&first_bytes)) {
                let callee = task.connect(target).await.unwrap();
                callee.write(vec![first_bytes.freeze()]).await.0.unwrap();
                relay(caller, callee, &record).await;
            }
        }
    }));
    (address, seen)
}

#[test]
fn records_cross_the_network_in_the_clear_only_without_security() {
    run(1, |backend| async move {
        let ca = authority();
        for ca in [None, Some(&ca)] {
            let nodes = [node(&backend, 1, ca).await, node(&backend, 2, ca).await];
            share_members(&nodes);
            let [one, two] = &nodes;
            let (address, seen) = proxy(&backend, two, false).await;
            one.roster.set_members([(two.id, Member { addresses: vec![address], ..two.as_member().1 })]);
            let sent = message(1, 1, 0, &[(1, batch(300_000))]);
            one.send(two, [sent.clone()]);
            round_trip(&backend, one, two, vec![7; 100].into()).await;
            until(&backend, "the batch arrives", || !two.recorder.messages.borrow().is_empty()).await;
            assert!(two.recorder.messages.borrow()[0].1 == sent && seen.borrow().len() > 300_000);
            let contains = |part: &[u8]| seen.borrow().windows(part.len()).any(|window| window == part);
            assert_eq!([contains(&[7; 16]), contains(b"FLMNPEER")], [ca.is_none(); 2]);
        }
    });
}

#[test]
fn connections_of_every_purpose_work_between_secured_and_unsecured_nodes() {
    for seed in 0..4 {
        run(seed, |backend| async move {
            let ca = authority();
            let secured = Some(&ca);
            for (first, second) in [(secured, secured), (secured, None), (None, secured)] {
                let nodes = [node(&backend, 1, first).await, node(&backend, 2, second).await];
                share_members(&nodes);
                let [one, two] = &nodes;
                let address = two.listener.address();
                let cluster = identity(1).cluster.unwrap();
                two.listener.set_inquiry_handler(async |_, request| request.to_vec());
                assert_eq!(link(&backend, one, two).await, Ok(first.is_some() && second.is_some()));
                assert_eq!(introduce(&backend, &one.roster, address).await, Ok(identity(2)));
                assert_eq!(verify_membership(&backend, &one.roster, address, cluster).await, Ok(false));
                assert_eq!(
                    inquire(&backend, &one.roster, address, &[9; 40_000]).await.unwrap().1,
                    [9; 40_000][..]
                );
                round_trip(&backend, one, two, "request".into()).await;
                assert_eq!((one.recorder.disconnects.get(), one.recorder.ended.borrow().len()), (0, 0));
            }
        });
    }
}

#[test]
fn requiring_tls_closes_and_refuses_plaintext_in_both_directions_until_it_is_undone() {
    run(2, |backend| async move {
        let ca = authority();
        let nodes = [
            node(&backend, 1, Some(&ca)).await,
            node(&backend, 2, None).await,
            node(&backend, 3, Some(&ca)).await,
        ];
        share_members(&nodes);
        let [secured, plain, other] = &nodes;
        for (from, to) in [(secured, plain), (plain, secured), (other, secured)] {
            round_trip(&backend, from, to, "before".into()).await;
        }
        require_tls(secured, true);
        backend.sleep(Duration::from_secs(1)).await;
        assert_eq!(nodes.each_ref().map(|node| node.recorder.disconnects.get() > 0), [true, true, false]);
        for (from, to) in [(secured, plain), (plain, secured)] {
            let error = link(&backend, from, to).await.unwrap_err();
            assert!(error.contains("start every node with --security"), "{error}");
        }
        assert!(introduce(&backend, &plain.roster, secured.listener.address()).await.is_err());
        assert!(secured.recorder.ended.borrow().is_empty(), "a refusal is not a process exit");
        require_tls(secured, false);
        assert_eq!(
            [link(&backend, secured, plain).await, link(&backend, plain, secured).await],
            [Ok(false), Ok(false)]
        );
    });
}

#[test]
fn without_a_cluster_secret_a_secured_node_allows_plaintext_only_on_loopback() {
    run(3, |backend| async move {
        let ca = authority();
        let everywhere = SocketAddr::from(([0, 0, 0, 0], 0));
        for (address, is_allowed) in [(LOOPBACK, true), (everywhere, false)] {
            let roster = Roster::new(identity(1), None).with_security(security(&ca, "peer"));
            let nodes = [
                Node::start_at(&backend, roster, address).await,
                Node::start(&backend, identity(2), None).await,
            ];
            share_members(&nodes);
            let at = SocketAddr::new(LOOPBACK.ip(), nodes[0].listener.address().port());
            assert_eq!(link_at(&backend, &nodes[1], &nodes[0], at).await.is_ok(), is_allowed);
            let error = link(&backend, &nodes[0], &node(&backend, 3, None).await).await.unwrap_err();
            assert!(error.contains("needs a cluster secret"), "{error}");
        }
    });
}

#[test]
fn two_secured_nodes_never_fall_back_to_plaintext() {
    run(4, |backend| async move {
        let ca = authority();
        let nodes = [
            node(&backend, 1, Some(&ca)).await,
            node(&backend, 2, Some(&ca)).await,
            node(&backend, 3, Some(&authority())).await,
        ];
        share_members(&nodes);
        let [one, two, foreign] = &nodes;
        let error = link(&backend, one, foreign).await.unwrap_err();
        assert!(error.contains("certificate") && error.contains("ca.pem"), "{error}");
        let error = link_at(&backend, one, two, proxy(&backend, two, true).await.0).await.unwrap_err();
        assert!(error.contains("interrupted"), "{error}");
    });
}

#[test]
fn a_certificate_of_the_same_ca_does_not_make_a_node() {
    run(5, |backend| async move {
        let ca = authority();
        let nodes = [node(&backend, 1, Some(&ca)).await, node(&backend, 2, Some(&ca)).await];
        share_members(&nodes);
        let [one, two] = &nodes;
        // A client knows neither the peer secret nor, usually, the secret of plaintext links.
        let [ca_file, certificate, key] = files(&ca, ca.client("app", now()).unwrap());
        let roster = Roster::new(identity(1), None);
        let mut config = (*security(&ca, "shared").tls.peer_client_config()).clone();
        let client = flumen_tls::client_config(&ca_file, Some((&certificate, &key))).unwrap();
        config.client_auth_cert_resolver = client.client_auth_cert_resolver.clone();
        let socket = backend.connect(two.listener.address()).await.unwrap();
        let tls = connect_tls(&backend, socket, Arc::new(config)).await.unwrap();
        assert!(
            handshake::greet(&backend, &roster, &identity(1), &tls, crate::greeting::Purpose::Link(SHARD))
                .await
                .is_err()
        );

        // A certificate that is also valid for servers is not enough either, nor is the secret of plaintext
        // links.
        let roster = Roster::new(identity(1), secret("shared")).with_security(security(&ca, "shared"));
        let error = introduce(&backend, &roster, two.listener.address()).await.unwrap_err();
        assert!(error.message.contains("peer-secret"), "{error}");

        // Its holder cannot relay the proofs between two nodes.
        let listener = backend.listen(PRIVATE).await.unwrap();
        let tls = security(&ca, "other").tls;
        let relaying = async {
            let caller = listener.accept().await.unwrap();
            let caller: Link<_> =
                accept_tls(&backend, caller, tls.peer_server_config(), BytesMut::new()).await.unwrap();
            let callee = backend.connect(two.listener.address()).await.unwrap();
            let callee = connect_tls(&backend, callee, tls.peer_client_config()).await.unwrap();
            relay(caller, callee, &RefCell::default()).await;
        };
        let (linked, ()) = join2(link_at(&backend, one, two, listener.local_addr()), relaying).await;
        assert!(linked.unwrap_err().contains("peer-secret"));
    });
}

#[test]
fn open_links_survive_a_reload_and_an_expired_certificate_and_new_ones_use_the_new_certificate() {
    run(6, |backend| async move {
        let ca = authority();
        let nodes = [node(&backend, 1, Some(&ca)).await, node(&backend, 2, Some(&ca)).await];
        share_members(&nodes);
        let [one, two] = &nodes;
        round_trip(&backend, one, two, "before".into()).await;
        let ca = ca.with_validity_days(Some(10));
        let reload = |days_ago: i64| {
            let then = UnixMillis(now().0 - days_ago * DAY_MS);
            let [ca, certificate, key] = files(&ca, ca.node(&["node.example"], then).unwrap());
            two.roster.security().unwrap().tls.replace(NodeTls::new(&ca, &certificate, &key, then).unwrap());
        };
        reload(50);
        backend.sleep(Duration::from_secs(5)).await;
        round_trip(&backend, one, two, "after".into()).await;
        assert_eq!(one.recorder.disconnects.get(), 0);
        for (from, to) in [(one, two), (two, one)] {
            let error = link(&backend, from, to).await.unwrap_err();
            assert!(error.contains("expired"), "{error}");
        }
        reload(0);
        assert_eq!([link(&backend, one, two).await, link(&backend, two, one).await], [Ok(true), Ok(true)]);
    });
}

#[test]
fn nodes_connect_at_every_step_of_a_secret_rotation_and_its_end_closes_the_old_links() {
    run(9, |backend| async move {
        let ca = authority();
        let nodes = [
            node(&backend, 1, Some(&ca)).await,
            node(&backend, 2, Some(&ca)).await,
            node(&backend, 3, Some(&ca)).await,
        ];
        share_members(&nodes);
        let [one, two, stale] = &nodes;
        round_trip(&backend, stale, two, "before".into()).await;
        for (own, accepted) in [("peer", "next"), ("next", "peer"), ("next", "next")] {
            for node in [one, two] {
                assert_eq!(stale.recorder.disconnects.get(), 0);
                node.roster
                    .security()
                    .unwrap()
                    .secrets
                    .replace(secret(own).unwrap(), Vec::from_iter(secret(accepted)));
                assert_eq!(
                    (link(&backend, one, two).await, link(&backend, two, one).await),
                    (Ok(true), Ok(true))
                );
                backend.sleep(Duration::from_secs(2)).await;
            }
        }
        assert!(stale.recorder.disconnects.get() > 0);
        assert!(link(&backend, stale, two).await.unwrap_err().contains("peer-secret"));
    });
}
