//! Golden bytes for the kinds from Authenticate on, written from FORMAT.md.

use crate::hex;
use bytes::{Bytes, BytesMut};
use flumen_model::node::transaction_report::{TransactionStatus, TransactionSummary};
use flumen_model::node::transactions::ProducerEpoch;
use flumen_model::security::*;
use flumen_model::{NodeId, Offset, RaftGroupId, UnixMillis};
use flumen_wire::node::*;
use flumen_wire::*;
use std::fmt::Debug;

macro_rules! acls {
    ($before:literal) => {
        concat!($before, "01000000 02 01000000 74 04 03000000 553a61 01000000 2a 03 02")
    };
}

/// The request and reply body of each kind, as hexadecimal text.
pub(crate) const BODIES: &[(FrameKind, &str, &str)] = &[
    (FrameKind::Authenticate, "01000000 6d 02000000 0102", "0000 01000000 03 01 0900000000000000"),
    (FrameKind::ListUsers, "", "0000 01000000 01000000 61 01000000 02 00100000 01000000 03000000 553a61"),
    (FrameKind::AlterUser, "01000000 61 01000000 01 00100000 01000000 ab 01000000 ac 01000000 ad 01", "0000"),
    (FrameKind::DeleteUser, "01000000 61", acls!("0000")),
    (FrameKind::SetSuperUser, "03000000 553a61 01", "0000"),
    (FrameKind::ListAcls, "00 00 01 00 00 00 00", acls!("0000")),
    (FrameKind::CreateAcls, acls!(""), "0000"),
    (
        FrameKind::DeleteAcls,
        "0103 01 01000000 74 03 01 03000000 553a61 01 01000000 2a 0104 0103",
        acls!("0000"),
    ),
    (FrameKind::ListQuotas, "", "0000 01000000 01 01 01000000 61 00 01 0700000000000000"),
    (FrameKind::AlterQuota, "00 01 00 02000000 00 01 0700000000000000 01 00", "0000"),
    (FrameKind::SetSecurityMode, "02", "0000"),
    (
        FrameKind::SecurityStatus,
        "",
        "0000 02000000 01 01 d204000000000000 ffffffffffffffff 01000000 03000000 03000000 683a31 \
         01000000 03000000 3a3a31 03000000 553a61 01000000 63 01000000 72 01 0500000000000000",
    ),
    (
        FrameKind::CopyCompacted,
        "1000000000000000 0100000000000000 0200000000000000",
        "0000 0300000000000000 0400000000000000 0500000000000000 0600000000000000 \
         0700000000000000 0800000000000000 0900000000000000 01000000 74",
    ),
    (
        FrameKind::Compact,
        "01000000 74 01000000 02000000",
        "0000 01000000 02000000 01000000 65 0300000000000000 0400000000000000",
    ),
    (
        FrameKind::DescribeCompaction,
        "01000000 74 01000000 02000000",
        "0000 01000000 02000000 03000000 00000000 0100000000000000 0200000000000000 0300000000000000 \
         0400000000000000 0500000000000000 0600000000000000 0700000000000000 01 0800000000000000 \
         0900000000000000 0a00000000000000 0b00000000000000 01000000 68 01000000 64",
    ),
    (FrameKind::InitTransactions, "01000000 78 09000000", "0000 0700000000000000 0200"),
    (FrameKind::AddToTransaction, "01000000 78 0700000000000000 0200 01000000 1000000000000000", "0000"),
    (
        FrameKind::EndTransaction,
        "01000000 78 0700000000000000 0200 01 01000000 67 01000000 6d 03000000 00000000",
        "0000 0700000000000000 0200",
    ),
    (
        FrameKind::ListTransactions,
        "01000000 78",
        "0000 01000000 01000000 78 03 0700000000000000 0200 09000000 ffffffffffffffff 0500000000000000",
    ),
    (
        FrameKind::DescribeTransaction,
        "01000000 78",
        "0000 01000000 78 03 0700000000000000 0200 09000000 ffffffffffffffff 0500000000000000 \
         01000000 01000000 74 04000000 01000000 01000000 67 00000000",
    ),
    (FrameKind::AbortTransaction, "01000000 78", "0000"),
    (FrameKind::Activity, "02000000", "0000 05000000 02000000 7b7d"),
    (FrameKind::ChangeSettings, "03000000 01000000 01000000 6b 01000000 76 01000000 01000000 75", "0000"),
    (
        FrameKind::DescribeHealth,
        "01000000 1100000000000000",
        "0000 01000000 1100000000000000 04000000 66756c6c 01000000 01000000 01000000 03000000",
    ),
    (FrameKind::AssignedTopics, "01000000 67", "0000 00000000"),
    (
        FrameKind::CopySnapshots,
        "0900000000000000 01000000 1000000000000000",
        "0000 0700000000000000 0000000000000000 0900000000000000 09000000 01000000 01000000 74",
    ),
    (
        FrameKind::HoldRecords,
        "0900000000000000 01000000 1000000000000000 0200000000000000",
        "0000 01000000 0300000000000000 0400000000000000",
    ),
    (FrameKind::CheckRight, "03 02 01 01000000 74 01", "0000"),
    (FrameKind::Mirror, "01000000 31", "0000 01000000 32"),
    (FrameKind::Tiering, "01000000 31", "0000 01000000 32"),
    (FrameKind::CountJobs, "00000000", "0000 00000000 0100000000000000 0200000000000000"),
    (FrameKind::DescribeMembers, "01000000 67", "0000 01000000 31 01000000 32 01000000 33 04000000 00000000"),
    (
        FrameKind::DescribeGaps,
        "01000000 1100000000000000",
        "0000 01000000 1100000000000000 01000000 0200000000000000 0300000000000000",
    ),
    (
        FrameKind::ScanJobs,
        "1100000000000000 0200000000000000 0300000000000000 01 01000000 6b 00 01 00",
        "0000 01000000 0200000000000000 03 04 ffffffffffffffff 01 01000000 6b ffffffffffffffff",
    ),
    (
        FrameKind::PreviewRetention,
        "01000000 1100000000000000 0900000000000000",
        "0000 01000000 1100000000000000 0200000000000000",
    ),
    (FrameKind::DescribeDelivery, "1100000000000000 0200000000000000", "0000 01 05 01"),
    (FrameKind::ReleaseJobs, "1100000000000000 01", "0000 0200000000000000"),
    (FrameKind::ConfirmStart, "1100000000000000 0700000000000000 0200000000000000 01", "0000"),
];

fn check<R: Request + PartialEq + Debug>(request: R, reply: R::Reply)
where
    R::Reply: PartialEq + Debug,
{
    let (_, golden_request, golden_reply) = BODIES.iter().find(|(kind, ..)| *kind == R::KIND).unwrap();
    let mut out = BytesMut::new();
    encode_request(7, &request, &mut out).unwrap();
    let (header, body) = crate::one_frame(out);
    assert_eq!((header.kind(), &body[..]), (R::KIND.number(), &hex(golden_request)[..]), "{request:?}");
    assert_eq!(R::get(&body), Ok(request));
    let mut out = BytesMut::new();
    encode_reply::<R>(7, &reply, &mut out);
    let body = out.freeze().slice(FRAME_HEADER_BYTES..);
    assert_eq!(body, hex(golden_reply), "{reply:?}");
    assert_eq!(decode_reply::<R>(&body), Ok(reply));
}

fn acls() -> Vec<Acl> {
    let acl = Acl::allow("U:a", Operation::Read, ResourceType::Topic, "t");
    vec![Acl { pattern_type: PatternType::Prefixed, permission: Permission::Deny, ..acl }]
}

fn alter_user() -> AlterUserRequest {
    let credential = ScramCredential {
        mechanism: ScramMechanism::Sha256,
        iterations: 4096,
        salt: vec![171],
        stored_key: vec![172],
        server_key: vec![173],
    };
    AlterUserRequest { name: "a".into(), credentials: vec![credential], must_be_new: true }
}

#[test]
fn logins_and_users_are_golden() {
    check(
        AuthenticateRequest { mechanism: "m".into(), token: vec![1, 2].into() },
        AuthenticateReply { token: vec![3].into(), is_complete: true, session_lifetime_ms: 9 },
    );
    let user = UserDescription { name: "a".into(), credentials: vec![(ScramMechanism::Sha512, 4096)] };
    check(ListUsersRequest {}, ListUsersReply { users: vec![user], super_users: vec!["U:a".into()] });
    check(alter_user(), Empty);
    check(DeleteUserRequest { name: "a".into() }, AclsReply { acls: acls() });
    check(SetSuperUserRequest { principal: "U:a".into(), is_super_user: true }, Empty);
}

#[test]
fn acls_and_quotas_are_golden() {
    check(ListAclsRequest { filter: AclFilter::default() }, AclsReply { acls: acls() });
    check(CreateAclsRequest { acls: acls() }, Empty);
    let filter = AclFilter {
        resource_type: Some(ResourceType::Group),
        resource_name: Some("t".into()),
        pattern: PatternFilter::Exact(PatternType::Literal),
        principal: Some("U:a".into()),
        host: Some("*".into()),
        operation: Some(Operation::Write),
        permission: Some(Permission::Allow),
    };
    check(DeleteAclsRequest { filter }, AclsReply { acls: acls() });
    let entity = QuotaEntity { user: Some(QuotaName::Named("a".into())), client_id: None };
    let quota = Quota { entity, kind: QuotaKind::Fetch, bytes_per_second: 7 };
    check(ListQuotasRequest {}, ListQuotasReply { quotas: vec![quota] });
    let entity = QuotaEntity { user: None, client_id: Some(QuotaName::Default) };
    let rates = vec![(QuotaKind::Produce, Some(7)), (QuotaKind::Fetch, None)];
    check(AlterQuotaRequest { entity, rates }, Empty);
}

#[test]
fn the_mode_and_the_status_are_golden() {
    check(SetSecurityModeRequest { mode: SecurityMode::Enforce }, Empty);
    let client = ObservedClient {
        address: "::1".into(),
        principal: "U:a".into(),
        client_id: "c".into(),
        reason: "r".into(),
        is_connected: true,
        age_ms: 5,
    };
    let status = SecurityStatusReply {
        node: NodeId(2),
        is_secured: true,
        mode: SecurityMode::Observe,
        certificate_expiry: Some(UnixMillis(1234)),
        ca_expiry: None,
        members: vec![(NodeId(3), "h:1".into())],
        observed: vec![client],
    };
    check(SecurityStatusRequest {}, status);
}

#[test]
fn the_copy_of_a_compacted_partition_is_golden() {
    let copy = CopyReply { journal_bytes: 7, end: Offset(8), bytes: 9, piece: "t".into() };
    check(
        CopyCompactedRequest { raft_group: RaftGroupId(16), from: Offset(1), to: Offset(2) },
        CopyCompactedReply {
            cleaned: Offset(3),
            horizon: Offset(4),
            up_to: Offset(5),
            stored_bytes: 6,
            copy,
        },
    );
}

#[test]
fn the_start_and_the_state_of_compaction_are_golden() {
    let topic = || "t".to_owned();
    let partition = flumen_model::PartitionNumber(2);
    let target =
        CompactionTarget { partition, error: "e".into(), up_to: Offset(3), high_watermark: Offset(4) };
    check(
        CompactRequest { topic: topic(), partitions: vec![partition] },
        CompactReply { partitions: vec![target] },
    );
    let report = flumen_model::node::compaction_report::CompactionReport {
        ordered_up_to: Offset(1),
        ordered_horizon: Offset(2),
        passed: Offset(3),
        cleaned: Offset(4),
        horizon: Offset(5),
        bytes: 6,
        dirty_bytes: 7,
        is_pending: true,
        pass_bytes_done: 8,
        pass_bytes_total: 9,
        last_pass: Some(UnixMillis(10)),
        last_pass_bytes_freed: 11,
        hold: "h".into(),
        hold_detail: "d".into(),
    };
    let replicas = vec![ReplicaCompaction { partition, node: NodeId(3), error: String::new(), report }];
    check(
        DescribeCompactionRequest { topic: topic(), partitions: vec![partition] },
        DescribeCompactionReply { replicas },
    );
}

#[test]
fn debug_output_has_no_secret() {
    let token = Bytes::from_static(b"hunter2");
    let request = AuthenticateRequest { mechanism: "PLAIN".into(), token: token.clone() };
    let reply = AuthenticateReply { token, is_complete: true, session_lifetime_ms: 0 };
    let text = format!("{:?} {reply:?} {:?}", AnyRequest::Authenticate(request), alter_user());
    assert!(text.contains("PLAIN") && !text.contains("hunter2") && !text.contains("17"), "{text}");
}

#[test]
fn transactions_are_golden() {
    let (id, producer) = (|| "x".to_owned(), ProducerEpoch { id: flumen_model::ProducerId(7), epoch: 2 });
    check(InitTransactionsRequest { id: id(), timeout_ms: 9 }, ProducerEpochReply { producer });
    check(AddToTransactionRequest { id: id(), producer, partitions: vec![RaftGroupId(16)] }, Empty);
    let offsets = flumen_wire::CommitAsMemberRequest {
        subscription: "g".into(),
        member: "m".into(),
        epoch: 3,
        positions: Vec::new(),
    };
    check(
        EndTransactionRequest { id: id(), producer, commits: true, offsets },
        ProducerEpochReply { producer },
    );
    let status = TransactionStatus::PrepareAbort;
    let summary = TransactionSummary { id: id(), status, producer, timeout_ms: 9, started: None, age_ms: 5 };
    check(
        ListTransactionsRequest { after: id() },
        ListTransactionsReply { transactions: vec![summary.clone()] },
    );
    let partitions = vec![("t".into(), flumen_model::PartitionNumber(4))];
    check(
        DescribeTransactionRequest { id: id() },
        DescribeTransactionReply { summary, partitions, groups: vec!["g".into()], unmarked: Vec::new() },
    );
    check(AbortTransactionRequest { id: id() }, Empty);
}

#[test]
fn the_messages_for_operators_have_these_bytes() {
    check(ActivityRequest { from: 2 }, ActivityReply { next: 5, entries: Bytes::from_static(b"{}") });
    check(
        ChangeSettingsRequest {
            node: Some(NodeId(3)),
            set: vec![("k".into(), "v".into())],
            unset: vec!["u".into()],
        },
        Empty,
    );
}

#[test]
fn the_messages_about_health_have_these_bytes() {
    let raft_group = flumen_model::RaftGroupId(17);
    let isr = vec![NodeId(1)];
    let offline = vec![NodeId(3)];
    let partitions = vec![PartitionHealth { raft_group, status: "full".into(), isr, offline }];
    check(DescribeHealthRequest { raft_groups: vec![raft_group] }, DescribeHealthReply { partitions });
    let gaps = vec![OffsetGap { start: flumen_model::Offset(2), end: flumen_model::Offset(3) }];
    check(
        DescribeGapsRequest { raft_groups: vec![raft_group] },
        DescribeGapsReply { partitions: vec![PartitionGaps { raft_group, gaps }] },
    );
    check(
        PreviewRetentionRequest { raft_groups: vec![raft_group], retention_bytes: 9 },
        PreviewRetentionReply { partitions: vec![(raft_group, Offset(2))] },
    );
    check(AssignedTopicsRequest { group: "g".into() }, AssignedTopicsReply { topics: Vec::new() });
}

#[test]
fn the_messages_for_backups_have_these_bytes() {
    let mut piece = BytesMut::new();
    flumen_wire::Body::put(&Snapshots { snapshots: vec![Bytes::from_static(b"t")] }, &mut piece);
    check(
        CopySnapshotsRequest { hold_ms: 9, raft_groups: vec![RaftGroupId(16)] },
        flumen_wire::CopyReply { journal_bytes: 7, end: Offset(0), bytes: 9, piece: piece.freeze() },
    );
    check(
        HoldRecordsRequest { run: 9, partitions: vec![(RaftGroupId(16), Offset(2))] },
        HoldRecordsReply { low_disks: vec![(3, 4)] },
    );
    let operation = Operation::Read;
    let resource_type = ResourceType::Topic;
    check(CheckRightRequest { operation, resource_type, name: Some("t".into()), is_required: true }, Empty);
    check(MirrorRequest { json: "1".into() }, MirrorReply { json: "2".into() });
    check(TieringRequest { json: "1".into() }, TieringReply { json: "2".into() });
    check(CountJobsRequest { groups: vec![] }, CountJobsReply { queues: vec![], blocked: 1, scheduled: 2 });
    check(
        DescribeMembersRequest { group: "g".into() },
        DescribeMembersReply {
            state: "1".into(),
            protocol: "2".into(),
            assignor: "3".into(),
            count: 4,
            members: vec![],
        },
    );
}

#[test]
fn a_scan_of_jobs_has_its_documented_bytes() {
    use flumen_model::{Offset, RaftGroupId};
    let job =
        ListedJob { offset: Offset(2), state: 3, deliveries: 4, due: None, has_key: true, key: "k".into() };
    check(
        ScanJobsRequest {
            raft_group: RaftGroupId(17),
            from: Offset(2),
            end: Offset(3),
            has_key: true,
            key: "k".into(),
            includes_ready: false,
            cancels: true,
            is_dry_run: false,
        },
        ScanJobsReply { jobs: vec![job], next: None },
    );
    check(
        DescribeDeliveryRequest { raft_group: RaftGroupId(17), offset: Offset(2) },
        DescribeDeliveryReply { was_abandoned: true, deliveries_max: 5, is_ordered: true },
    );
    check(
        ReleaseJobsRequest { raft_group: RaftGroupId(17), with_departed: true },
        ReleaseJobsReply { released: 2 },
    );
    check(
        ConfirmStartRequest { raft_group: RaftGroupId(17), worker: 7, offset: Offset(2), is_alone: true },
        Empty,
    );
}
