//! Tests of what a node's status and log say about its bounded state.

use super::*;

async fn status(node: &Fixture) -> String {
    node.native.call(&flumen_wire::StatusRequest {}).await.unwrap().json
}

#[test]
fn a_deleted_topic_leaves_the_cache() {
    on_node(&[], async |node| {
        node.native.produce(node.partition, &["cached"]).await.unwrap();
        assert!(!status(&node).await.contains(r#""cached_bytes":0"#));
        assert_eq!(node.code(6, delete_topic("t")).await, 0);
        node.sleep(5).await;
        assert!(status(&node).await.contains(r#""cached_bytes":0"#));
    });
}

#[test]
fn the_limit_of_the_committed_offsets_shows_in_the_log_and_the_status() {
    use crate::common::{kafka::text, log};
    with_limits(Limits { consumer_groups_max: 1000, ..Limits::simulation() }, &[], async |node| {
        node.native.create("wide", 100).await;
        let code = async |group: usize| {
            let mut request = commit(&format!("g{group}"), "wide");
            let one = request.topics[0].partitions[0]
                .clone()
                .with_committed_metadata(Some(text(&"m".repeat(4000))));
            request.topics[0].partitions =
                (0..100).map(|number| one.clone().with_partition_index(number)).collect();
            call(&node.kafka, 8, &request).await.topics[0].partitions[0].error_code
        };
        let is_reached = async || status(&node).await.contains(r#""reached":true"#);
        log::capture();
        let mut groups = 0;
        while code(groups).await == 0 {
            assert!(!is_reached().await);
            groups += 1;
        }
        assert_eq!((code(groups).await, code(0).await, is_reached().await), (28, 0, true));
        let logged =
            log::take().into_iter().filter(|line| line.get("error").contains("all committed offsets"));
        assert_eq!(logged.count(), 1);
        assert_eq!(node.code(6, delete_topic("wide")).await, 0);
        node.sleep(1).await;
        assert!(!is_reached().await);
    });
}
