//! Tests of queues on a whole node: records that the group with the topic's name has committed are deleted,
//! and no others.

use crate::common::kafka::{KafkaClient, listening, name, text};
use crate::common::{NativeClient, config, run_node};
use flumen_io::IoBackend;
use flumen_io::mem::{MemBackend, MemWorld};
use flumen_kafka::messages::join_group_request::JoinGroupRequestProtocol;
use flumen_kafka::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use flumen_kafka::messages::offset_fetch_request::OffsetFetchRequestTopic;
use flumen_kafka::messages::{
    GroupId as GroupName, JoinGroupRequest, JoinGroupResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetFetchRequest, OffsetFetchResponse, SyncGroupRequest, SyncGroupResponse,
};
use flumen_kafka::{Api, codes};
use flumen_model::{Code, Offset, RaftGroupId};
use flumen_node::NodeConfig;
use flumen_wire::{
    AlterTopicRequest, CommitOffsetsRequest, CreateTopicRequest, DeleteTopicRequest, OffsetCommit,
};
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

fn on_a_node<F: Future<Output = ()> + 'static>(client: impl FnOnce(MemBackend) -> F + Send + 'static) {
    let kafka = listening(([127, 0, 0, 1], 9092).into(), 1);
    let config = NodeConfig { kafka: Some(kafka), ..config(2) };
    let seen = run_node(&MemWorld::new(), 1, 2, config, |machine| machine, client);
    assert!(seen.failed.get().is_none(), "{:?}", seen.failed.get());
}

/// A queue of one partition on another shard than the groups.
async fn queue(native: &Rc<NativeClient<MemBackend>>, settings: &[(&str, &str)]) -> RaftGroupId {
    let all = [("queue", "true")].iter().chain(settings);
    let settings = all.map(|(key, value)| (key.to_string(), value.to_string())).collect();
    native.call(&CreateTopicRequest { name: "jobs".to_owned(), partitions: 1, settings }).await.unwrap();
    native.groups("jobs").await[0]
}

async fn commit(
    native: &Rc<NativeClient<MemBackend>>,
    subscription: &str,
    raft_group: RaftGroupId,
    offset: u64,
) {
    let position =
        OffsetCommit { group: raft_group, offset: Offset(offset), leader_epoch: 0, metadata: String::new() };
    let commit = CommitOffsetsRequest { subscription: subscription.to_owned(), positions: vec![position] };
    native.call(&commit).await.unwrap();
}

/// What Kafka's clients are told that a group has committed.
async fn committed(client: &KafkaClient, group: &str) -> i64 {
    let topic = OffsetFetchRequestTopic::default().with_name(name("jobs")).with_partition_indexes(vec![0]);
    let request =
        OffsetFetchRequest::default().with_group_id(GroupName(text(group))).with_topics(Some(vec![topic]));
    let response: OffsetFetchResponse = client.call_version(Api::OffsetFetch, 7, &request).await;
    response.topics[0].partitions[0].committed_offset
}

#[test]
fn a_topic_cannot_become_a_queue_if_its_dead_letter_topic_name_would_be_too_long() {
    on_a_node(|backend| async move {
        let native = NativeClient::connect(&backend, 0).await;
        let name = "x".repeat(248);
        let queue = vec![("queue".to_owned(), "true".to_owned())];
        let create = |settings| CreateTopicRequest { name: name.clone(), partitions: 1, settings };
        assert_eq!(native.call(&create(queue.clone())).await.unwrap_err().code, Code::InvalidName);
        native.call(&create(Vec::new())).await.unwrap();
        let alter = AlterTopicRequest { name: name.clone(), settings: queue };
        assert_eq!(native.call(&alter).await.unwrap_err().code, Code::InvalidName);
    });
}

#[test]
fn committed_records_of_a_queue_are_deleted_and_a_new_consumer_starts_at_the_log_start() {
    on_a_node(|backend| async move {
        let native = NativeClient::connect(&backend, 0).await;
        let raft_group = queue(&native, &[]).await;
        for value in 0..10 {
            native.produce(raft_group, &[&value.to_string()]).await.unwrap();
        }
        let client = KafkaClient::connect(&backend).await;
        assert_eq!((committed(&client, "jobs").await, committed(&client, "others").await), (0, -1));
        // Commits of other groups delete nothing.
        commit(&native, "others", raft_group, 8).await;
        commit(&native, "jobs", raft_group, 4).await;
        backend.sleep(Duration::from_secs(3)).await;
        let left = native.read_all(raft_group, 0).await.unwrap();
        assert_eq!(left.first(), Some(&(4, "4".to_owned())));
        assert_eq!(left.len(), 6);
        assert_eq!(committed(&client, "jobs").await, 4);
    });
}

#[test]
fn a_commit_from_outside_the_group_cannot_skip_unread_records() {
    on_a_node(|backend| async move {
        let native = NativeClient::connect(&backend, 0).await;
        let raft_group = queue(&native, &[]).await;
        for _ in 0..5 {
            native.produce(raft_group, &["job"]).await.unwrap();
        }
        commit(&native, "jobs", raft_group, 2).await;
        let client = KafkaClient::connect(&backend).await;
        for (offset, is_taken) in [(5, false), (1, true)] {
            let part = OffsetCommitRequestPartition::default().with_committed_offset(offset);
            let topic =
                OffsetCommitRequestTopic::default().with_name(name("jobs")).with_partitions(vec![part]);
            let request = OffsetCommitRequest::default()
                .with_group_id(GroupName(text("jobs")))
                .with_topics(vec![topic]);
            let response: OffsetCommitResponse = client.call_version(Api::OffsetCommit, 8, &request).await;
            assert_eq!(response.topics[0].partitions[0].error_code == codes::NONE, is_taken, "to {offset}");
        }
    });
}

#[test]
fn a_full_queue_rejects_records_and_drops_none_until_some_are_consumed() {
    on_a_node(|backend| async move {
        let native = NativeClient::connect(&backend, 0).await;
        let raft_group = queue(&native, &[("retention.bytes", "1")]).await;
        native.produce(raft_group, &["first"]).await.unwrap();
        assert_eq!(native.produce(raft_group, &["second"]).await.unwrap_err().code, Code::DiskFull);
        backend.sleep(Duration::from_secs(20)).await;
        assert_eq!(native.read_all(raft_group, 0).await.unwrap(), [(0, "first".to_owned())]);
        commit(&native, "jobs", raft_group, 1).await;
        backend.sleep(Duration::from_secs(3)).await;
        native.produce(raft_group, &["second"]).await.unwrap();
        assert_eq!(native.read_all(raft_group, 0).await.unwrap(), [(1, "second".to_owned())]);
    });
}

/// The only member of a group, with its id and generation.
async fn join(client: &KafkaClient, group: &str) -> (GroupName, JoinGroupResponse) {
    let raft_group = GroupName(text(group));
    let protocol = JoinGroupRequestProtocol::default().with_name(text("range"));
    let request = JoinGroupRequest::default()
        .with_group_id(raft_group.clone())
        .with_session_timeout_ms(10_000)
        .with_rebalance_timeout_ms(10_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol]);
    let promised: JoinGroupResponse = client.call_version(Api::JoinGroup, 5, &request).await;
    let request = request.with_member_id(promised.member_id);
    let joined: JoinGroupResponse = client.call_version(Api::JoinGroup, 5, &request).await;
    let sync = SyncGroupRequest::default()
        .with_group_id(raft_group.clone())
        .with_generation_id(joined.generation_id)
        .with_member_id(joined.member_id.clone());
    let synced: SyncGroupResponse = client.call_version(Api::SyncGroup, 3, &sync).await;
    assert_eq!(synced.error_code, codes::NONE);
    (raft_group, joined)
}

#[test]
fn a_member_of_a_deleted_queue_commits_nothing_in_the_one_that_takes_its_name() {
    on_a_node(|backend| async move {
        let native = NativeClient::connect(&backend, 0).await;
        queue(&native, &[]).await;
        let client = KafkaClient::connect(&backend).await;
        let (raft_group, member) = join(&client, "jobs").await;
        let commit = async || {
            let part = OffsetCommitRequestPartition::default().with_committed_offset(5);
            let topic =
                OffsetCommitRequestTopic::default().with_name(name("jobs")).with_partitions(vec![part]);
            let request = OffsetCommitRequest::default()
                .with_group_id(raft_group.clone())
                .with_generation_id_or_member_epoch(member.generation_id)
                .with_member_id(member.member_id.clone())
                .with_topics(vec![topic]);
            let response: OffsetCommitResponse = client.call_version(Api::OffsetCommit, 8, &request).await;
            response.topics[0].partitions[0].error_code
        };
        assert_eq!(commit().await, codes::NONE);
        native.call(&DeleteTopicRequest { name: "jobs".to_owned() }).await.unwrap();
        let fresh = queue(&native, &[]).await;
        for _ in 0..8 {
            native.produce(fresh, &["job"]).await.unwrap();
        }
        assert_eq!(commit().await, 25, "UNKNOWN_MEMBER_ID: it rejoins, and fetches its offset again");
        backend.sleep(Duration::from_secs(3)).await;
        assert_eq!(native.read_all(fresh, 0).await.unwrap().len(), 8);
    });
}
