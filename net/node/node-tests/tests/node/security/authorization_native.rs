//! Authorization and quotas on the native protocol.

mod quotas;
mod revocation;
mod rules;

use super::fixture::*;
use crate::common::raw::request;
use crate::common::{NativeClient, batch};
use flumen_io::IoBackend;
use flumen_model::security::Operation::*;
use flumen_model::security::ResourceType::{Cluster, Group, Topic};
use flumen_model::security::{AclFilter, SecurityMode};
use flumen_model::{Code, Offset, RaftGroupId, Result};
use flumen_simulated_node::credentials;
use flumen_wire::node::{
    AlterUserRequest, DeleteUserRequest, ListAclsRequest, SecurityStatusRequest, SetSecurityModeRequest,
};
use flumen_wire::*;
use std::time::Duration;

fn code<T>(result: Result<T>) -> Option<Code> {
    result.err().map(|error| error.code)
}

fn new_topic(name: &str, is_queue: bool) -> CreateTopicRequest {
    let settings =
        vec![("queue".to_owned(), is_queue.to_string()), ("retention.ms".to_owned(), "-1".to_owned())];
    CreateTopicRequest { name: name.to_owned(), partitions: 2, settings }
}

/// Creates a topic on a standalone node, and returns one partition for each shard.
async fn create(admin: &NativeClient, name: &str, is_queue: bool) -> [RaftGroupId; 2] {
    admin.call(&new_topic(name, is_queue)).await.unwrap();
    let topics = admin.call(&MetadataRequest { topics: vec![name.to_owned()] }).await.unwrap().topics;
    [0, 1]
        .map(|shard| topics[0].partitions.iter().find(|partition| partition.shard.0 == shard).unwrap().group)
}

fn fetch(group: RaftGroupId, offset: u64, wait_ms: u32) -> FetchRequest {
    FetchRequest { group, offset: Offset(offset), bytes_max: 1 << 16, wait_ms, bytes_min: 1 }
}

fn subscribe(group: RaftGroupId, credit_bytes: u32) -> SubscribeRequest {
    SubscribeRequest { group, handle: 1, offset: Offset(0), credit_bytes }
}

fn acquire(group: RaftGroupId, wait_ms: u32) -> AcquireRequest {
    AcquireRequest { groups: vec![group], worker: 1, records_max: 100, bytes_max: 1 << 16, wait_ms }
}

#[test]
fn a_denial_does_not_tell_whether_a_topic_or_group_exists() {
    on_node(1, |s| async move {
        s.add_user("app").await;
        s.create_topic("secret", 1).await;
        let app = s.native(1, 0, "app").await;
        let mut errors = Vec::new();
        for name in ["secret", "missing", "not a name"].map(str::to_owned) {
            errors.push([
                app.call(&new_topic(&name, false)).await.unwrap_err(),
                app.call(&DeleteTopicRequest { name: name.clone() }).await.unwrap_err(),
                app.call(&ReplicasRequest { topic: name.clone() }).await.unwrap_err(),
                app.call(&FetchOffsetsRequest { subscription: name }).await.unwrap_err(),
            ]);
        }
        assert!(errors.iter().all(|each| *each == errors[0]), "{errors:?}");
    });
}

#[test]
fn lists_and_settings_show_only_what_may_be_described() {
    on_node(2, |s| async move {
        s.add_user("app").await;
        let admin = s.native(1, 0, ADMIN).await;
        let app = s.native(1, 0, "app").await;
        create(&admin, "jobs", true).await;
        create(&admin, "secret", false).await;
        s.allow("app", Read, Topic, "jobs").await;
        for topics in [vec![], vec!["secret".to_owned(), "jobs".to_owned()]] {
            let routes = app.call(&RoutesRequest { topics: topics.clone() }).await.unwrap().topics;
            let found = app.call(&MetadataRequest { topics }).await.unwrap().topics;
            assert_eq!((found.len(), routes.len(), &routes[0].name[..]), (1, 1, "jobs"));
            assert_eq!(found[0].settings, [("queue".to_owned(), "true".to_owned())]);
        }
        s.allow("app", DescribeConfigs, Topic, "jobs").await;
        assert!(app.call(&MetadataRequest { topics: vec![] }).await.unwrap().topics[0].settings.len() > 1);
    });
}

#[test]
fn internal_raft_groups_and_the_recovery_client_id_give_no_access() {
    on_node(3, |s| async move {
        s.add_user("app").await;
        s.create_acls(vec![acl("app", All, Topic, "*"), acl("app", All, Cluster, "kafka-cluster")]).await;
        let hello = secure_hello(RECOVERY_CLIENT_ID, 0);
        let app = NativeClient::try_connect(&s.backend, s.native_address(1), hello).await.unwrap();
        app.login(&credentials_of("app")).await.unwrap();
        let recover = RecoverRequest { lost: Vec::new(), is_confirmed: false };
        assert_eq!(code(app.call(&recover).await), Some(Code::ClusterAuthorizationFailed));
        for internal in [RaftGroupId::METADATA, RaftGroupId::OFFSETS] {
            assert!(app.call(&fetch(internal, 0, 0)).await.is_err());
            assert!(app.call(&subscribe(internal, 1)).await.is_err());
            assert!(app.produce(internal, &["x"]).await.is_err());
        }
    });
}

#[test]
fn making_a_queue_needs_write_on_its_dead_letter_topic() {
    on_node(4, |s| async move {
        s.add_user("app").await;
        s.allow("app", All, Topic, "jobs").await;
        let app = s.native(1, 0, "app").await;
        assert_eq!(code(app.call(&new_topic("jobs", true)).await), Some(Code::TopicAuthorizationFailed));
        app.call(&new_topic("jobs", false)).await.unwrap();
        let alter = AlterTopicRequest { name: "jobs".to_owned(), settings: new_topic("jobs", true).settings };
        assert_eq!(code(app.call(&alter).await), Some(Code::TopicAuthorizationFailed));
        s.allow("app", Write, Topic, "dlq.jobs").await;
        app.call(&alter).await.unwrap();
    });
}

#[test]
fn a_denied_produce_without_acks_is_not_written_and_closes_the_connection() {
    on_node(5, |s| async move {
        s.add_user("app").await;
        let admin = s.native(1, 0, ADMIN).await;
        let app = s.native(1, 0, "app").await;
        let [group, _] = create(&admin, "orders", false).await;
        app.send(request(9, &ProduceRequest { group, acks: Acks::None, batch: batch(&["x"]) })).await;
        let (_, closing) = app.reply().await.unwrap();
        assert_eq!(code(decode_reply::<HelloRequest>(&closing)), Some(Code::TopicAuthorizationFailed));
        assert!(app.reply().await.is_none());
        assert_eq!(admin.produce(group, &["first"]).await, Ok(Offset(0)));
    });
}

#[test]
fn the_right_to_alter_the_cluster_does_not_reach_a_super_users_password() {
    on_node(6, |s| async move {
        s.add_user("ops").await;
        s.allow("ops", All, Cluster, "kafka-cluster").await;
        let ops = s.native(1, 0, "ops").await;
        let set = |name: &str| AlterUserRequest {
            name: name.to_owned(),
            credentials: credentials("x"),
            must_be_new: false,
        };
        assert_eq!(code(ops.call_node(&set("other")).await), None);
        assert_eq!(code(ops.call_node(&set(ADMIN)).await), Some(Code::ClusterAuthorizationFailed));
        let delete = DeleteUserRequest { name: ADMIN.to_owned() };
        assert_eq!(code(ops.call_node(&delete).await), Some(Code::ClusterAuthorizationFailed));
    });
}

#[test]
fn observing_lists_a_subscriber_that_lacks_a_right_and_still_guards_security_itself() {
    on_node(7, |s| async move {
        s.add_user("app").await;
        s.set_mode(SecurityMode::Off).await;
        let admin = s.native(1, 0, ADMIN).await;
        let app = s.native(1, 0, "app").await;
        let [group, _] = create(&admin, "orders", false).await;
        app.call(&subscribe(group, 1 << 16)).await.unwrap();
        s.set_mode(SecurityMode::Observe).await;
        s.backend.sleep(Duration::from_secs(2)).await;
        let observed = admin.call_node(&SecurityStatusRequest {}).await.unwrap().observed;
        let listed: Vec<_> =
            observed.iter().map(|one| (&*one.principal, &*one.reason, one.is_connected)).collect();
        assert_eq!(listed, [("User:app", "lacks Read on Topic orders", true)]);
        admin.produce(group, &["x"]).await.unwrap();
        assert_eq!(app.take_pushes().await.len(), 1);

        let anonymous = s.native_anonymous(1, 0).await;
        let list = ListAclsRequest { filter: AclFilter::default() };
        let enforce = SetSecurityModeRequest { mode: SecurityMode::Enforce };
        assert_eq!(code(anonymous.call_node(&list).await), Some(Code::ClusterAuthorizationFailed));
        assert_eq!(code(anonymous.call_node(&enforce).await), Some(Code::ClusterAuthorizationFailed));
    });
}

#[test]
fn a_node_without_security_says_so_and_keeps_serving_the_connection() {
    run(8, Setup { is_secured: false, ..Setup::default() }, |s| async move {
        let client = s.native_anonymous(1, 0).await;
        assert_eq!(code(client.login(&credentials_of("app")).await), Some(Code::SecurityDisabled));
        let list = ListAclsRequest { filter: AclFilter::default() };
        assert_eq!(code(client.call_node(&list).await), Some(Code::SecurityDisabled));
        assert!(!client.call_node(&SecurityStatusRequest {}).await.unwrap().is_secured);
        let [group, _] = create(&client, "orders", false).await;
        assert_eq!(client.produce(group, &["x"]).await, Ok(Offset(0)));
    });
}
