//! What a Kafka producer sees of a planned leader move.

use crate::cluster::client::produce;
use crate::cluster::each;
use crate::cluster::nodes::ms;
use flumen_io::IoBackend;
use flumen_kafka::messages::ProduceResponse;
use flumen_kafka::{Api, codes};

#[test]
fn the_first_refusal_names_the_successor() {
    each(6, |nodes| async move {
        nodes.create("t", 1, 3).await;
        nodes.backend.sleep(ms(2_000)).await;
        let leader = nodes.partition_leaders("t").await[0].0;
        let operator = nodes.clone();
        let client = nodes.connect(leader).await;
        let moved =
            nodes.backend.spawn(async move { operator.configure(Some(leader), "maintenance", "true").await });
        let refusal = loop {
            let mut response: ProduceResponse =
                client.call(Api::Produce, 10, &produce("t", 0, "v")).await.unwrap();
            let part = response.responses[0].partition_responses.remove(0);
            if part.error_code == codes::NOT_LEADER_OR_FOLLOWER {
                break part;
            }
        };
        moved.await.unwrap();
        nodes.backend.sleep(ms(200)).await;
        assert_eq!(refusal.current_leader.leader_id.0, nodes.partition_leaders("t").await[0].0 as i32 + 1);
    });
}
