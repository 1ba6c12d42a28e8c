//! Tests of the metadata state machine, command by command. Submodules cover random histories and encodings.

use super::*;
use flumen_model::node::topic::{TopicName, TopicSettings};
use flumen_model::{Code, Error, PartitionNumber, TopicId, UnixMillis};
use flumen_replication::ReplicaId;
use uuid::Uuid;

mod availability;
mod bytes;
mod cluster;
mod histories;
mod placement;
mod reassignments;
mod replace;
mod shards;

const NODE: Uuid = Uuid::from_u128(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10);
const DIRECTORY: Uuid = Uuid::from_u128(0xd1);

/// A state machine and the index of its last command.
struct Fixture {
    machine: Metadata,
    index: u64,
}

fn init(shards: u16) -> Init {
    Init::fresh(NODE, DIRECTORY, shards, 0b1, UnixMillis(1_700_000_000_000))
}

fn name(name: &str) -> TopicName {
    TopicName::new(name).expect("a legal name")
}

fn settings(pairs: &[(&str, &str)]) -> TopicSettings {
    TopicSettings::default().altered(pairs.iter().copied()).expect("legal settings")
}

/// A topic whose id follows from its name and `time`.
fn create(topic: &str, partitions: u32) -> CreateTopic {
    let id_bits = topic.bytes().fold(u128::from(partitions), |bits, byte| bits << 8 | u128::from(byte));
    let name = name(topic);
    let settings = TopicSettings::default();
    CreateTopic {
        name,
        id_bits,
        time: UnixMillis(7),
        partitions,
        partitions_per_shard_max: 100,
        settings,
        replication: ReplicationFactor::Cluster,
    }
}

impl Fixture {
    fn standalone(shards: u16) -> Fixture {
        let mut fixture = Fixture { machine: Metadata::new(), index: 0 };
        fixture.run(Command::Init(init(shards)));
        fixture
    }

    fn apply(&mut self, command: Command) -> Result<Outcome> {
        let before = self.machine.validate(&command);
        self.index += 1;
        let after = self.machine.apply(self.index, &command.encode());
        assert_eq!(before, after, "validation predicts the outcome");
        after
    }

    fn run(&mut self, command: Command) -> Outcome {
        self.apply(command).expect("must not be refused")
    }

    fn refused(&mut self, command: Command) -> Error {
        let before = self.machine.clone();
        let error = self.apply(command).expect_err("must be refused");
        let after = Metadata { applied: before.applied, ..self.machine.clone() };
        assert_eq!(after.snapshot(), before.snapshot(), "a refused command changes nothing");
        error
    }

    fn create(&mut self, topic: &str, partitions: u32) -> Arc<Topic> {
        topic_of(self.run(Command::CreateTopic(create(topic, partitions))))
    }

    fn add(topic: TopicId, partitions: u32) -> Command {
        Command::AddPartitions { topic, partitions, partitions_per_shard_max: 100 }
    }
}

fn topic_of(outcome: Outcome) -> Arc<Topic> {
    match outcome {
        Outcome::Topic(topic) => topic,
        other => panic!("no topic but {other:?}"),
    }
}

fn shards_of(topic: &Topic) -> Vec<u16> {
    topic.partitions.iter().map(|partition| partition.shard().0).collect()
}

fn groups_of(topic: &Topic) -> Vec<u64> {
    topic.partitions.iter().map(|partition| partition.raft_group.0).collect()
}

#[test]
fn commands_are_rejected_before_initialization() {
    let mut fixture = Fixture { machine: Metadata::new(), index: 0 };
    assert_eq!(fixture.refused(Command::AllocateProducers { count: 1 }).code, Code::NotReady);
    assert!(fixture.machine.view().identity().is_none());
}

#[test]
fn initialization_may_be_repeated_but_not_changed() {
    let mut fixture = Fixture::standalone(2);
    let later = Init { time: UnixMillis(5), ..init(2) };
    assert_eq!(fixture.run(Command::Init(later)), Outcome::Unchanged);
    assert_eq!(fixture.run(Command::Init(init(3))), Outcome::Unchanged, "the start after `flumen expand`");
    assert_eq!(fixture.refused(Command::Init(init(1))).code, Code::InvalidRequest);
    let view = fixture.machine.view();
    assert_eq!(view.identity().map(|identity| identity.cluster), Some(NODE));
    assert_eq!((view.version(), view.features()), (1, 1));
}

#[test]
fn initialization_with_reserved_ids_is_rejected() {
    for bad in [
        init(0),
        Init { members: Vec::new(), ..init(1) },
        Init { next_raft_group: RaftGroupId(15), ..init(1) },
        Init { next_producer: ProducerId(-1), ..init(1) },
        Init { next_replica: ReplicaId(15), ..init(1) },
    ] {
        let mut fixture = Fixture { machine: Metadata::new(), index: 0 };
        assert_eq!(fixture.refused(Command::Init(bad)).code, Code::InvalidRequest);
    }
}

#[test]
fn a_new_topic_is_placed_and_found_by_name_id_and_raft_group() {
    let mut fixture = Fixture::standalone(2);
    let topic = fixture.create("orders", 3);
    let placed: Vec<_> = topic
        .partitions
        .iter()
        .map(|one| (one.raft_group.0, one.number.0, one.shard().0, one.replicas[0].id.0))
        .collect();
    assert_eq!(placed, [(16, 0, 0, 16), (17, 1, 1, 17), (18, 2, 0, 18)]);
    let view = fixture.machine.view();
    assert_eq!(view.topic("orders"), Some(&topic));
    assert_eq!(view.topic_by_id(topic.id), Some(&topic));
    let (found, partition) = view.partition(RaftGroupId(18)).expect("group 18");
    assert_eq!(
        (found, partition.number, partition.on(NodeId::FIRST).map(|replica| replica.shard)),
        (&topic, PartitionNumber(2), Some(ShardId(0)))
    );
    let on_0 = view.partitions_of(NodeId::FIRST, ShardId(0)).map(|(_, partition, _)| partition.raft_group.0);
    let on_0: Vec<_> = on_0.collect();
    assert_eq!((on_0, view.topic_count(), view.partition_count()), (vec![16, 18], 1, 3));
    assert!(view.partition_ref(RaftGroupId::METADATA).is_none());
}

#[test]
fn a_topics_id_is_a_version_4_uuid_of_the_commands_random_bits() {
    let topic = Fixture::standalone(1).create("orders", 1);
    assert_eq!(topic.id, TopicId::from_random(create("orders", 1).id_bits));
    assert_eq!(topic.id.0.get_version_num(), 4);
}

#[test]
fn a_taken_name_is_refused_until_the_topic_is_deleted_and_then_gets_new_ids() {
    let mut fixture = Fixture::standalone(1);
    let old = fixture.create("orders", 2);
    assert_eq!(fixture.refused(Command::CreateTopic(create("orders", 1))).code, Code::TopicExists);
    fixture.run(Command::DeleteTopic { topic: old.id });
    assert_eq!(
        fixture.refused(Command::CreateTopic(create("orders", 2))).code,
        Code::Busy,
        "the id has a tombstone"
    );
    let new = fixture.create("orders", 1);
    assert_ne!(new.id, old.id);
    assert_eq!(
        (groups_of(&old), groups_of(&new)),
        (vec![16, 17], vec![18]),
        "Raft group ids are never reused"
    );
    assert!(fixture.machine.view().topic_by_id(old.id).is_none());
}

#[test]
fn a_topic_has_between_one_and_ten_thousand_partitions() {
    let mut fixture = Fixture::standalone(1);
    for partitions in [0, 10_001, u32::MAX] {
        let command = CreateTopic { partitions_per_shard_max: u32::MAX, ..create("orders", partitions) };
        assert_eq!(fixture.refused(Command::CreateTopic(command)).code, Code::InvalidPartitions);
    }
    let command = CreateTopic { partitions_per_shard_max: 10_000, ..create("orders", 10_000) };
    assert_eq!(topic_of(fixture.run(Command::CreateTopic(command))).partitions.len(), 10_000);
}

#[test]
fn partitions_beyond_the_limit_per_shard_are_refused_with_the_numbers() {
    let mut fixture = Fixture::standalone(2);
    fixture.create("orders", 199);
    let error = fixture.refused(Command::CreateTopic(create("more", 2)));
    assert_eq!(error.code, Code::LimitReached);
    assert!(error.message.contains("199") && error.message.contains("100 on each of 2 shards"), "{error}");
    fixture.create("one", 1);
}

#[test]
fn partitions_are_added_on_the_least_loaded_shards_and_never_removed() {
    let mut fixture = Fixture::standalone(3);
    let topic = fixture.create("orders", 2);
    assert_eq!(fixture.refused(Fixture::add(topic.id, 2)).code, Code::InvalidPartitions);
    assert_eq!(fixture.refused(Fixture::add(topic.id, 0)).code, Code::InvalidPartitions);
    assert_eq!(fixture.refused(Fixture::add(topic.id, 10_001)).code, Code::InvalidPartitions);
    assert_eq!(fixture.refused(Fixture::add(topic.id, 301)).code, Code::LimitReached);
    let grown = topic_of(fixture.run(Fixture::add(topic.id, 4)));
    assert_eq!((shards_of(&grown), groups_of(&grown)), (vec![0, 1, 2, 0], vec![16, 17, 18, 19]));
    assert_eq!(grown.partitions[..2], topic.partitions[..]);
    assert_eq!(
        fixture.machine.view().partition_ref(RaftGroupId(19)).map(|home| home.partition),
        Some(PartitionNumber(3))
    );
}

#[test]
fn altering_sets_and_unsets_and_keeps_the_rest() {
    let mut fixture = Fixture::standalone(1);
    let explicit = settings(&[("retention.ms", "1000"), ("segment.ms", "5")]);
    let command = CreateTopic { settings: explicit, ..create("orders", 1) };
    let topic = topic_of(fixture.run(Command::CreateTopic(command)));
    let alter =
        AlterTopic::from_pairs(topic.id, [("segment.ms", ""), ("retention.bytes", "99")]).expect("legal");
    let altered = topic_of(fixture.run(Command::AlterTopic(alter.clone())));
    assert_eq!(altered.settings, settings(&[("retention.ms", "1000"), ("retention.bytes", "99")]));
    let version = fixture.machine.view().version();
    assert_eq!(fixture.run(Command::AlterTopic(alter)), Outcome::Unchanged);
    assert_eq!(fixture.machine.view().version(), version, "nothing changed");
}

#[test]
fn a_committed_setting_stays_valid_when_its_range_changes() {
    let mut fixture = Fixture::standalone(1);
    let topic = fixture.create("orders", 1).id;
    // An older release took any number for `message.timestamp.before.max.ms`, beside `retention.ms`.
    let numbers = [&[1, 2, 1][..], &(-1_i64).to_le_bytes(), &[33], &(-2_i64).to_le_bytes()].concat();
    let (set, _) = TopicSettings::decode(&numbers).expect("it opens");
    let applied = fixture.run(Command::AlterTopic(AlterTopic { topic, set: set.clone(), unset: Vec::new() }));
    assert_eq!(topic_of(applied).settings, set);
}

#[test]
fn an_alteration_from_text_is_refused_whole() {
    let id = TopicId::from_random(1);
    for bad in [
        &[("retention.ms", "5"), ("no.such.key", "1")][..],
        &[("retention.ms", "soon")],
        &[("retention.ms", "5"), ("retention.ms", "6")],
        &[("retention.ms", "5"), ("retention.ms", "")],
        &[("retention.ms", ""), ("retention.ms", "")],
    ] {
        let error = AlterTopic::from_pairs(id, bad.iter().copied()).expect_err("must be refused");
        assert_eq!(error.code, Code::InvalidSetting, "{bad:?}");
    }
    let mut fixture = Fixture::standalone(1);
    let unset = vec!["no.such.key".to_string()];
    let topic = fixture.create("orders", 1).id;
    let alter = AlterTopic { topic, set: settings(&[("retention.ms", "1")]), unset };
    assert_eq!(fixture.refused(Command::AlterTopic(alter)).code, Code::InvalidSetting);
}

#[test]
fn commands_for_a_topic_that_is_gone_are_refused() {
    let mut fixture = Fixture::standalone(1);
    let topic = fixture.create("orders", 1).id;
    fixture.run(Command::DeleteTopic { topic });
    let alter = AlterTopic::from_pairs(topic, []).expect("empty");
    for command in [Command::DeleteTopic { topic }, Command::AlterTopic(alter), Fixture::add(topic, 5)] {
        let error = fixture.refused(command);
        assert_eq!(error.code, Code::UnknownTopic);
        assert!(error.message.starts_with("topic orders "), "{error}");
    }
}

#[test]
fn a_deleted_topic_counts_until_every_shard_has_purged_it() {
    let mut fixture = Fixture::standalone(2);
    let topic = fixture.create("orders", 3);
    fixture.run(Command::DeleteTopic { topic: topic.id });
    let view = fixture.machine.view();
    let unpurged: Vec<_> = view.unpurged_of(NodeId::FIRST, ShardId(0)).collect();
    assert_eq!(unpurged, [(topic.id, RaftGroupId(16)), (topic.id, RaftGroupId(18))]);
    let held = |fixture: &Fixture, shard| fixture.machine.held_by(NodeId::FIRST, ShardId(shard));
    let left = |fixture: &Fixture| fixture.machine.view().tombstones().count();
    assert_eq!(held(&fixture, 0), 2);
    let purge = |shard| Command::PurgeDone { topic: topic.id, node: NodeId::FIRST, shard: ShardId(shard) };
    assert_eq!(fixture.run(purge(0)), Outcome::Purged);
    assert_eq!(fixture.run(purge(0)), Outcome::Unchanged, "a repeat after a crash");
    assert_eq!((held(&fixture, 0), left(&fixture)), (0, 1));
    assert_eq!(fixture.run(purge(1)), Outcome::Purged);
    assert_eq!((held(&fixture, 1), left(&fixture)), (0, 0));
    assert_eq!(fixture.run(purge(9)), Outcome::Unchanged);
}

#[test]
fn producer_ids_are_allocated_once() {
    let mut fixture = Fixture::standalone(1);
    let first = fixture.run(Command::AllocateProducers { count: 1000 });
    let second = fixture.run(Command::AllocateProducers { count: 5 });
    assert_eq!(first, Outcome::Producers { first: ProducerId(0), count: 1000 });
    assert_eq!(second, Outcome::Producers { first: ProducerId(1000), count: 5 });
    assert_eq!(fixture.refused(Command::AllocateProducers { count: 0 }).code, Code::InvalidRequest);
}

#[test]
fn counters_at_their_end_refuse_and_never_wrap() {
    let mut fixture = Fixture { machine: Metadata::new(), index: 0 };
    let next_raft_group = RaftGroupId(u64::MAX - 1);
    let next_producer = ProducerId(i64::MAX - 1);
    fixture.run(Command::Init(Init { next_raft_group, next_producer, ..init(1) }));
    assert_eq!(fixture.refused(Command::CreateTopic(create("orders", 2))).code, Code::LimitReached);
    assert_eq!(fixture.refused(Command::AllocateProducers { count: 2 }).code, Code::LimitReached);
    fixture.create("orders", 1);
    fixture.run(Command::AllocateProducers { count: 1 });
}

#[test]
fn features_are_only_ever_added() {
    let mut fixture = Fixture::standalone(1);
    assert_eq!(fixture.run(Command::FinalizeFeatures { features: 0b100 }), Outcome::Features(0b101));
    assert_eq!(fixture.run(Command::FinalizeFeatures { features: 0b001 }), Outcome::Unchanged);
    assert_eq!(fixture.machine.view().features(), 0b101);
}

#[test]
fn a_view_never_changes_under_its_reader() {
    let mut fixture = Fixture::standalone(1);
    let topic = fixture.create("orders", 1);
    let old = fixture.machine.view();
    fixture.create("more", 2);
    fixture.run(Command::DeleteTopic { topic: topic.id });
    assert_eq!(old.topics().map(|topic| topic.name.as_str()).collect::<Vec<_>>(), ["orders"]);
    assert_eq!((old.partition_count(), old.topic("orders")), (1, Some(&topic)));
    let new = fixture.machine.view();
    assert_eq!(new.topics().map(|topic| topic.name.as_str()).collect::<Vec<_>>(), ["more"]);
    assert!(new.version() > old.version());
}

#[test]
fn a_view_can_be_sent_to_other_cores() {
    fn is_send<T: Send + Sync + 'static>() {}
    is_send::<MetadataView>();
}

#[test]
fn ten_thousand_partitions_in_a_thousand_topics_are_found_in_every_way() {
    let mut fixture = Fixture { machine: Metadata::new(), index: 0 };
    fixture.run(Command::Init(init(4)));
    let mut views = Vec::new();
    for number in 0..1000_u32 {
        let topic = format!("topic-{:04}", number.wrapping_mul(7919) % 1000);
        fixture.index += 1;
        let command = CreateTopic { partitions_per_shard_max: 2500, ..create(&topic, 10) };
        fixture.machine.apply(fixture.index, &Command::CreateTopic(command).encode()).expect("room");
        views.push(fixture.machine.view());
    }
    let view = views.last().expect("views");
    assert_eq!((view.topic_count(), view.partition_count()), (1000, 10_000));
    assert!((0..4).all(|shard| fixture.machine.held_by(NodeId::FIRST, ShardId(shard)) == 2500));
    for raft_group in 16..10_016 {
        let (topic, partition) = view.partition(RaftGroupId(raft_group)).expect("every group");
        assert_eq!(partition.raft_group, RaftGroupId(raft_group));
        assert_eq!(view.topic(topic.name.as_str()), Some(topic));
    }
    assert_eq!(views[9].topic_count(), 10, "old views stay");
}

#[test]
#[should_panic(expected = "is applied after")]
fn the_log_is_applied_once() {
    let mut fixture = Fixture::standalone(1);
    let _ = fixture.machine.apply(1, &[]);
}
