//! Tests of corruption in the committed offsets: requests for them fail, and everything else is served.

use crate::common::*;
use flumen_io::mem::MemWorld;
use flumen_model::{Code, Offset, RaftGroupId};
use flumen_wire::*;

const SUBSCRIPTION: &str = "who-keeps-its-place";

fn commit(raft_group: RaftGroupId, offset: u64) -> CommitOffsetsRequest {
    let position =
        OffsetCommit { group: raft_group, offset: Offset(offset), leader_epoch: 0, metadata: String::new() };
    CommitOffsetsRequest { subscription: SUBSCRIPTION.into(), positions: vec![position] }
}

/// Flips a bit of the first commit in the journal.
fn corrupt_a_commit(world: &MemWorld) {
    let needle = SUBSCRIPTION.as_bytes();
    for (path, _) in world.files() {
        let bytes = world.read_file(&path).unwrap();
        if let Some(at) = position_of(needle, &bytes) {
            return world.corrupt(&path, at as u64, 0x40).unwrap();
        }
    }
    panic!("no commit is on the disk");
}

#[test]
fn corrupt_committed_offsets_return_errors_and_every_topic_is_served() {
    let world = MemWorld::new();
    let filled = |backend| async move {
        let connection = NativeClient::connect(&backend, 0).await;
        let raft_group = connection.create("orders", 1).await[0];
        for number in 0..5 {
            connection.produce(raft_group, &["one"]).await.unwrap();
            connection.call(&commit(raft_group, number)).await.unwrap();
        }
    };
    run_one(&world, 1, filled);
    corrupt_a_commit(&world);
    // Twice: the corruption is remembered.
    for seed in [2, 3] {
        let asks = move |backend| async move {
            let connection = NativeClient::connect(&backend, 0).await;
            let raft_group = connection.groups("orders").await[0];
            assert!(connection.produce(raft_group, &["more"]).await.is_ok());
            let fetch = FetchOffsetsRequest { subscription: SUBSCRIPTION.into() };
            assert_eq!(connection.call(&fetch).await.unwrap_err().code, Code::Corrupt);
            assert_eq!(connection.call(&ListSubscriptionsRequest {}).await.unwrap_err().code, Code::Corrupt);
            assert_eq!(connection.call(&commit(raft_group, 1)).await.unwrap_err().code, Code::Corrupt);
            let name = format!("made-in-life-{seed}");
            connection.create(&name, 1).await;
            connection
                .call(&DeleteTopicRequest { name })
                .await
                .expect("deleting a topic needs no committed offsets");
        };
        run_one(&world, seed, asks);
    }
}
