//! Test fixture: two shards on one simulated core, and the requests that group members send.

use bytes::Bytes;
use flumen_engine::groups::*;
use flumen_engine::offsets::Entry;
use flumen_engine::retention::{ClusterTime, RetentionPolicy};
use flumen_engine::{GroupCoordinator, Shard, ShardConfig};
use flumen_io::local::LocalQueue;
use flumen_io::mem::{MemBackend, MemMachine, MemWorld};
use flumen_io::{IoBackend, Machine};
use flumen_log::{ShardLogSpec, journal};
use flumen_model::node::limits::{BLOCK_BYTES, JOURNAL_FILES, Limits};
use flumen_model::node::topic::TopicSettings;
use flumen_model::{NodeId, Offset, PartitionNumber, Result, ShardId, TopicId};
use flumen_simulated_node::{follow_metadata, open_shard, start_shard};
use std::path::PathBuf;
use std::rc::Rc;
use uuid::Uuid;

pub const NODE: Uuid = Uuid::from_u128(7);

pub fn limits() -> Limits {
    Limits {
        group_retention_ms: 200_000,
        consumer_groups_max: 500,
        group_members_max: 1_000,
        ..crate::common::limits_with_real_journal()
    }
}

pub fn spec(shard: u16) -> ShardLogSpec {
    let limits = limits();
    ShardLogSpec {
        dir: PathBuf::from(format!("/data/shard-{shard:02}")),
        superblock_dir: "/data".into(),
        directory_id: NODE,
        shard: ShardId(shard),
        journal_file_bytes: limits.journal_bytes / JOURNAL_FILES as u64,
        journal_files: JOURNAL_FILES,
        reserve_bytes: BLOCK_BYTES as u64,
        limits,
    }
}

pub async fn format(backend: MemBackend) {
    for shard in 0..2 {
        let spec = spec(shard);
        backend.create_dir_all(&spec.dir).await.unwrap();
        journal::format(&backend, &spec.journal_spec(), |_, _| {}).await.unwrap();
        for dir in spec.dir.ancestors() {
            backend.sync_dir(dir).await.unwrap();
        }
    }
    crate::common::create_superblock(&backend, &spec(0), 0).await;
}

/// Two shards on one core, connected as a node connects them.
pub async fn start(backend: &MemBackend) -> [Rc<Shard<MemBackend>>; 2] {
    start_with(backend, limits()).await
}

pub async fn start_with(backend: &MemBackend, limits: Limits) -> [Rc<Shard<MemBackend>>; 2] {
    let mut shards = Vec::new();
    let mut inboxes = Vec::new();
    let reports = LocalQueue::unbounded();
    for id in 0..2 {
        let config = ShardConfig {
            drive: Default::default(),
            node: NodeId::FIRST,
            members: vec![NodeId::FIRST],
            log: ShardLogSpec { limits: limits.clone(), ..spec(id) },
            topic_defaults: TopicSettings::default(),
            seed: 1,
        };
        let shard = open_shard(backend.clone(), config).await.unwrap();
        let offsets_retention_ms = shard.limits().group_retention_ms;
        shard.time().set_retention_policy(RetentionPolicy {
            offsets_retention_ms,
            time: ClusterTime::Local,
            ..Default::default()
        });
        start_shard(&shard, Rc::new(|error| panic!("the log failed: {error}")));
        let inbox = LocalQueue::unbounded();
        let say = reports.clone();
        let follower = follow_metadata(
            shard.clone(),
            inbox.clone(),
            Rc::new(move |report| say.try_push(report).unwrap()),
        );
        drop(backend.spawn(follower));
        inboxes.push(inbox);
        shards.push(shard);
    }
    let [first, _]: [Rc<Shard<MemBackend>>; 2] = shards.try_into().ok().unwrap();
    first.require_controller().unwrap().connect(inboxes);
    let shard_zero = first.clone();
    drop(backend.spawn(async move {
        while let Some(report) = reports.pop().await {
            shard_zero.controller().unwrap().handle_report(report);
        }
    }));
    first.start_standalone(NODE, NODE, 2, flumen_engine::Level::NEWEST).await.unwrap();
    // Return shard 0 twice, as two connections. On a real node, the router forwards requests from other
    // shards.
    [first.clone(), first]
}

pub fn run<F: Future<Output = ()> + 'static>(
    machine: MemMachine,
    main: impl FnOnce(MemBackend) -> F + Send + 'static,
) {
    machine.run(vec![main]).unwrap();
}

pub fn coordinator(shard: &Shard<MemBackend>) -> &GroupCoordinator<MemBackend> {
    shard.group_coordinator().unwrap()
}

pub fn formatted() -> MemWorld {
    let world = MemWorld::new();
    run(MemMachine::new(world.clone(), 1), format);
    world
}

pub fn consumer(member: &str) -> JoinGroup {
    JoinGroup {
        group: "a group/1".into(),
        member: member.into(),
        instance: None,
        client_id: "test".into(),
        client_host: "/127.0.0.1".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![Protocol { name: "range".into(), metadata: Bytes::from_static(&[0; 6]) }],
        requires_member_id: false,
        may_skip_assignment: true,
    }
}

pub async fn join(shard: &Rc<Shard<MemBackend>>, member: &str) -> Result<Joined> {
    match coordinator(shard).request(consumer(member)).await? {
        JoinResponse::Joined(joined) => Ok(joined),
        JoinResponse::MemberIdRequired(id) => panic!("no member id was required: {id}"),
    }
}

/// Syncs; the leader assigns each member the generation number.
pub async fn sync(shard: &Rc<Shard<MemBackend>>, joined: &Joined) -> Result<Bytes> {
    let share = Bytes::from(joined.generation.to_string());
    let assignments =
        joined.members.iter().map(|member| (member.member.to_string(), share.clone())).collect();
    let request = SyncGroup {
        group: "a group/1".into(),
        generation: joined.generation,
        member: joined.member.to_string(),
        instance: None,
        protocol_type: None,
        protocol: None,
        assignments,
    };
    Ok(coordinator(shard).request(request).await?.assignment)
}

pub async fn commit(shard: &Rc<Shard<MemBackend>>, joined: &Joined, offset: u64) -> Result<()> {
    let entry = Entry {
        topic: TopicId(Uuid::from_u128(1)),
        partition: PartitionNumber(3),
        offset: Offset(offset),
        leader_epoch: 5,
        metadata: "kept".into(),
    };
    let request = CommitOffsets {
        group: "a group/1".into(),
        generation: joined.generation,
        member: joined.member.to_string(),
        instance: None,
        is_native: false,
        offsets: vec![entry],
    };
    coordinator(shard).request(request).await
}

pub async fn committed(shard: &Rc<Shard<MemBackend>>) -> Option<u64> {
    let found = coordinator(shard)
        .request(FetchOffsets { group: "a group/1".into(), partitions: None })
        .await
        .unwrap();
    let position = &found.first()?.committed;
    assert_eq!((position.leader_epoch, &*position.metadata), (5, "kept"));
    Some(position.offset.0)
}

pub async fn heartbeat(shard: &Rc<Shard<MemBackend>>, joined: &Joined) -> Result<()> {
    let group = "a group/1".into();
    let member = joined.member.to_string();
    coordinator(shard)
        .request(Heartbeat { group, generation: joined.generation, member, instance: None })
        .await
}
