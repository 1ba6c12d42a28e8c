//! Tests that data directories written by earlier versions still open. Each is unpacked, read and compared
//! with its listing, checked, written to and restarted. The `flumen` crate has a test of the same name for
//! the real machine.
//!
//! Each folder in `tests/golden` holds the set for one format version. Its files never change: a version that
//! cannot open them is broken. After a format change, write a new set into a new folder with
//! `FLUMEN_GOLDEN_WRITE=v2 cargo test -p flumen-node-tests --test node -- --ignored a_new_set`.
#![allow(clippy::disallowed_methods, reason = "the golden files are on the real disk")]

mod generate;
mod listing;
mod runner;

use crate::common::*;
use flumen_io::mem::MemWorld;
use flumen_model::{Code, Offset, RaftGroupId};
use flumen_wire::*;
use listing::{Listing, Reader, check_text};
use runner::{checked, serve};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The data directory on the simulated disk.
const DATA: &str = "/data";
/// Limits the size of a set, because all sets are part of every checkout.
const SET_BYTES_MAX: usize = 200 * 1024;
const TOPIC_TO_DELETE: &str = "special.stamped";

/// One golden directory.
#[derive(Clone)]
struct Golden {
    /// Version and name.
    name: String,
    packed: Vec<u8>,
    /// The output of `check` and the node's listing.
    text: String,
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden")
}

/// The golden directories of all versions.
fn all() -> Vec<Golden> {
    let mut all = Vec::new();
    let listed = |folder: &Path| -> Vec<PathBuf> {
        let mut entries: Vec<_> = folder.read_dir().unwrap().map(|entry| entry.unwrap().path()).collect();
        entries.sort();
        entries
    };
    for version in listed(&folder()).into_iter().filter(|path| path.is_dir()) {
        for packed in
            listed(&version).into_iter().filter(|path| path.extension().is_some_and(|end| end == "zst"))
        {
            let name = packed.strip_prefix(folder()).unwrap().to_string_lossy().into_owned();
            let text = std::fs::read_to_string(packed.with_extension("txt")).unwrap();
            all.push(Golden { name, packed: std::fs::read(&packed).unwrap(), text });
        }
    }
    all
}

fn put(golden: &Golden) -> MemWorld {
    packed::unpacked(&golden.packed, Path::new(DATA))
}

fn read(world: &MemWorld) -> Listing {
    serve(world, |backend, native| async move { Reader::connect(&backend, native).await.listing().await })
}

/// What a golden text must be.
fn described(world: &MemWorld) -> (String, Listing) {
    let check = check_text(&checked(world), Path::new(DATA));
    let listing = read(world);
    (check + &listing.text(), listing)
}

fn same(name: &str, found: &str, golden: &str) {
    let differs = found.lines().zip(golden.lines()).find(|(found, golden)| found != golden);
    if let Some((found, golden)) = differs {
        panic!("{name}: it says\n  {found}\nwhere it said\n  {golden}");
    }
    assert_eq!(found.lines().count(), golden.lines().count(), "{name} says more or less than it did");
}

/// Opens a golden directory, compares everything, goes on writing and starts again.
fn opens(golden: &Golden) {
    let world = &put(golden);
    let (text, before) = described(world);
    same(&golden.name, &text, &golden.text);
    let corruption = checked(world).corruption;
    serve(world, go_on);
    let after = read(world);
    went_on(&golden.name, &before, &after);
    assert_eq!(checked(world).corruption, corruption, "{}: no new corruption", golden.name);
}

/// Does a little of everything on a node.
async fn go_on(backend: MemHost, native: SocketAddr) {
    let reader = Reader::connect(&backend, native).await;
    for topic in reader.topics().await {
        for partition in &topic.partitions {
            let owner = reader.owner(partition.shard);
            write_on(owner, partition.group).await;
        }
        if topic.name == TOPIC_TO_DELETE {
            reader.control.call(&DeleteTopicRequest { name: topic.name }).await.unwrap();
        }
    }
    let raft_group = reader.control.create("after", 1).await[0];
    let position =
        OffsetCommit { group: raft_group, offset: Offset(0), leader_epoch: 0, metadata: "after".into() };
    let commit = CommitOffsetsRequest { subscription: "after".into(), positions: vec![position] };
    reader.control.call(&commit).await.unwrap();
}

/// Appends to a healthy partition; a corrupt one must return an error.
async fn write_on(owner: &NativeClient<MemHost>, raft_group: RaftGroupId) {
    let state = owner.call(&DescribeRequest { groups: vec![raft_group] }).await.unwrap().groups.remove(0);
    let written = owner.produce(raft_group, &["one more", "and another"]).await;
    match state.state {
        PartitionState::Healthy => assert_eq!(written, Ok(state.high_watermark)),
        _ => assert_eq!(written.unwrap_err().code, Code::Corrupt),
    }
}

/// Checks that the old data is intact, apart from what was added or deleted.
fn went_on(name: &str, before: &Listing, after: &Listing) {
    for ((topic, number), partition) in &before.partitions {
        if topic == TOPIC_TO_DELETE {
            assert!(!after.topics.contains_key(topic), "{name}: the deleted topic is gone");
            continue;
        }
        assert_eq!(before.topics[topic], after.topics[topic]);
        let now = &after.partitions[&(topic.clone(), *number)];
        let what = format!("{name}: partition {topic}/{number}");
        let was = up_to_corruption(&partition.records);
        let is = up_to_corruption(&now.records);
        assert_eq!(was.iter().zip(is).find(|(was, is)| was != is), None, "{what} keeps its records");
        let whole = partition.head.contains("Healthy") && was.len() == partition.records.len();
        let added = if whole { 3 } else { 0 };
        assert_eq!(is.len(), was.len() + added, "{what}: a batch of two records");
    }
    for line in &before.positions {
        assert!(after.positions.contains(line), "{name}: the committed offset {line} is kept");
    }
    assert!(after.positions.iter().any(|line| line.contains("after/0")), "{name}: new commits are stored");
}

/// The lines before the one that reports corruption. A node that has already found the corruption reports it
/// in the partition's state instead.
fn up_to_corruption(records: &[String]) -> &[String] {
    let corruption = records.iter().position(|line| line.ends_with("Corrupt"));
    &records[..corruption.unwrap_or(records.len())]
}

#[test]
fn directories_of_every_version_open() {
    let all = all();
    assert!(all.len() >= generate::ALL.len(), "the golden directories are there");
    all.iter().for_each(opens);
}

#[test]
fn packing_a_directory_round_trips() {
    let golden = all().remove(0);
    let world = put(&golden);
    let copy = put(&Golden { packed: packed::pack(&world, Path::new(DATA)), ..golden });
    let files = |world: &MemWorld| -> Vec<_> {
        world.files().into_iter().map(|(path, _)| (world.read_file(&path).unwrap(), path)).collect()
    };
    assert!(files(&world) == files(&copy));
}

/// Writes the set of a new version into the folder that `FLUMEN_GOLDEN_WRITE` names, which must not exist.
#[test]
#[ignore = "it writes into the sources; see tests/golden/README.md"]
fn a_new_set_is_written_only_when_asked_and_never_over_an_old_one() {
    let version = std::env::var_os("FLUMEN_GOLDEN_WRITE").expect("FLUMEN_GOLDEN_WRITE names the new folder");
    let folder = folder().join(version);
    std::fs::create_dir(&folder).expect("a new set has a folder of its own");
    let mut bytes = 0;
    for (name, make) in generate::ALL {
        let packed = packed::pack(&make(), Path::new(DATA));
        let golden = Golden { name: name.to_string(), packed, text: String::new() };
        // Describe the unpacked file, not the original directory.
        let (text, _) = described(&put(&golden));
        bytes += golden.packed.len() + text.len();
        std::fs::write(folder.join(format!("{name}.zst")), &golden.packed).unwrap();
        std::fs::write(folder.join(format!("{name}.txt")), text).unwrap();
    }
    assert!(bytes <= SET_BYTES_MAX, "{bytes} bytes are too many for every checkout");
}
