//! Quotas on the native protocol, measured on the simulated clock.

use super::*;
use flumen_model::security::{QuotaEntity, QuotaKind, QuotaName};
use std::rc::Rc;

const RATE: u64 = 10_000;
const SECONDS: u64 = 20;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Traffic {
    Produce,
    Fetch,
    Push,
    Acquire,
}

fn user(name: &str) -> QuotaEntity {
    QuotaEntity { user: Some(QuotaName::Named(name.to_owned())), client_id: None }
}

fn value() -> String {
    "x".repeat(1000)
}

/// Transfers records as fast as the node allows for [`SECONDS`], and returns their size.
async fn transfer(s: Rc<Secured>, client: Rc<NativeClient>, traffic: Traffic, group: RaftGroupId) -> u64 {
    let until = s.backend.now().plus(Duration::from_secs(SECONDS));
    let batch_bytes = batch(&[&value()]).len();
    let mut total = 0;
    if traffic == Traffic::Push {
        client.call(&subscribe(group, 1 << 16)).await.unwrap();
    }
    loop {
        let bytes = match traffic {
            Traffic::Produce => client.produce(group, &[&value()]).await.map(|_| batch_bytes).unwrap(),
            Traffic::Fetch => {
                client.call(&fetch(group, (total / batch_bytes) as u64, 0)).await.unwrap().batches.len()
            }
            Traffic::Acquire => client.call(&acquire(group, 0)).await.unwrap().batches.len(),
            Traffic::Push => {
                let bytes: usize =
                    client.take_pushes().await.iter().map(|(_, push)| push.len() - PUSH_HEAD_BYTES).sum();
                client.send(request(9, &CreditRequest { handle: 1, credit_bytes: bytes as u32 })).await;
                bytes
            }
        };
        assert!(
            bytes > 0 && total < (RATE * SECONDS * 3 / 5) as usize,
            "{traffic:?} is not throttled evenly"
        );
        if s.backend.now() > until {
            return total as u64;
        }
        total += bytes;
    }
}

#[test]
fn connections_on_two_cores_share_a_quota_evenly_and_within_ten_percent() {
    for traffic in [Traffic::Produce, Traffic::Fetch, Traffic::Push, Traffic::Acquire] {
        on_node(1, move |s| async move {
            s.add_user("app").await;
            s.create_acls(vec![acl("app", All, Topic, "t"), acl("app", Read, Group, "t")]).await;
            let groups = create(&*s.native(1, 0, ADMIN).await, "t", traffic == Traffic::Acquire).await;
            for (shard, group) in (0..).zip(groups).filter(|_| traffic != Traffic::Produce) {
                let admin = s.native(1, shard, ADMIN).await;
                for _ in 0..130 {
                    admin.produce(group, &[&value()]).await.unwrap();
                }
            }
            let kind = if traffic == Traffic::Produce { QuotaKind::Produce } else { QuotaKind::Fetch };
            s.set_quota(user("app"), kind, Some(RATE)).await;
            let clients = [s.native(1, 0, "app").await, s.native(1, 1, "app").await];
            let [first, second] = [0, 1]
                .map(|at| s.backend.spawn(transfer(s.clone(), clients[at].clone(), traffic, groups[at])));
            let total = first.await + second.await;
            assert!(total.abs_diff(RATE * SECONDS) <= RATE * SECONDS / 10, "{traffic:?}: {total} bytes");
        });
    }
}

#[test]
fn a_long_pause_sends_keepalives_spares_other_clients_and_ends_with_its_quota() {
    on_node(2, |s| async move {
        s.add_user("app").await;
        s.allow("app", Write, Topic, "t").await;
        s.set_quota(user("app"), QuotaKind::Produce, Some(1)).await;
        let admin = s.native(1, 0, ADMIN).await;
        let app = s.native(1, 0, "app").await;
        let [group, _] = create(&admin, "t", false).await;
        app.send(request(9, &ProduceRequest { group, acks: Acks::Quorum, batch: batch(&[&value()]) })).await;
        s.backend.sleep(Duration::from_secs(5)).await;
        assert_eq!(admin.produce(group, &["overtakes"]).await, Ok(Offset(0)));

        s.set_quota(user("app"), QuotaKind::Produce, None).await;
        let (_, reply) = flumen_io::local::timeout(&s.backend, Duration::from_secs(2), app.reply())
            .await
            .unwrap()
            .unwrap();
        assert_eq!(decode_reply::<ProduceRequest>(&reply).unwrap().base_offset, Offset(1));
        assert!((4..=7).contains(&app.leader_updates.take().len()), "one keepalive each second");
    });
}

#[test]
fn a_batch_whose_right_is_revoked_during_its_pause_is_not_written() {
    on_node(3, |s| async move {
        s.add_user("app").await;
        s.allow("app", Write, Topic, "t").await;
        s.set_quota(user("app"), QuotaKind::Produce, Some(300)).await;
        let admin = s.native(1, 0, ADMIN).await;
        let app = s.native(1, 0, "app").await;
        let [group, _] = create(&admin, "t", false).await;
        app.send(request(9, &ProduceRequest { group, acks: Acks::Quorum, batch: batch(&[&value()]) })).await;
        s.backend.sleep(Duration::from_secs(1)).await;
        s.revoke("app").await;
        let (_, reply) = app.reply().await.unwrap();
        assert_eq!(code(decode_reply::<ProduceRequest>(&reply)), Some(Code::TopicAuthorizationFailed));
    });
}
