//! Every request kind with no rights, with each needed right missing or denied, and with just the needed
//! rights.

use super::*;
use bytes::{Bytes, BytesMut};
use flumen_model::cluster::AdminOperation;
use flumen_model::node::transactions::ProducerEpoch;
use flumen_model::security::{
    Acl, CLUSTER_NAME, Operation, Permission, QuotaEntity, QuotaKind, QuotaName, ResourceType,
};
use flumen_wire::node::{self};
use flumen_wire::{AnyRequest as R, FrameKind as K};

type Right = (Operation, ResourceType, &'static str);

/// One request, and the rights that it needs; `None` if only a super user may make it.
type Case = (R, Option<Vec<Right>>);

/// The cases of a kind. A new kind does not compile without its own.
fn cases(kind: K, group: RaftGroupId, queue: RaftGroupId) -> Vec<Case> {
    let text = |text: &str| text.to_owned();
    let needs = |request, rights: &[Right]| vec![(request, Some(rights.to_vec()))];
    let on_topic = |request, operation| needs(request, &[(operation, Topic, "t")]);
    let on_group = |request, operation| needs(request, &[(operation, Group, "g")]);
    let on_cluster = |request, operation| needs(request, &[(operation, Cluster, CLUSTER_NAME)]);
    let worker = [(Read, Topic, "q"), (Read, Group, "q")];
    let consumer = [(Read, Topic, "t"), (Read, Group, "g")];
    let subscription = text("g");
    let positions = vec![committed(group)];
    let filter = AclFilter { principal: Some(text("User:other")), ..AclFilter::default() };
    let delete = |name| R::DeleteTopic(DeleteTopicRequest { name: text(name) });
    let order = |order| R::AdminOperation(AdminOperationRequest { order });
    let readers = |is_reader| R::Readers(ReadersRequest { subscription: text("g"), is_reader });
    let list = || R::ListSubscriptions(ListSubscriptionsRequest {});
    let id = text("x");
    let producer = ProducerEpoch { epoch: 9, ..ProducerEpoch::default() };
    let on_id = |operation| (operation, ResourceType::TransactionalId, "x");
    match kind {
        // Every connection of this test makes the first two without rights, and Credit has no reply to look
        // at.
        K::Hello
        | K::Authenticate
        | K::Credit
        | K::Push
        | K::PushEnd
        | K::LeaderUpdates
        | K::Skip
        | K::Compacted => Vec::new(),
        K::CheckRight => {
            let resource_type = ResourceType::Topic;
            let name = Some(text("t"));
            on_topic(
                R::CheckRight(node::CheckRightRequest {
                    operation: Alter,
                    resource_type,
                    name,
                    is_required: true,
                }),
                Alter,
            )
        }
        K::Mirror => {
            let mirror = |json| R::Mirror(node::MirrorRequest { json: text(json) });
            [
                on_cluster(mirror(r#""list""#), Describe),
                vec![(mirror(r#"{"create":{"dry_run":true}}"#), None)],
            ]
            .concat()
        }
        K::Tiering => {
            let tiering = |json| R::Tiering(node::TieringRequest { json: text(json) });
            [
                on_cluster(tiering(r#""status""#), Describe),
                on_topic(tiering(r#"{"topic":"t"}"#), Describe),
                vec![(tiering(r#"{"set":"file:///x"}"#), None)],
            ]
            .concat()
        }
        K::Ping => needs(R::Ping(PingRequest {}), &[]),
        K::Unsubscribe => needs(R::Unsubscribe(UnsubscribeRequest { handle: 1 }), &[]),
        K::Metadata => on_topic(R::Metadata(MetadataRequest { topics: vec![text("t")] }), Describe),
        K::Routes => on_topic(R::Routes(RoutesRequest { topics: vec![text("t")] }), Describe),
        K::Describe => on_topic(R::Describe(DescribeRequest { groups: vec![group] }), Describe),
        K::DescribeHealth => {
            on_topic(R::DescribeHealth(node::DescribeHealthRequest { raft_groups: vec![group] }), Describe)
        }
        K::Replicas => on_topic(R::Replicas(ReplicasRequest { topic: text("t") }), Describe),
        K::ListOffsets => {
            on_topic(R::ListOffsets(ListOffsetsRequest { group, of: OffsetOf::Latest }), Describe)
        }
        K::Produce => {
            on_topic(R::Produce(ProduceRequest { group, acks: Acks::Quorum, batch: batch(&["x"]) }), Write)
        }
        K::Fetch => on_topic(R::Fetch(fetch(group, 0, 0)), Read),
        K::Subscribe => on_topic(R::Subscribe(subscribe(group, 0)), Read),
        K::Trim => on_topic(R::Trim(TrimRequest { group, before_offset: Offset(0) }), Delete),
        K::Compact => {
            on_topic(R::Compact(node::CompactRequest { topic: text("t"), partitions: vec![] }), Delete)
        }
        K::DescribeCompaction => {
            let request = node::DescribeCompactionRequest { topic: text("t"), partitions: vec![] };
            on_topic(R::DescribeCompaction(request), Describe)
        }
        K::AlterTopic => {
            let settings = new_topic("t", false).settings;
            on_topic(R::AlterTopic(AlterTopicRequest { name: text("t"), settings }), AlterConfigs)
        }
        K::GrowTopic => on_topic(R::GrowTopic(GrowTopicRequest { name: text("t"), partitions: 3 }), Alter),
        K::InitProducer => {
            let request = || R::InitProducer(InitProducerRequest {});
            [on_topic(request(), Write), on_cluster(request(), IdempotentWrite)].concat()
        }
        K::CreateTopic => {
            let create = |name| R::CreateTopic(new_topic(name, false));
            [needs(create("a"), &[(Create, Topic, "a")]), on_cluster(create("b"), Create)].concat()
        }
        K::DeleteTopic => {
            [needs(delete("a"), &[(Delete, Topic, "a")]), on_cluster(delete("b"), Delete)].concat()
        }
        K::Acquire => needs(R::Acquire(acquire(queue, 0)), &worker),
        K::Acknowledge => needs(
            R::Acknowledge(AcknowledgeRequest { group: queue, worker: 1, settlements: Vec::new() }),
            &worker,
        ),
        K::DescribeDelivery => {
            let request = node::DescribeDeliveryRequest { raft_group: queue, offset: Offset(0) };
            needs(R::DescribeDelivery(request), &worker)
        }
        K::ConfirmStart => {
            let request =
                node::ConfirmStartRequest { raft_group: queue, worker: 1, offset: Offset(0), is_alone: true };
            needs(R::ConfirmStart(request), &worker)
        }
        K::ReleaseJobs => needs(
            R::ReleaseJobs(node::ReleaseJobsRequest { raft_group: queue, with_departed: true }),
            &[(Delete, Topic, "q")],
        ),
        K::PreviewRetention => {
            let request = node::PreviewRetentionRequest { raft_groups: vec![group], retention_bytes: 1 };
            on_topic(R::PreviewRetention(request), Describe)
        }
        K::DescribeGaps => {
            on_topic(R::DescribeGaps(node::DescribeGapsRequest { raft_groups: vec![group] }), Describe)
        }
        K::ScanJobs => {
            let scan = |cancels| {
                R::ScanJobs(node::ScanJobsRequest { cancels, ..node::ScanJobsRequest::of(queue, None) })
            };
            [needs(scan(false), &[(Read, Topic, "q")]), needs(scan(true), &[(Delete, Topic, "q")])].concat()
        }
        K::CountJobs => {
            needs(R::CountJobs(node::CountJobsRequest { groups: vec![queue] }), &[(Describe, Topic, "q")])
        }
        K::DescribeQueues => {
            needs(R::DescribeQueues(DescribeQueuesRequest { groups: vec![queue] }), &[(Describe, Topic, "q")])
        }
        K::CommitOffsets => {
            needs(R::CommitOffsets(CommitOffsetsRequest { subscription, positions }), &consumer)
        }
        K::CommitAsMember => {
            let request = CommitAsMemberRequest { subscription, member: text(""), epoch: -1, positions };
            needs(R::CommitAsMember(request), &consumer)
        }
        K::FetchOffsets => needs(
            R::FetchOffsets(FetchOffsetsRequest { subscription }),
            &[(Describe, Group, "g"), (Describe, Topic, "t")],
        ),
        K::ListSubscriptions => [on_group(list(), Describe), on_cluster(list(), Describe)].concat(),
        K::DeleteSubscription => {
            on_group(R::DeleteSubscription(DeleteSubscriptionRequest { subscription }), Delete)
        }
        K::DescribeMembers => {
            on_group(R::DescribeMembers(node::DescribeMembersRequest { group: subscription }), Describe)
        }
        K::AssignedTopics => {
            on_group(R::AssignedTopics(node::AssignedTopicsRequest { group: subscription }), Describe)
        }
        K::Readers => [on_group(readers(false), Describe), on_group(readers(true), Read)].concat(),
        K::Heartbeat => {
            let request = HeartbeatRequest {
                subscription: text("members"),
                member: text("m"),
                epoch: 0,
                client_id: text("test"),
                topics: vec![text("t")],
                owned: Vec::new(),
            };
            needs(R::Heartbeat(request), &[(Read, Group, "members"), (Describe, Topic, "t")])
        }
        K::InitTransactions => needs(
            R::InitTransactions(node::InitTransactionsRequest { id, timeout_ms: 1000 }),
            &[on_id(Write)],
        ),
        K::AddToTransaction => needs(
            R::AddToTransaction(node::AddToTransactionRequest { id, producer, partitions: vec![group] }),
            &[on_id(Write), (Write, Topic, "t")],
        ),
        K::EndTransaction => {
            let offsets = CommitAsMemberRequest { subscription, member: text(""), epoch: -1, positions };
            needs(
                R::EndTransaction(node::EndTransactionRequest { id, producer, commits: true, offsets }),
                &[on_id(Write), consumer[0], consumer[1]],
            )
        }
        K::ListTransactions => {
            needs(R::ListTransactions(node::ListTransactionsRequest { after: text("") }), &[on_id(Describe)])
        }
        K::DescribeTransaction => {
            needs(R::DescribeTransaction(node::DescribeTransactionRequest { id }), &[on_id(Describe)])
        }
        K::AbortTransaction => {
            needs(R::AbortTransaction(node::AbortTransactionRequest { id }), &[on_id(Write)])
        }
        K::CopySnapshots => {
            vec![(R::CopySnapshots(node::CopySnapshotsRequest { hold_ms: 0, raft_groups: Vec::new() }), None)]
        }
        K::HoldRecords => {
            vec![(R::HoldRecords(node::HoldRecordsRequest { run: 1, partitions: Vec::new() }), None)]
        }
        K::Activity => on_cluster(R::Activity(node::ActivityRequest { from: 0 }), Describe),
        K::ChangeSettings => on_cluster(
            R::ChangeSettings(node::ChangeSettingsRequest {
                node: None,
                set: Vec::new(),
                unset: vec![text("log_level")],
            }),
            AlterConfigs,
        ),
        K::Status => on_cluster(R::Status(StatusRequest {}), Describe),
        K::AdminOperation => [
            on_cluster(order(AdminOperation::Look), Describe),
            on_cluster(order(AdminOperation::StopBalance), Alter),
        ]
        .concat(),
        K::Recover => vec![(R::Recover(RecoverRequest { lost: Vec::new(), is_confirmed: false }), None)],
        K::Copy => {
            let request =
                CopyRequest { group: RaftGroupId::METADATA, from: None, to: Offset(0), position: 0 };
            vec![(R::Copy(request), None)]
        }
        K::CopyCompacted => {
            let request = node::CopyCompactedRequest { raft_group: group, from: Offset(0), to: Offset(0) };
            vec![(R::CopyCompacted(request), None)]
        }
        K::ListUsers => on_cluster(R::ListUsers(node::ListUsersRequest {}), Describe),
        K::AlterUser => {
            let request =
                AlterUserRequest { name: text("other"), credentials: credentials("x"), must_be_new: true };
            on_cluster(R::AlterUser(request), Alter)
        }
        K::DeleteUser => on_cluster(R::DeleteUser(DeleteUserRequest { name: text("other") }), Alter),
        K::SetSuperUser => {
            vec![(
                R::SetSuperUser(node::SetSuperUserRequest {
                    principal: text("User:CN=x"),
                    is_super_user: true,
                }),
                None,
            )]
        }
        K::ListAcls => on_cluster(R::ListAcls(ListAclsRequest { filter }), Describe),
        K::CreateAcls => on_cluster(
            R::CreateAcls(node::CreateAclsRequest { acls: vec![acl("other", Read, Topic, "t")] }),
            Alter,
        ),
        K::DeleteAcls => on_cluster(R::DeleteAcls(node::DeleteAclsRequest { filter }), Alter),
        K::ListQuotas => on_cluster(R::ListQuotas(node::ListQuotasRequest {}), DescribeConfigs),
        K::AlterQuota => {
            let entity = QuotaEntity { user: Some(QuotaName::Named(text("other"))), client_id: None };
            let request = node::AlterQuotaRequest { entity, rates: vec![(QuotaKind::Fetch, Some(1))] };
            on_cluster(R::AlterQuota(request), AlterConfigs)
        }
        K::SetSecurityMode => {
            vec![(R::SetSecurityMode(SetSecurityModeRequest { mode: SecurityMode::Enforce }), None)]
        }
        K::SecurityStatus => on_cluster(R::SecurityStatus(SecurityStatusRequest {}), Describe),
    }
}

fn committed(group: RaftGroupId) -> OffsetCommit {
    OffsetCommit { group, offset: Offset(0), leader_epoch: 0, metadata: String::new() }
}

/// Whether the node served a request. Any error but a denial fails the test.
async fn is_served(client: &NativeClient, request: &R) -> bool {
    let mut body = BytesMut::new();
    request.put(&mut body);
    let header = crate::common::raw::header(body.len() as u32, request.kind().number(), 1, 0, 0);
    client.send([&header[..], &body].concat().into()).await;
    let (_, reply) = client.reply().await.expect("the connection stays open");
    match error_in(request.kind(), &reply) {
        None => true,
        Some(
            Code::TopicAuthorizationFailed
            | Code::GroupAuthorizationFailed
            | Code::ClusterAuthorizationFailed
            | Code::TransactionalIdAuthorizationFailed,
        ) => false,
        // A standalone node refuses these after it has authorized them.
        Some(Code::Unsupported | Code::InvalidRequest)
            if matches!(request, R::AdminOperation(_) | R::Recover(_) | R::Mirror(_) | R::Tiering(_)) =>
        {
            true
        }
        // The producer is wrong, and there is no transaction.
        Some(Code::ProducerFenced | Code::UnknownTransactionalId | Code::InvalidTransactionState) => true,
        // The worker holds no record.
        Some(Code::NotAcquired) if matches!(request, R::ConfirmStart(_)) => true,
        // The topic is not compacted.
        Some(Code::InvalidRequest) if matches!(request, R::Compact(_) | R::DescribeCompaction(_)) => true,
        Some(code) => panic!("{request:?} failed with {code:?}"),
    }
}

/// The error of a reply or of its only item. An item that was filtered out counts as denied.
fn error_in(kind: K, reply: &Bytes) -> Option<Code> {
    let missing = |is_empty: bool| is_empty.then_some(Code::TopicAuthorizationFailed);
    Code::from_number(u16::from_le_bytes([reply[0], reply[1]])).or_else(|| match kind {
        K::Metadata => missing(decode_reply::<MetadataRequest>(reply).unwrap().topics.is_empty()),
        K::Routes => missing(decode_reply::<RoutesRequest>(reply).unwrap().topics.is_empty()),
        K::FetchOffsets => missing(decode_reply::<FetchOffsetsRequest>(reply).unwrap().positions.is_empty()),
        K::ListSubscriptions => {
            missing(decode_reply::<ListSubscriptionsRequest>(reply).unwrap().names.is_empty())
        }
        K::ListTransactions => missing(
            flumen_wire::decode_reply::<node::ListTransactionsRequest>(reply)
                .unwrap()
                .transactions
                .is_empty(),
        ),
        K::DescribeHealth => missing(
            flumen_wire::decode_reply::<node::DescribeHealthRequest>(reply).unwrap().partitions.is_empty(),
        ),
        K::PreviewRetention => missing(
            flumen_wire::decode_reply::<node::PreviewRetentionRequest>(reply).unwrap().partitions.is_empty(),
        ),
        K::DescribeGaps => missing(
            flumen_wire::decode_reply::<node::DescribeGapsRequest>(reply).unwrap().partitions.is_empty(),
        ),
        K::Describe => decode_reply::<DescribeRequest>(reply).unwrap().groups[0].error,
        K::CountJobs => flumen_wire::decode_reply::<node::CountJobsRequest>(reply).unwrap().queues[0].error,
        K::DescribeQueues => decode_reply::<DescribeQueuesRequest>(reply).unwrap().queues[0].error,
        _ => None,
    })
}

/// The sets of ACLs that must not be enough: none, and each right missing, denied, or replaced by weaker
/// ones.
fn insufficient(needed: &[Acl]) -> Vec<Vec<Acl>> {
    let mut sets = Vec::new();
    for right in needed {
        let others: Vec<_> = needed.iter().filter(|other| *other != right).cloned().collect();
        let is_weaker = |operation: &&Operation| !operation.covers(Permission::Allow, right.operation);
        let weaker =
            Operation::ALL.iter().filter(is_weaker).map(|&operation| Acl { operation, ..right.clone() });
        sets.push(Vec::new());
        sets.push(weaker.chain(others).collect());
        sets.push([needed, &[Acl { permission: Permission::Deny, ..right.clone() }]].concat());
    }
    sets
}

#[test]
fn every_request_kind_needs_exactly_its_rights() {
    on_node(1, |s| async move {
        s.add_user("app").await;
        let admin = s.native(1, 0, ADMIN).await;
        let app = s.native(1, 0, "app").await;
        let [group, _] = create(&admin, "t", false).await;
        let [queue, _] = create(&admin, "q", true).await;
        let grant = async |acls: Vec<Acl>| {
            admin.call_node(&node::DeleteAclsRequest { filter: AclFilter::default() }).await.unwrap();
            if !acls.is_empty() {
                admin.call_node(&node::CreateAclsRequest { acls }).await.unwrap();
            }
        };
        for (request, rights) in flumen_wire::KINDS.iter().flat_map(|row| cases(row.kind, group, queue)) {
            let Some(rights) = rights else {
                grant(vec![acl("app", All, Topic, "*"), acl("app", All, Cluster, CLUSTER_NAME)]).await;
                assert!(!is_served(&app, &request).await && is_served(&admin, &request).await, "{request:?}");
                continue;
            };
            let needed: Vec<_> =
                rights.iter().map(|&(operation, of, name)| acl("app", operation, of, name)).collect();
            for acls in insufficient(&needed) {
                grant(acls.clone()).await;
                assert!(!is_served(&app, &request).await, "{request:?} was served with {acls:?}");
            }
            grant(needed).await;
            assert!(is_served(&app, &request).await, "{request:?} was denied with {rights:?}");
        }
    });
}
