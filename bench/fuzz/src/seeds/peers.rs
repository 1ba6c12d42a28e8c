//! Seeds for traffic between nodes: every kind of Raft message, RPC request and RPC response, plus peer
//! frames and handshakes.

use super::clients::batch;
use super::{Seed, seed};
use bytes::{Bytes, BytesMut};
use flumen_model::RaftGroupId;
use flumen_model::batch::Compression;
use flumen_peers::fuzz_targets::{frame_of, greeting_of};
use flumen_replication::{
    Conf, ConfChange, Config, Driver, EntryKind, Index, Message, ReplicaId, Restored, Role, SnapshotPoint,
    Term,
};
use std::collections::BTreeMap;

pub(super) fn seeds() -> Vec<Seed> {
    let messages = sample_messages();
    let mut seeds: Vec<Seed> =
        messages.iter().map(|(kind, message)| seed("raft_message", kind, raft_message(message))).collect();
    let groups: Vec<_> = (17..).map(RaftGroupId).zip(messages.into_values()).collect();
    seeds.push(seed("peer_frame", "all", frame_of(&groups)));
    seeds.push(seed("peer_frame", "two", [frame_of(&groups[..1]), frame_of(&[])].concat()));
    seeds.push(seed("peer_greeting", "link", greeting_of(true)));
    seeds.push(seed("peer_greeting", "introduction", greeting_of(false)));
    seeds.extend(requests());
    seeds
}

/// A request and a response of each kind.
fn requests() -> Vec<Seed> {
    let mut seeds: Vec<Seed> = Vec::new();
    for frame in flumen_rpc::fuzz_targets::recorded_frames() {
        let target = if frame.is_request { "node_request" } else { "node_answer" };
        let name = format!("kind-{:02}", frame.bytes[8]);
        if !seeds.iter().any(|(of, known, _)| (*of, known) == (target, &name)) {
            seeds.push(seed(target, name, frame.bytes));
        }
    }
    seeds
}

/// Encodes a message as its length-prefixed headers followed by its payloads.
fn raft_message(message: &Message) -> Vec<u8> {
    let mut heads = BytesMut::new();
    message.encode(&mut heads);
    let payloads: Vec<&[u8]> = message.payloads().map(|payload| &payload[..]).collect();
    [&(heads.len() as u16).to_le_bytes()[..], &heads, &payloads.concat()].concat()
}

/// The longest message of each kind that three replicas exchange: two bootstrap the Raft group, the third
/// joins, and the leader transfers leadership.
fn sample_messages() -> BTreeMap<String, Message> {
    let conf = Conf::of_voters([1, 2].map(ReplicaId));
    let bootstrap = Driver::bootstrap(SnapshotPoint { index: Index(1), term: Term(1), conf });
    let replica = |id, restored| Driver::new(Config::new(ReplicaId(id), 1), restored);
    let mut group = [replica(1, bootstrap.clone()), replica(2, bootstrap), replica(3, Restored::joining())];
    let mut longest_by_kind = BTreeMap::new();
    group[0].campaign(0);
    deliver_all(&mut group, &mut longest_by_kind);
    let learner = ConfChange::one(ReplicaId(3), Role::Learner);
    let in_force = group[0].conf_index();
    group[0].propose_conf(in_force, &learner).expect("it leads");
    group[0].propose(EntryKind::Batch, batch(Compression::None, 2, None)).expect("it leads");
    group[0].propose(EntryKind::Command, Bytes::from_static(b"command")).expect("it leads");
    deliver_all(&mut group, &mut longest_by_kind);
    for tick in 1..50 {
        group.iter_mut().for_each(|driver| driver.tick(tick));
        deliver_all(&mut group, &mut longest_by_kind);
    }
    group[0].transfer_leader(ReplicaId(2));
    deliver_all(&mut group, &mut longest_by_kind);
    longest_by_kind
}

/// Delivers messages until none is left.
fn deliver_all(group: &mut [Driver; 3], longest_by_kind: &mut BTreeMap<String, Message>) {
    loop {
        let mut messages = Vec::new();
        for driver in group.iter_mut() {
            while let Some(ready) = driver.take_ready() {
                driver.persisted(ready.number);
                messages.extend(ready.send);
                let mut committed = Vec::new();
                driver.take_committed(&mut committed);
                committed.last().into_iter().for_each(|last| driver.applied(last.index));
            }
        }
        if messages.is_empty() {
            return;
        }
        for message in messages {
            let words = format!("{message:?}");
            let kind = words.split(' ').next().unwrap_or_default().trim_start_matches("Msg").to_lowercase();
            let longest = longest_by_kind.entry(kind).or_insert_with(|| message.clone());
            if message.payload_bytes() > longest.payload_bytes() {
                *longest = message.clone();
            }
            group[message.to().0 as usize - 1].step(message);
        }
    }
}
