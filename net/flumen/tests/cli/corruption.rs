//! Tests that corrupt a killed node's files by hand. `check` names the file and position, corrupt data is
//! never served, intact data is, and a repair discards only the corrupt records.

use crate::common::seed::rng_of_run;
use crate::common::{Node, assert_checks, assert_output, flumen, output_text, start_command_with};
use flumen_client::blocking::Client;
use flumen_client::{ProducerSettings, Settings};
use flumen_io::rng::Rng;
use serde_json::Value;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Output;

/// The number of corrupted journals, unless `FLUMEN_DAMAGE_ROUNDS` is set.
const ROUNDS: u64 = 1;
/// Records per partition, in tests where all of them are still in the journal.
const RECORDS: u64 = 150;

fn new_rng() -> Rng {
    rng_of_run("damage", "FLUMEN_DAMAGE_SEED")
}

/// A record's value.
fn value(partition: u32, number: u64) -> String {
    format!("{partition} {number:06} {}", "x".repeat(100 * (number as usize % 20)))
}

/// Produces records to a partition of `t`, each in its own batch and journal write.
fn produce(node: &Node, partition: u32, numbers: Range<u64>) {
    let client = Client::new(&node.addr.to_string(), Settings::default());
    let mut producer = client.producer(ProducerSettings::default()).unwrap();
    for number in numbers {
        let value = value(partition, number);
        let offset = producer.send_and_wait("t", partition, None, Some(value.as_bytes())).unwrap();
        assert_eq!(offset.0, number);
    }
}

/// A killed node of two shards with two partitions, all of whose records are in the journals.
fn killed_node(directory: &Path) -> PathBuf {
    let node = Node::start(&directory.join("data"));
    node.ok(&["topic", "create", "t", "--partitions", "2"]);
    (0..2).for_each(|partition| produce(&node, partition, 0..RECORDS));
    let data = node.data.clone();
    node.kill();
    data
}

/// Runs `consume` on a partition from its start.
fn consume(node: &Node, partition: u32, until: &[&str]) -> Output {
    let args = ["consume", "t", "--partition", &partition.to_string(), "--from", "start"];
    node.run(&[&args[..], until].concat())
}

/// Asserts that a partition has exactly these records.
fn assert_serves(node: &Node, partition: u32, numbers: impl Iterator<Item = u64>) {
    let output = consume(node, partition, &["--to-end"]);
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(numbers.map(|number| value(partition, number)).eq(text.lines()), "partition {partition}");
}

/// Asserts that a partition is served up to its corruption, reports it, and rejects new records.
fn assert_serves_up_to(node: &Node, partition: u32, corrupt_from: u64) {
    // A consumer that follows the topic must not wait there forever.
    let output = consume(node, partition, &[]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(65), "{}", String::from_utf8_lossy(&output.stderr));
    let wanted: Vec<String> = (0..corrupt_from).map(|number| value(partition, number)).collect();
    let lines = text.lines().count();
    assert!(
        wanted.iter().eq(text.lines()),
        "partition {partition}: {lines} of {corrupt_from} records are served"
    );
    let refused = node.feed(&["produce", "t", "--partition", &partition.to_string()], b"more\n");
    assert_eq!(refused.status.code(), Some(65), "{}", output_text(&refused));
    let described = node.json(&["topic", "describe", "t"]);
    let described = &described["partitions"][partition as usize];
    assert_eq!((&described["health"], &described["corrupt_from"]), (&"corrupt".into(), &corrupt_from.into()));
}

/// The JSON output of `check`, which must exit with this code.
fn checked(data: &Path, code: i32) -> Value {
    let output = flumen(&["--json", "check", data.to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(code), "{}", output_text(&output));
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["ok"], code == 0);
    report
}

/// Asserts that `check` reports this range of this file, in JSON and in text.
fn assert_named(data: &Path, file: &Path, place: Range<u64>) -> Value {
    let report = checked(data, 65);
    let corruptions = report["corruptions"].as_array().unwrap();
    for one in corruptions {
        let keys = one.as_object().unwrap().keys().map(String::as_str);
        assert!(
            BTreeSet::from_iter(keys)
                == BTreeSet::from(["file", "position", "description", "topic", "partition"])
        );
    }
    let position =
        corruptions.iter().find(|one| one["file"] == file.to_str().unwrap()).map(|one| &one["position"]);
    let position = position.unwrap_or_else(|| panic!("{} is not named: {corruptions:?}", file.display()));
    assert!(place.contains(&position.as_u64().unwrap()), "{position} is not in {place:?}");
    let text = output_text(&flumen(&["check", data.to_str().unwrap()]));
    let line = format!("{} at byte {position}", file.display());
    assert!(text.contains(&line) && text.contains("CORRUPT"), "{text}");
    report
}

/// Discards a partition's corrupt records, and returns the lost offsets.
fn repair(data: &Path, partition: u32) -> Vec<(u64, u64)> {
    let place = format!("t/{partition}");
    let output = flumen(&["--json", "repair", data.to_str().unwrap(), "--accept-loss", &place]);
    assert_eq!(output.status.code(), Some(0), "{}", output_text(&output));
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let lost = report["lost"].as_array().unwrap().iter();
    lost.map(|one| (one["from"].as_u64().unwrap(), one["to"].as_u64().unwrap())).collect()
}

/// Flips a bit of one byte of a file.
fn flip_a_bit(path: &Path, position: u64, rng: &mut Rng) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes[position as usize] ^= 1 << rng.below(8);
    std::fs::write(path, bytes).unwrap();
    eprintln!("a bit of byte {position} of {} is flipped", path.display());
}

fn number(bytes: &[u8], at: usize, width: usize) -> u64 {
    let mut number = [0; 8];
    number[..width].copy_from_slice(&bytes[at..at + width]);
    u64::from_le_bytes(number)
}

/// A batch in a journal file: the start of its write, its Raft group, its offset, and its byte range
/// including the header.
#[derive(Clone, Debug)]
struct JournalBatch {
    file: PathBuf,
    write: u64,
    group: u64,
    offset: u64,
    bytes: Range<u64>,
    /// Its write also has a frame of another Raft group, such as the metadata's hard state.
    shares_write: bool,
}

const FILE_HEADER_BYTES: usize = 8192;
const FRAME_HEADER_BYTES: usize = 64;
const BLOCK_BYTES: usize = 4096;
const CHUNK_BYTES: u64 = 65_536;
const KIND_BATCH: u8 = 1;
const KIND_DIRECTORY: u8 = 9;

/// The batches in the current use of a journal file, parsed according to the format document.
fn batches_of(file: &Path) -> Vec<JournalBatch> {
    let bytes = std::fs::read(file).unwrap();
    let first = number(&bytes, 56, 8);
    let mut found: Vec<JournalBatch> = Vec::new();
    let mut at = FILE_HEADER_BYTES;
    while at + FRAME_HEADER_BYTES <= bytes.len() && number(&bytes, at + 8, 8) == first + at as u64 {
        let kind = bytes[at + 7];
        let payload = number(&bytes, at + 24, 4) as usize;
        let end = at + FRAME_HEADER_BYTES + payload;
        if kind == KIND_BATCH {
            found.push(JournalBatch {
                file: file.to_path_buf(),
                write: at as u64 - number(&bytes, at + 16, 4),
                group: number(&bytes, at + 32, 8),
                offset: number(&bytes, at + 56, 8),
                bytes: at as u64..end as u64,
                shares_write: false,
            });
        }
        if kind == KIND_DIRECTORY && number(&bytes, at + FRAME_HEADER_BYTES, 4) > 1 {
            let write = at as u64 - number(&bytes, at + 16, 4);
            found.iter_mut().for_each(|batch| batch.shares_write |= batch.write == write);
        }
        at = end.next_multiple_of(if kind == KIND_DIRECTORY { BLOCK_BYTES } else { 8 });
    }
    found
}

/// All batches of a Raft group in a directory's journals, sorted by offset.
fn batches_in_journals(data: &Path, group: u64) -> Vec<JournalBatch> {
    let files = files_below(data, |path| path.parent().unwrap().ends_with("journal"));
    let mut all: Vec<JournalBatch> = files.iter().flat_map(|file| batches_of(file)).collect();
    all.retain(|batch| batch.group == group);
    all.sort_by_key(|batch| batch.offset);
    all
}

/// The matching files under a directory, sorted by name.
fn files_below(directory: &Path, wanted: impl Fn(&Path) -> bool) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![directory.to_path_buf()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if wanted(&path) {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

/// The Raft group of a partition of `t`, read from a stopped node's directory.
fn group_of(data: &Path, partition: u64) -> u64 {
    let report = checked(data, 0);
    let partitions = report["partitions"].as_array().unwrap();
    partitions.iter().find(|one| one["partition"] == partition).unwrap()["raft_group"].as_u64().unwrap()
}

#[test]
fn a_corrupt_journal_is_reported_its_partition_is_served_up_to_it_and_a_repair_discards_one_record() {
    let mut rng = new_rng();
    let rounds = std::env::var("FLUMEN_DAMAGE_ROUNDS").map_or(ROUNDS, |text| text.parse().unwrap());
    for _ in 0..rounds {
        let directory = tempfile::tempdir().unwrap();
        let data = killed_node(directory.path());
        let hit = rng.below(2) as u32;
        let batches = batches_in_journals(&data, group_of(&data, hit.into()));
        assert_eq!(batches.len() as u64, RECORDS, "every record is in the journal");
        // A corrupt write affects every Raft group in it.
        let alone = Vec::from_iter(batches[..batches.len() - 1].iter().filter(|batch| !batch.shares_write));
        let batch = alone[rng.below(alone.len() as u64) as usize];
        let lost = batch.offset;
        let rest = batch.offset + 1..RECORDS;
        flip_a_bit(&batch.file, batch.bytes.start + rng.below(batch.bytes.end - batch.bytes.start), &mut rng);

        let report = assert_named(&data, &batch.file, batch.write..batch.bytes.end);
        for one in report["partitions"].as_array().unwrap() {
            let wanted = if one["partition"] == hit { lost.into() } else { Value::Null };
            assert_eq!(one["corrupt_from"], wanted, "{report}");
        }
        // Twice, because the node must remember the corruption.
        for _ in 0..2 {
            let node = Node::start(&data);
            assert_serves_up_to(&node, hit, lost);
            assert_serves(&node, 1 - hit, 0..RECORDS);
            node.kill();
        }
        assert_eq!(repair(&data, hit), vec![(lost, lost + 1)]);
        let again = flumen(&["repair", data.to_str().unwrap(), "--accept-loss", &format!("t/{hit}")]);
        assert_eq!(again.status.code(), Some(64), "nothing more is discarded: {}", output_text(&again));

        let node = Node::start(&data);
        assert_serves(&node, hit, (0..lost).chain(rest.clone()));
        produce(&node, hit, RECORDS..RECORDS + 10);
        node.kill();
        let node = Node::start(&data);
        assert_serves(&node, hit, (0..lost).chain(rest).chain(RECORDS..RECORDS + 10));
        assert_serves(&node, 1 - hit, 0..RECORDS);
    }
}

#[test]
fn one_corrupt_copy_of_a_journal_file_header_loses_nothing() {
    let mut rng = new_rng();
    let directory = tempfile::tempdir().unwrap();
    let data = killed_node(directory.path());
    for file in files_below(&data, |path| path.parent().unwrap().ends_with("journal")) {
        let copy = rng.below(2) * BLOCK_BYTES as u64;
        flip_a_bit(&file, copy + rng.below(128), &mut rng);
    }
    assert_checks(&data, "each header has another copy");
    let node = Node::start(&data);
    (0..2).for_each(|partition| assert_serves(&node, partition, 0..RECORDS));
}

#[test]
fn a_missing_journal_file_is_detected_and_its_partitions_count_as_corrupt() {
    let directory = tempfile::tempdir().unwrap();
    let data = killed_node(directory.path());
    // A later file shows that an earlier one existed.
    let node = Node::start(&data);
    (0..2).for_each(|partition| produce(&node, partition, RECORDS..RECORDS + 10));
    node.kill();
    let lost = batches_in_journals(&data, group_of(&data, 1))[0].file.clone();
    std::fs::remove_file(&lost).unwrap();
    let report = checked(&data, 65);
    let what = report["corruptions"][0]["description"].as_str().unwrap();
    assert!(what.starts_with("journal file number 1 is missing"), "{report}");
    assert_eq!(report["corruptions"][0]["file"], lost.to_str().unwrap());
    assert!(!report["partitions"][1]["corrupt_from"].is_null(), "{report}");
    let node = Node::start(&data);
    assert_serves(&node, 0, 0..RECORDS + 10);
    assert_eq!(consume(&node, 1, &[]).status.code(), Some(65));
    let refused = node.feed(&["produce", "t", "--partition", "1"], b"more\n");
    assert_eq!(refused.status.code(), Some(65), "{}", output_text(&refused));
}

#[test]
fn a_missing_newest_journal_file_is_detected_and_a_repair_lets_its_partition_continue() {
    let directory = tempfile::tempdir().unwrap();
    let data = killed_node(directory.path());
    // The journal's first file, and the only one that was ever written.
    let lost = batches_in_journals(&data, group_of(&data, 1))[0].file.clone();
    std::fs::remove_file(&lost).unwrap();
    let report = checked(&data, 65);
    assert_eq!(report["corruptions"][0]["file"], lost.to_str().unwrap(), "{report}");
    let node = Node::start(&data);
    assert_serves(&node, 0, 0..RECORDS);
    assert_eq!(consume(&node, 1, &[]).status.code(), Some(65));
    let refused = node.feed(&["produce", "t", "--partition", "1"], b"more\n");
    assert_eq!(refused.status.code(), Some(65), "{}", output_text(&refused));
    node.ok(&["topic", "create", "later", "--partitions", "2"]);
    (0..2).for_each(|partition| {
        let sent = node.feed(&["produce", "later", "--partition", &partition.to_string()], b"new\n");
        assert_eq!(sent.status.code(), Some(0), "a later topic is not affected: {}", output_text(&sent));
    });
    node.kill();
    // The number of lost records is unknown.
    assert_eq!(repair(&data, 1), vec![]);
    let node = Node::start(&data);
    let lines: String = (0..10).map(|number| value(1, number) + "\n").collect();
    node.produce(&["t", "--partition", "1"], &lines);
    assert_serves(&node, 1, 0..10);
    let log_start = node.json(&["topic", "describe", "t"])["partitions"][1]["log_start"].as_u64().unwrap();
    assert!(log_start >= RECORDS, "the offsets of the lost records are not used again");
    assert_serves(&node, 0, 0..RECORDS);
}

/// Records of the only partition, in tests where none of them is in the journal any more.
const STORED: u64 = 2_000;
const SMALL_SEGMENTS: [&str; 1] = ["segment_bytes=256KiB"];

fn start_of_stored(data: &Path) -> Node {
    Node::restart(|| start_command_with(data, "127.0.0.1:0", 1, &SMALL_SEGMENTS), data)
}

/// A stopped single-shard node whose journal has wrapped around since the records were written, so they are
/// only in segments.
fn stored_node(directory: &Path) -> PathBuf {
    let data = directory.join("data");
    let node = start_of_stored(&data);
    node.ok(&["topic", "create", "t"]);
    produce(&node, 0, 0..STORED);
    node.ok(&["topic", "create", "other"]);
    let file = directory.join("lines");
    std::fs::write(&file, format!("{}\n", "x".repeat(60_000)).repeat(1_400)).unwrap();
    node.ok(&["produce", "other", "--file", file.to_str().unwrap()]);
    let (status, _, log) = node.terminate();
    assert_eq!(status.code(), Some(0), "{log}");
    assert!(batches_in_journals(&data, group_of(&data, 0)).is_empty(), "the journal no longer has them");
    data
}

/// The segment files of `t` with this extension, oldest first.
fn segments(data: &Path, ending: &str) -> Vec<PathBuf> {
    let is_mine = |path: &Path| path.extension().is_some_and(|extension| extension == ending);
    let all = files_below(&data.join("shard-00/t"), is_mine);
    // Topic `other` has more segments.
    let folder_of = |path: &PathBuf| path.parent().unwrap().to_path_buf();
    let count = |folder: &Path| all.iter().filter(|path| path.parent() == Some(folder)).count();
    let mine = all.iter().map(folder_of).min_by_key(|folder| count(folder)).expect("there are segments");
    all.into_iter().filter(|path| folder_of(path) == mine).collect()
}

#[test]
fn corrupt_and_missing_indexes_are_reported_and_lose_no_record() {
    let mut rng = new_rng();
    let directory = tempfile::tempdir().unwrap();
    let data = stored_node(directory.path());
    let indexes = segments(&data, "idx");
    assert!(indexes.len() > 3, "the log has rolled: {indexes:?}");
    // Somewhere in the header or the first entry, which every read needs.
    let place = *rng.pick(&[0, BLOCK_BYTES as u64]).unwrap() + rng.below(32);
    flip_a_bit(&indexes[0], place, &mut rng);
    std::fs::remove_file(&indexes[1]).unwrap();
    let block = place / BLOCK_BYTES as u64 * BLOCK_BYTES as u64;
    let report = assert_named(&data, &indexes[0], block..place + 64);
    assert!(
        report["corruptions"]
            .as_array()
            .unwrap()
            .iter()
            .any(|one| one["file"] == indexes[1].to_str().unwrap())
    );
    assert_eq!(report["partitions"][0]["lost"].as_array().unwrap().len(), 0, "no record is lost");
    let node = start_of_stored(&data);
    assert_serves(&node, 0, 0..STORED);
    produce(&node, 0, STORED..STORED + 10);
    node.kill();
    assert_checks(&data, "a read rebuilds the indexes");
    assert_serves(&start_of_stored(&data), 0, 0..STORED + 10);
}

#[test]
fn a_corrupt_segment_is_reported_and_served_up_to_the_corruption_and_a_repair_discards_only_its_chunk() {
    let mut rng = new_rng();
    let directory = tempfile::tempdir().unwrap();
    let data = stored_node(directory.path());
    let segment = rng.pick(&segments(&data, "log")).unwrap().clone();
    let base: u64 = segment.file_stem().unwrap().to_str().unwrap().parse().unwrap();
    // In the first half, to avoid the padding at the end.
    let place = rng.below(std::fs::metadata(&segment).unwrap().len() / 2);
    flip_a_bit(&segment, place, &mut rng);
    let chunk = place / CHUNK_BYTES * CHUNK_BYTES;
    let report = assert_named(&data, &segment, chunk..place + 1);
    let from = report["partitions"][0]["corrupt_from"].as_u64().unwrap();
    assert!(from >= base && from < STORED, "{report}");

    for _ in 0..2 {
        let node = start_of_stored(&data);
        assert_serves_up_to(&node, 0, from);
        node.kill();
    }
    let lost = repair(&data, 0);
    let [(start, end)] = lost[..] else { panic!("{lost:?}") };
    // Batches that overlap the chunk are lost with it. The smallest has about 100 bytes.
    assert!(start == from && end - start < CHUNK_BYTES / 100, "{lost:?}");
    assert_checks(&data, "discarded records no longer count as corruption");
    let node = start_of_stored(&data);
    assert_serves(&node, 0, (0..start).chain(end..STORED));
    produce(&node, 0, STORED..STORED + 10);
    node.kill();
    assert_serves(&start_of_stored(&data), 0, (0..start).chain(end..STORED + 10));
}

#[test]
fn a_backup_reports_a_corrupt_partition_copies_all_others_and_has_no_offset_beyond_its_records() {
    let directory = tempfile::tempdir().unwrap();
    let data = stored_node(directory.path());
    let copy = directory.path().join("copy");
    flip_a_bit(&segments(&data, "log")[0], 100, &mut new_rng());
    let node = start_of_stored(&data);
    node.ok(&["group", "reset", "g", "--to", "end", "--topic", "t"]);
    assert_output(&consume(&node, 0, &["--to-end"]), 65, "");
    assert_output(&node.run(&["backup", copy.to_str().unwrap(), "--rate", "1GB"]), 65, "failed to copy t/0");
    assert_eq!(checked(&copy, 65)["backup"]["partitions_missing"], 1);
    let restored = start_of_stored(&copy);
    assert_eq!(restored.json(&["topic", "describe", "other"])["partitions"][0]["records"], 1_400);
    assert_eq!(restored.json(&["group", "describe", "g"])["offsets"][0]["offset"], 0);
}

#[test]
fn one_corrupt_or_missing_superblock_copy_is_rewritten_and_two_are_refused() {
    let mut rng = new_rng();
    let directory = tempfile::tempdir().unwrap();
    let data = killed_node(directory.path());
    let copies = ["super.A", "super.B"].map(|name| data.join(name));
    let wanted = copies.clone().map(|copy| std::fs::read(copy).unwrap());
    for copy in &copies {
        flip_a_bit(copy, rng.below(BLOCK_BYTES as u64), &mut rng);
        let corrupted = std::fs::read(copy).unwrap();
        assert_checks(&data, "there is another copy");
        assert_eq!(std::fs::read(copy).unwrap(), corrupted, "a check writes nothing");
        Node::start(&data).kill();
        std::fs::remove_file(copy).unwrap();
        Node::start(&data).kill();
        assert_eq!(
            copies.clone().map(|copy| std::fs::read(copy).unwrap()),
            wanted,
            "both copies are intact again"
        );
    }
    copies.iter().for_each(|copy| flip_a_bit(copy, rng.below(BLOCK_BYTES as u64), &mut rng));
    let refused =
        Node::try_start(&data, "127.0.0.1:0").err().expect("a node must not start without a superblock");
    assert!(refused.contains("both copies of the superblock"), "{refused}");
    assert_eq!(flumen(&["check", data.to_str().unwrap()]).status.code(), Some(65));
    copies.iter().zip(&wanted).for_each(|(copy, bytes)| std::fs::write(copy, bytes).unwrap());
    let node = Node::start(&data);
    (0..2).for_each(|partition| assert_serves(&node, partition, 0..RECORDS));
}

#[test]
fn a_corrupt_first_superblock_without_a_second_does_not_cause_data_to_be_formatted() {
    let mut rng = new_rng();
    let directory = tempfile::tempdir().unwrap();
    let data = killed_node(directory.path());
    let whole = std::fs::read(data.join("super.A")).unwrap();
    flip_a_bit(&data.join("super.A"), rng.below(BLOCK_BYTES as u64), &mut rng);
    std::fs::remove_file(data.join("super.B")).unwrap();
    if let Ok(node) = Node::try_start(&data, "127.0.0.1:0") {
        panic!("a node was formatted over data: {}", node.ok(&["topic", "list"]));
    }
    std::fs::write(data.join("super.A"), whole).unwrap();
    let node = Node::start(&data);
    (0..2).for_each(|partition| assert_serves(&node, partition, 0..RECORDS));
}
