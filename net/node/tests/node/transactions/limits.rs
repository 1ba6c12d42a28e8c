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
