//! Revocations while a client subscribes, waits for records, or holds acquired ones.

use super::*;
use flumen_io::local::timeout;
use flumen_model::ShardId;
use flumen_wire::node::FEATURE_SECURITY;
use std::rc::Rc;

/// Two sweeps.
const SWEPT: Duration = Duration::from_secs(2);
const LONG_POLL_MS: u32 = 60_000;

/// The number of pushes and the ends of subscriptions that have arrived by now.
async fn received(client: &NativeClient) -> (usize, Vec<Code>) {
    client.call(&PingRequest {}).await.unwrap();
    (client.pushes.take().len(), client.ended.take().into_iter().map(|(_, error)| error.code).collect())
}

/// The error code of the request that is waiting.
async fn pending_error(s: &Secured, client: &NativeClient) -> Option<Code> {
    let (_, reply) = timeout(&s.backend, SWEPT, client.reply()).await.expect("the request ends").unwrap();
    Code::from_number(u16::from_le_bytes([reply[0], reply[1]]))
}

#[test]
fn a_record_that_follows_a_revocation_reaches_no_subscriber_fetch_or_worker() {
    on_node(1, |s| async move {
        s.add_user("app").await;
        s.create_acls(vec![acl("app", Read, Topic, "jobs"), acl("app", Read, Group, "jobs")]).await;
        let admin = s.native(1, 0, ADMIN).await;
        let [group, _] = create(&admin, "jobs", true).await;
        let [subscriber, fetcher, worker] =
            [s.native(1, 0, "app").await, s.native(1, 0, "app").await, s.native(1, 0, "app").await];
        subscriber.call(&subscribe(group, 1 << 16)).await.unwrap();
        fetcher.send(request(9, &fetch(group, 0, LONG_POLL_MS))).await;
        worker.send(request(9, &acquire(group, LONG_POLL_MS))).await;
        s.backend.sleep(Duration::from_millis(10)).await;

        // Without a pause, so that the record comes before the sweep.
        admin.call_node(&node::DeleteAclsRequest { filter: AclFilter::default() }).await.unwrap();
        admin.produce(group, &["secret"]).await.unwrap();
        assert_eq!(pending_error(&s, &fetcher).await, Some(Code::TopicAuthorizationFailed));
        assert_eq!(pending_error(&s, &worker).await, Some(Code::TopicAuthorizationFailed));
        assert_eq!(received(&subscriber).await, (0, vec![Code::TopicAuthorizationFailed]));
        assert_eq!(admin.call(&acquire(group, 1000)).await.unwrap().lent[0].deliveries, 1);
    });
}

#[test]
fn a_revocation_ends_idle_reads_and_releases_held_records_and_a_new_grant_applies_at_once() {
    on_node(2, |s| async move {
        s.add_user("app").await;
        s.create_acls(vec![acl("app", Read, Topic, "*"), acl("app", Read, Group, "jobs")]).await;
        let admin = s.native(1, 0, ADMIN).await;
        let [group, _] = create(&admin, "jobs", true).await;
        let [other, _] = create(&admin, "other", false).await;
        admin.produce(group, &["job"]).await.unwrap();
        let [subscriber, fetcher, worker] =
            [s.native(1, 0, "app").await, s.native(1, 0, "app").await, s.native(1, 0, "app").await];
        subscriber.call(&subscribe(group, 0)).await.unwrap();
        subscriber.call(&SubscribeRequest { handle: 2, ..subscribe(other, 1 << 16) }).await.unwrap();
        assert_eq!(worker.call(&acquire(group, 0)).await.unwrap().lent.len(), 1);
        worker.send(request(9, &acquire(group, LONG_POLL_MS))).await;
        fetcher.send(request(9, &fetch(group, 1, LONG_POLL_MS))).await;

        s.allow("someone", Read, Topic, "jobs").await;
        s.backend.sleep(SWEPT / 2).await;
        assert!(
            admin.call(&acquire(group, 1000)).await.unwrap().lent.is_empty(),
            "an unrelated change ends nothing"
        );

        s.deny("app", Read, Topic, "jobs").await;
        assert_eq!(pending_error(&s, &fetcher).await, Some(Code::TopicAuthorizationFailed));
        assert_eq!(pending_error(&s, &worker).await, Some(Code::TopicAuthorizationFailed));
        assert_eq!(received(&subscriber).await, (0, vec![Code::TopicAuthorizationFailed]));
        assert_eq!(admin.call(&acquire(group, 1000)).await.unwrap().lent.len(), 1, "the record is released");
        admin.produce(other, &["still allowed"]).await.unwrap();
        assert_eq!(subscriber.take_pushes().await.len(), 1);

        s.revoke("app").await;
        s.allow("app", Read, Topic, "jobs").await;
        assert_eq!(code(fetcher.call(&fetch(group, 0, 0)).await), None);
    });
}

#[test]
fn a_revoked_worker_keeps_the_jobs_of_an_ordered_queue_until_their_locks_end() {
    on_node(2, |s| async move {
        s.add_user("app").await;
        s.create_acls(vec![acl("app", Read, Topic, "jobs"), acl("app", Read, Group, "jobs")]).await;
        let admin = s.native(1, 0, ADMIN).await;
        let mut queue = new_topic("jobs", true);
        queue.settings.push(("queue.order".into(), "key".into()));
        admin.call(&queue).await.unwrap();
        let topics = admin.call(&MetadataRequest { topics: vec!["jobs".into()] }).await.unwrap().topics;
        let group = topics[0].partitions.iter().find(|partition| partition.shard.0 == 0).unwrap().group;
        admin.produce(group, &["job"]).await.unwrap();
        let worker = s.native(1, 0, "app").await;
        assert_eq!(worker.call(&acquire(group, 1000)).await.unwrap().lent.len(), 1);

        s.deny("app", Read, Topic, "jobs").await;
        assert!(admin.call(&acquire(group, 25_000)).await.unwrap().lent.is_empty());
        assert_eq!(admin.call(&acquire(group, 10_000)).await.unwrap().lent.len(), 1);
    });
}

#[test]
fn a_deleted_user_gets_no_further_push_even_while_observing() {
    on_node(3, |s| async move {
        s.add_user("app").await;
        s.set_mode(SecurityMode::Observe).await;
        let admin = s.native(1, 0, ADMIN).await;
        let app = s.native(1, 0, "app").await;
        let [group, _] = create(&admin, "orders", false).await;
        app.call(&subscribe(group, 1 << 16)).await.unwrap();
        admin.call_node(&DeleteUserRequest { name: "app".to_owned() }).await.unwrap();
        admin.produce(group, &["secret"]).await.unwrap();
        while app.reply().await.is_some() {}
        assert!(app.pushes.borrow().is_empty());
    });
}

/// A client of protocol version 1 on each node, at the shard that serves a topic's only partition there.
async fn forwarded_clients(s: &Secured, topic: &str, user: &str) -> Vec<Rc<NativeClient>> {
    let mut clients = Vec::new();
    for id in s.alive() {
        let metadata =
            s.native(id, 0, ADMIN).await.call(&MetadataRequest { topics: vec![topic.to_owned()] }).await;
        let shard: ShardId = metadata.unwrap().topics[0].partitions[0].shard;
        let hello = HelloRequest { features: FEATURE_SECURITY, ..HelloRequest::new("test", Some(shard)) };
        let client = NativeClient::try_connect(&s.backend, s.native_address(id), hello).await.unwrap();
        client.login(&credentials_of(user)).await.unwrap();
        clients.push(client);
    }
    clients
}

#[test]
fn forwarded_requests_are_checked_and_revoked_where_the_client_is_connected() {
    on_cluster(4, |s| async move {
        s.add_user("app").await;
        let group = s.create_topic("orders", 1).await[0];
        s.allow("app", Read, Topic, "orders").await;
        let subscribers = forwarded_clients(&s, "orders", "app").await;
        let fetchers = forwarded_clients(&s, "orders", "app").await;
        let producer = forwarded_clients(&s, "orders", ADMIN).await.remove(0);
        producer.produce(group, &["first"]).await.unwrap();
        for (subscriber, fetcher) in subscribers.iter().zip(&fetchers) {
            assert_eq!(code(subscriber.produce(group, &["x"]).await), Some(Code::TopicAuthorizationFailed));
            subscriber.call(&subscribe(group, 1 << 16)).await.unwrap();
            assert_eq!(subscriber.take_pushes().await.len(), 1);
            fetcher.send(request(9, &fetch(group, 1, LONG_POLL_MS))).await;
        }
        s.revoke("app").await;
        for fetcher in &fetchers {
            assert_eq!(pending_error(&s, fetcher).await, Some(Code::TopicAuthorizationFailed));
        }
        producer.produce(group, &["secret"]).await.unwrap();
        s.backend.sleep(SWEPT).await;
        for subscriber in &subscribers {
            assert_eq!(received(subscriber).await, (0, vec![Code::TopicAuthorizationFailed]));
        }
    });
}

#[test]
fn leader_changes_are_pushed_only_for_topics_that_may_still_be_described() {
    on_cluster(5, |s| async move {
        for user in ["app", "other"] {
            s.add_user(user).await;
            s.allow(user, Describe, Topic, "orders").await;
        }
        s.create_topic("orders", 1).await;
        let routes = RoutesRequest { topics: Vec::new() };
        let leader =
            s.native(1, 0, ADMIN).await.call(&routes).await.unwrap().topics[0].partitions[0].node.unwrap().0;
        let app = s.native(leader % 3 + 1, 0, "app").await;
        let other = s.native(leader % 3 + 1, 0, "other").await;
        for client in [&app, &other] {
            client.call(&routes).await.unwrap();
        }
        s.revoke("app").await;
        s.kill(leader);
        let has_update = async |client: &NativeClient| {
            received(client).await;
            client.leader_updates.take().iter().any(|update| !update.leaders.is_empty())
        };
        s.wait("the new leader is pushed", async || has_update(&other).await.then_some(())).await;
        assert!(!has_update(&app).await);
    });
}
