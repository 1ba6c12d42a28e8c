//! Tests of share group heartbeats, settings and storage.

use super::*;
use crate::groups::{GroupEvent, HeartbeatResponse, MembershipChanges, Settings, ShareMembership};
use crate::metadata::{Command, CreateTopic, Init, Metadata, MetadataView, ReplicationFactor};
use crate::shares::Start;
use flumen_model::Mono;
use flumen_model::node::limits::Limits;
use flumen_model::node::topic::{TopicName, TopicSettings};
use uuid::Uuid;

fn jobs(partitions: u32) -> MetadataView {
    let create = CreateTopic {
        name: TopicName::new("jobs").unwrap(),
        id_bits: 1,
        time: UnixMillis(7),
        partitions,
        partitions_per_shard_max: 100,
        settings: TopicSettings::default(),
        replication: ReplicationFactor::Cluster,
    };
    let init = Init::fresh(Uuid::from_u128(1), Uuid::from_u128(2), 1, 0, UnixMillis(1));
    let mut metadata = Metadata::new();
    metadata.apply(1, &Command::Init(init).encode()).unwrap();
    metadata.apply(2, &Command::CreateTopic(create).encode()).unwrap();
    metadata.view()
}

fn heartbeat(
    members: &mut ShareMembers,
    topics: &MetadataView,
    number: usize,
    epoch: i32,
) -> Result<HeartbeatResponse> {
    let request = ShareHeartbeat {
        group: "crew".into(),
        member: number.to_string(),
        epoch,
        client_id: String::new(),
        client_host: String::new(),
        topics: (epoch == 0).then(|| vec!["jobs".into()]),
    };
    let bounds = Settings { members_max: 350, ..Settings::of(&Limits::simulation()) };
    members.heartbeat(Mono(0), &request, &ShareGroup::default(), topics, &bounds)
}

#[test]
fn up_to_a_hundred_members_share_all_partitions_and_more_are_striped() {
    for (count, partitions, each) in
        [(100, 8, 100..=100), (101, 8, 50..=51), (350, 8, 87..=88), (350, 1, 350..=350)]
    {
        let mut members = ShareMembers::default();
        let topics = jobs(partitions);
        (0..2 * count).for_each(|turn| {
            drop(heartbeat(&mut members, &topics, turn % count, (turn / count) as i32).unwrap())
        });
        let mut readers = vec![0; partitions as usize];
        for member in members.describe("crew").members {
            assert!(!member.assigned[0].1.is_empty());
            member.assigned[0].1.iter().for_each(|number| readers[number.0 as usize] += 1);
        }
        assert!(readers.iter().all(|readers| each.contains(readers)), "{count} members: {readers:?}");
        assert_eq!(heartbeat(&mut members, &topics, count, 0).is_err(), count == 350, "the group is full");
    }
}

#[test]
fn an_assignment_is_resent_until_confirmed_and_a_silent_member_expires() {
    let members = &mut ShareMembers::default();
    let topics = &jobs(2);
    let first = heartbeat(members, &MetadataView::default(), 1, 0).unwrap();
    assert_eq!(first.assigned, Some(Vec::new()));
    let lost = heartbeat(members, topics, 1, first.epoch).unwrap();
    assert_eq!(lost.assigned.as_ref().unwrap()[0].1.len(), 2);
    assert_eq!(heartbeat(members, topics, 1, first.epoch).unwrap(), lost);
    assert_eq!(heartbeat(members, topics, 1, lost.epoch).unwrap().assigned, None);
    assert_eq!(heartbeat(members, topics, 1, lost.epoch + 1).unwrap_err().code, Code::FencedMemberEpoch);
    members.sweep(Mono(45_000_000_000));
    assert_eq!(heartbeat(members, topics, 1, lost.epoch).unwrap_err().code, Code::UnknownMember);
}

#[test]
fn membership_changes_are_reported_once_per_sweep_and_when_the_group_is_empty() {
    let members = &mut ShareMembers::default();
    let topics = &jobs(2);
    let event = |epoch, members, changes| {
        let group = "crew".into();
        [GroupEvent::ShareMembershipChanged(ShareMembership { group, epoch, members, changes })]
    };
    (0..50).for_each(|number| drop(heartbeat(members, topics, number, 0).unwrap()));
    heartbeat(members, topics, 0, -1).unwrap();
    assert_eq!(members.take_events(), []);
    members.sweep(Mono(1_000_000_000));
    assert_eq!(
        members.take_events(),
        event(51, 49, MembershipChanges { joined: 50, left: 1, ..Default::default() })
    );
    heartbeat(members, topics, 1, 1).unwrap();
    members.sweep(Mono(2_000_000_000));
    assert_eq!(members.take_events(), []);
    members.sweep(Mono(45_000_000_000));
    assert_eq!(
        members.take_events(),
        event(100, 0, MembershipChanges { timed_out: 49, ..Default::default() })
    );
}

fn starting(value: &str) -> Result<ShareGroup> {
    let change = ("share.auto.offset.reset".to_owned(), Change::Set(value.to_owned()));
    ShareGroup::default().altered(&ShareChange::Settings(vec![change]))
}

#[test]
fn auto_offset_reset_accepts_kafkas_syntax() {
    for (value, start) in
        [(" EARLIEST", Start::Earliest), ("by_duration:P1DT2H3M4.5S", Start::Ago(93_784_500))]
    {
        assert_eq!(starting(value).unwrap().terms().start, start);
    }
    for value in [
        "",
        "none",
        "latest\ntopic=1",
        "by_duration:PT",
        "by_duration:P1M",
        "by_duration:PT-1S",
        "by_duration:PT1S2H",
    ] {
        assert_eq!(starting(value).unwrap_err().code, Code::InvalidSetting, "{value}");
    }
}

#[test]
fn a_share_group_is_stored_as_a_distinguishable_generation() {
    let read = ShareChange::AddTopics(vec![TopicId(Uuid::from_u128(7))]);
    let group = starting("earliest").unwrap().altered(&read).unwrap();
    let stored = group.generation(UnixMillis(1));
    assert_eq!(
        &*stored.protocol,
        "share.auto.offset.reset=earliest\ntopic=00000000-0000-0000-0000-000000000007\n"
    );
    assert_eq!(ShareGroup::of(&stored), Some(group));
    assert_eq!(ShareGroup::of(&Generation { leader: Box::default(), ..stored }), None);
}
