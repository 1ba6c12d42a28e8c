//! Tests of fairness between native push subscriptions.

use crate::common::{NativeClient, config, run_node};
use bytes::BytesMut;
use flumen_io::mem::MemWorld;
use flumen_model::{Offset, RaftGroupId};
use flumen_wire::*;

#[test]
fn a_subscription_with_ample_credit_still_takes_turns_with_the_others() {
    const SUBSCRIPTIONS: usize = 4;
    const EACH: usize = 60;
    const BATCH: usize = 60_000;
    let mut config = config(1);
    config.limits.cache_bytes = 32 << 20;
    config.limits.credit_bytes_max = 32 << 20;
    let client = |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let groups: Vec<RaftGroupId> = connection.create("orders", SUBSCRIPTIONS as u32).await;
        for _ in 0..EACH {
            for raft_group in &groups {
                connection.produce(*raft_group, &[&"x".repeat(BATCH)]).await.unwrap();
            }
        }
        let reader = NativeClient::connect(&backend, 0).await;
        let mut requests = BytesMut::new();
        for (handle, &raft_group) in (0..).zip(&groups) {
            let request =
                SubscribeRequest { group: raft_group, handle, offset: Offset(0), credit_bytes: 32 << 20 };
            encode_request(handle, &request, &mut requests).unwrap();
        }
        reader.send(requests.freeze()).await;
        for _ in &groups {
            reader.reply().await.unwrap();
        }
        let mut bytes = 0;
        let mut turns = Vec::new();
        while bytes < SUBSCRIPTIONS * EACH * BATCH {
            for (handle, body) in reader.take_pushes().await {
                bytes += body.len();
                turns.push(handle);
            }
        }
        let all = [0, 1, 2, 3];
        assert!(turns.len() >= 3 * SUBSCRIPTIONS, "{turns:?}");
        for round in turns.chunks(SUBSCRIPTIONS).take(3) {
            assert!(all.iter().all(|handle| round.contains(handle)), "{turns:?}");
        }
    };
    run_node(&MemWorld::new(), 1, 1, config, |machine| machine, client);
}
