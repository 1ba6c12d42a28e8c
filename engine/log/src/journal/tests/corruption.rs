//! Corruption of acknowledged data is always reported, with the affected Raft groups if the write's directory
//! survives.

use super::*;
use crate::journal::file::{COPIES, DATA_START, FileHeader};
use flumen_model::node::limits::BLOCK_BYTES;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

/// The size of a file header. A shorter file has no header.
const HEADER_BYTES: usize = 128;

/// A cleanly closed journal: its files, and its writes with their frames. The last write is a mark.
struct Closed {
    spec: JournalSpec,
    images: Vec<Bytes>,
    writes: Vec<Write>,
}

struct Write {
    slot: usize,
    start: Lsn,
    end: Lsn,
    frames: Vec<ScannedFrame>,
}

/// Writes `appends` appends, some grouped into one write, and closes the journal.
fn closed(appends: u64) -> Closed {
    let world = MemWorld::new();
    let spec = small();
    formatted(&world, &spec);
    let main_spec = spec.clone();
    let main = move |backend: MemBackend| async move {
        let (acked, acks) = mpsc::channel();
        let (journal, writer) = opened(&backend, &main_spec, acked).await;
        for append in 0..appends {
            journal.append([frame(append * 2 + 1), frame(append * 2 + 2)]);
            if append % 3 != 0 {
                backend.sleep(Duration::from_micros(300)).await;
            }
        }
        journal.close();
        writer.await.expect("nothing failed");
        acks.try_iter().collect::<Vec<_>>()
    };
    let acks = run(MemMachine::new(world.clone(), 1), main).expect("it ends");
    let images = images(&world, &spec);
    let (seen, report) = scanned(&spec, &images);
    assert_eq!((report.corruption, report.torn), (vec![], None), "an intact journal has no findings");
    assert_eq!(seen.frames(), (1..=appends * 2).map(frame).collect::<Vec<_>>());
    assert_eq!(seen.writes.len(), acks.len(), "a write is shown for every ack");
    assert!(
        report.durable >= acks.last().expect("acks").lsn_end,
        "the mark proves that everything is durable"
    );
    // The mark counts as a write, but not as a frame.
    let bytes: u64 = acks.iter().map(|ack| ack.lsn_end.0 - ack.lsn_start.0).sum();
    let counted = (report.frames, report.writes, report.bytes);
    assert_eq!(counted, (appends * 2, acks.len() as u64 + 1, bytes + BLOCK_BYTES as u64));
    assert!(seen.files.iter().copied().eq(1..=seen.files.len() as u64), "{:?}", seen.files);
    assert!(seen.files.contains(&acks.last().expect("acks").file_seq));
    let slot_of = |ack: &Durable| (ack.file_seq - 1) as usize;
    let writes = acks.iter().zip(seen.writes).map(|(ack, (start, frames))| {
        assert_eq!(start, ack.lsn_start);
        Write { slot: slot_of(ack), start, end: ack.lsn_end, frames }
    });
    Closed { spec, writes: writes.collect(), images }
}

impl Closed {
    fn with(&self, slot: usize, change: impl FnOnce(&mut Vec<u8>)) -> Vec<Bytes> {
        let mut images = self.images.clone();
        let mut image = images[slot].to_vec();
        change(&mut image);
        images[slot] = image.into();
        images
    }

    /// Checks that every write is either recovered intact or reported as lost. Returns the indexes of the
    /// lost ones.
    fn check_recovery(&self, images: &[Bytes], what: &str) -> (Vec<usize>, Vec<JournalCorruption>) {
        let (seen, report) = scanned(&self.spec, images);
        let mut shown = seen.writes.iter().peekable();
        let mut lost = Vec::new();
        for (number, write) in self.writes.iter().enumerate() {
            if let Some((_, frames)) = shown.next_if(|(start, _)| *start == write.start) {
                assert_eq!(frames, &write.frames, "{what}: write {number} is recovered unchanged");
                continue;
            }
            let covers = |corruption: &&JournalCorruption| {
                corruption.from <= write.start && write.end <= corruption.to
            };
            let corruption = report.corruption.iter().find(covers);
            let corruption =
                corruption.unwrap_or_else(|| panic!("{what}: acknowledged write {number} is silently lost"));
            if let AffectedRaftGroups::Known(owners) = &corruption.owners {
                assert_eq!(
                    (corruption.from, corruption.to),
                    (write.start, write.end),
                    "{what}: one write, one owner list"
                );
                assert_eq!(corruption.position as usize, places(write).0, "{what}");
                owned(owners, &write.frames, what);
            }
            lost.push(number);
        }
        assert_eq!(shown.next(), None, "{what}: only written data is recovered");
        (lost, report.corruption)
    }
}

/// Checks that the directory entries match the frames.
fn owned(owners: &[DirectoryEntry], frames: &[ScannedFrame], what: &str) {
    assert!(owners.is_sorted_by_key(|owner| owner.raft_group));
    for owner in owners {
        let own: Vec<_> =
            frames.iter().map(|f| &f.frame).filter(|f| f.raft_group == owner.raft_group).collect();
        let index = |pick: fn(std::vec::IntoIter<u64>) -> Option<u64>| {
            pick(own.iter().map(|f| f.index).collect::<Vec<_>>().into_iter())
        };
        assert_eq!(own.len(), owner.frames as usize, "{what}");
        assert_eq!(
            (index(Iterator::min), index(Iterator::max)),
            (Some(owner.first_index), Some(owner.last_index))
        );
        assert_eq!(own.iter().fold(0, |kinds, f| kinds | f.kind.bit()), owner.kinds);
    }
    assert_eq!(owners.iter().map(|owner| owner.frames as usize).sum::<usize>(), frames.len(), "{what}");
}

/// The file positions of a write's start, directory and end.
fn places(write: &Write) -> (usize, usize, usize) {
    let at = |lsn: Lsn| ((lsn.0 - 1) % small().file_bytes + 1) as usize;
    let last = write.frames.last().expect("a write of frames");
    let directory = last.lsn.plus(frame_bytes(last.frame.payload.len()) as u64);
    (at(write.start), at(directory), at(write.end))
}

#[test]
fn corruption_of_any_byte_is_reported_with_the_affected_raft_groups() {
    let closed = closed(14);
    assert!(closed.writes.last().expect("writes").slot >= 1, "more than one file is live");
    for (number, write) in closed.writes.iter().enumerate() {
        let (start, directory, end) = places(write);
        for byte in start..end {
            let mask = 1 << (byte % 8);
            let what = format!("byte {byte} of file {}", write.slot);
            let images = closed.with(write.slot, |image| image[byte] ^= mask);
            let (lost, corruption) = closed.check_recovery(&images, &what);
            if byte < directory {
                // The flipped byte may be padding after a payload.
                assert!(
                    lost == [number] || (lost.is_empty() && corruption.is_empty()),
                    "{what}: lost {lost:?}"
                );
                assert!(
                    corruption
                        .iter()
                        .all(|corruption| matches!(corruption.owners, AffectedRaftGroups::Known(_))),
                    "{what}"
                );
            } else if byte >= directory + 64 {
                assert_eq!(
                    (lost, corruption),
                    (vec![], vec![]),
                    "{what}: a directory's payload or padding holds no data"
                );
            } else {
                assert_eq!(
                    lost,
                    [number],
                    "{what}: a write without its directory header cannot be proven complete"
                );
                assert!(
                    corruption.iter().all(|corruption| corruption.owners == AffectedRaftGroups::Unknown),
                    "{what}"
                );
            }
        }
    }
}

#[test]
fn the_next_files_header_proves_that_the_last_write_of_a_file_was_durable() {
    let closed = closed(14);
    let newest = closed.writes.last().expect("writes").slot;
    let next = closed.writes.iter().position(|write| write.slot == newest).expect("just seen");
    let (last, first) = (&closed.writes[next - 1], &closed.writes[next]);
    let corrupt = |change: &dyn Fn(&mut Vec<u8>)| -> Vec<_> {
        let mut images = closed.with(last.slot, |image| image[places(last).0 + 70] ^= 1);
        images[newest] = closed.with(newest, |image| change(image))[newest].clone();
        scanned(&closed.spec, &images)
            .1
            .corruption
            .iter()
            .map(|corruption| (corruption.from, corruption.to))
            .collect()
    };
    let alone = corrupt(&|image| image[DATA_START as usize..].fill(0));
    assert_eq!(alone, [(last.start, last.end)], "although no later write survives");
    let both = corrupt(&|image| image[places(first).0 + 70] ^= 1);
    assert_eq!(both, [(last.start, last.end), (first.start, first.end)]);
}

#[test]
fn a_corrupt_directory_payload_is_only_counted() {
    let closed = closed(3);
    let (_, directory, _) = places(&closed.writes[0]);
    let counted = |images: &[Bytes]| scanned(&closed.spec, images).1.corrupt_directories;
    assert_eq!(counted(&closed.images), 0);
    assert_eq!(counted(&closed.with(0, |image| image[directory + 70] ^= 1)), 1);
}

#[test]
fn corruption_after_the_last_write_of_a_file_loses_nothing() {
    let closed = closed(14);
    let newest = closed.writes.last().expect("writes").slot;
    for slot in 0..=newest {
        let last = closed.writes.iter().rev().find(|write| write.slot == slot).expect("a write in each file");
        for byte in places(last).2..closed.spec.file_bytes as usize {
            let images = closed.with(slot, |image| image[byte] ^= 1 << (byte % 8));
            let what = format!("byte {byte} of file {slot}, after its last write");
            assert_eq!(closed.check_recovery(&images, &what), (vec![], vec![]), "{what}");
        }
    }
}

#[test]
fn corruption_of_one_header_copy_loses_nothing() {
    let closed = closed(14);
    for slot in 0..2 {
        for byte in 0..COPIES * BLOCK_BYTES {
            let images = closed.with(slot, |image| image[byte] ^= 0x40);
            assert_eq!(closed.check_recovery(&images, "header").0, [0; 0]);
        }
        let images = closed.with(slot, |image| image[..BLOCK_BYTES].fill(0));
        assert_eq!(closed.check_recovery(&images, "a whole header block").0, [0; 0]);
    }
}

#[test]
fn losing_both_header_copies_loses_the_whole_file() {
    let closed = closed(24);
    let newest = closed.writes.last().expect("writes").slot;
    assert!(newest >= 2);
    for slot in 0..=newest {
        let images = closed.with(slot, |image| image[..DATA_START as usize].fill(0xee));
        let (lost, corruption) = closed.check_recovery(&images, &format!("headers of file {slot}"));
        let held: Vec<_> =
            (0..closed.writes.len()).filter(|&write| closed.writes[write].slot == slot).collect();
        assert_eq!(lost, held);
        assert!(corruption.iter().all(|corruption| corruption.owners == AffectedRaftGroups::Unknown));
        assert!(corruption[0].what.contains(&format!("number {}", slot + 1)), "{}", corruption[0].what);
    }
}

#[test]
fn a_file_truncated_at_any_byte_is_corrupt_from_there_on() {
    let closed = closed(14);
    let newest = closed.writes.last().expect("writes").slot;
    for slot in 0..=newest {
        // The newest file must keep its header, since nothing else proves that it existed.
        let left = if slot == newest { HEADER_BYTES } else { 0 };
        for len in left..closed.spec.file_bytes as usize {
            let what = format!("file {slot} truncated at {len}");
            let (lost, corruption) =
                closed.check_recovery(&closed.with(slot, |image| image.truncate(len)), &what);
            // The second half of a directory's header is zero, and so is the truncated part.
            let gone = |write: &Write| write.slot == slot && places(write).1 + 32 > len;
            let expected: Vec<_> =
                (0..closed.writes.len()).filter(|&write| gone(&closed.writes[write])).collect();
            assert_eq!(lost, expected, "{what}");
            let short = slot == newest && len + BLOCK_BYTES <= closed.spec.file_bytes as usize;
            assert!(!corruption.is_empty() || !short, "{what}: a truncated file is always reported");
        }
    }
}

#[test]
fn the_older_files_are_recovered_if_the_newest_leaves_no_trace() {
    let closed = closed(14);
    let newest = closed.writes.last().expect("writes").slot;
    let before: Vec<_> = closed.writes.iter().filter(|write| write.slot < newest).collect();
    for len in 0..HEADER_BYTES {
        let (seen, _) = scanned(&closed.spec, &closed.with(newest, |image| image.truncate(len)));
        let shown = seen.writes.iter().map(|(start, frames)| (*start, frames));
        assert!(
            shown.eq(before.iter().map(|write| (write.start, &write.frames))),
            "truncated at {len}: exactly the writes of the older files are recovered"
        );
    }
}

#[test]
fn corruption_of_several_writes_is_reported_for_each() {
    let closed = closed(14);
    for first in 0..closed.writes.len() - 2 {
        let mut images = closed.images.clone();
        for write in [&closed.writes[first], &closed.writes[first + 2]] {
            let mut image = images[write.slot].to_vec();
            image[places(write).0 + 70] ^= 1;
            images[write.slot] = image.into();
        }
        let (lost, _) = closed.check_recovery(&images, &format!("writes {first} and {}", first + 2));
        assert_eq!(lost, [first, first + 2]);
        let mut both = images.clone();
        let next = &closed.writes[first + 1];
        let mut image = both[next.slot].to_vec();
        image[places(next).0..places(next).2].fill(0);
        both[next.slot] = image.into();
        assert_eq!(closed.check_recovery(&both, "three in a row").0, [first, first + 1, first + 2]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn random_corruption_never_silently_loses_acknowledged_data(
        corruptions in vec((any::<Index>(), any::<Index>(), 1..=255u8, 1..700usize), 1..6)
    ) {
        // One journal for all cases.
        thread_local!(static CLOSED: Closed = closed(24));
        CLOSED.with(|closed| {
            let mut images: Vec<_> = closed.images.iter().map(|image| image.to_vec()).collect();
            for (write, byte, mask, len) in &corruptions {
                let write = write.get(&closed.writes);
                let (start, _, end) = places(write);
                let at = start + byte.index(end - start);
                for byte in &mut images[write.slot][at..(at + len).min(end)] {
                    *byte ^= mask;
                }
            }
            closed.check_recovery(&images.into_iter().map(Bytes::from).collect::<Vec<_>>(), "corruptions");
        });
    }

    #[test]
    fn a_scan_of_random_bytes_terminates_and_finds_no_write(data in vec(any::<u8>(), 0..40_000)) {
        let report = fuzz_scan_file(&data);
        prop_assert_eq!((report.writes, report.corruption), (0, vec![]));
    }

    #[test]
    fn a_scan_of_a_mangled_file_terminates(
        cuts in vec((any::<Index>(), any::<Index>(), 0..3000usize), 1..8), mask in any::<u8>()
    ) {
        thread_local!(static CLOSED: Closed = closed(14));
        let mut image = CLOSED.with(|closed| closed.images[1].to_vec());
        for (from, to, len) in &cuts {
            let (from, to) = (from.index(image.len()), to.index(image.len()));
            let len = (*len).min(image.len() - from.max(to));
            let moved: Vec<_> = image[from..from + len].iter().map(|byte| byte ^ (mask & 1)).collect();
            image[to..to + len].copy_from_slice(&moved);
        }
        let report = fuzz_scan_file(&image);
        prop_assert!(report.bytes <= image.len() as u64);
    }
}

#[test]
fn foreign_and_duplicate_files_are_rejected_by_name() {
    let closed = closed(3);
    let heads = |images: &[Bytes]| {
        images
            .iter()
            .enumerate()
            .map(|(slot, image)| FileFront::read(slot, image, image.len() as u64))
            .collect()
    };
    let refused = |images: &[Bytes], spec: &JournalSpec| match plan::plan(heads(images), spec) {
        Ok(_) => panic!("the files were accepted"),
        Err(error) => error.message,
    };
    let other = JournalSpec { directory_id: Uuid::nil(), ..closed.spec.clone() };
    let message = refused(&closed.images, &other);
    assert!(message.contains("J0000") && message.contains("07070707"), "{message}");
    let other = JournalSpec { shard: ShardId(9), ..closed.spec.clone() };
    assert!(refused(&closed.images, &other).contains("shard 3"));
    let mut duplicate_error = closed.images.clone();
    duplicate_error[3] = duplicate_error[0].clone();
    let message = refused(&duplicate_error, &closed.spec);
    assert!(message.contains("J0000") && message.contains("J0003"), "{message}");
}

#[test]
fn corruption_stays_reported_until_its_file_is_released() {
    stays_reported(&closed(14));
    // Only a mark is intact in this file.
    stays_reported(&closed(1));
}

fn stays_reported(closed_journal: &Closed) {
    let world = MemWorld::new();
    let spec = closed_journal.spec.clone();
    formatted(&world, &spec);
    let write = &closed_journal.writes[1.min(closed_journal.writes.len() - 1)];
    let broken = closed_journal.with(write.slot, |image| image[places(write).0 + 80] ^= 1);
    let (_, before) = scanned(&spec, &broken);
    let main_spec = spec.clone();
    let main = move |backend: MemBackend| async move {
        put(&backend, &main_spec, &broken).await;
        let (acked, _acks) = mpsc::channel();
        let (journal, writer) = opened(&backend, &main_spec, acked).await;
        journal.append([frame(1000)]);
        backend.sleep(Duration::from_millis(5)).await;
        let again = scan(&backend, &main_spec, &mut ScanLog::default()).await.expect("readable");
        let oldest = journal.oldest().expect("live files");
        journal.release(oldest.seq);
        while journal.oldest().expect("live files").seq == oldest.seq + 1 && journal.live_files() < 4 {
            journal.append([frame(1001)]);
            backend.sleep(Duration::from_millis(5)).await;
        }
        journal.close();
        writer.await.expect("nothing failed");
        let released = scan(&backend, &main_spec, &mut ScanLog::default()).await.expect("readable");
        (again.corruption, released.corruption)
    };
    let (again, released) = run(MemMachine::new(world, 9), main).expect("it ends");
    assert_eq!(again, before.corruption);
    assert_eq!(released, []);
}

/// Overwrites a journal's files with these contents.
async fn put(backend: &MemBackend, spec: &JournalSpec, images: &[Bytes]) {
    use flumen_io::{Access, Buf, Durability, File};
    for (slot, image) in images.iter().enumerate() {
        let file = backend.open(&spec.file_path(slot), Access::WRITE).await.expect("there");
        let mut buf = backend.buf(image.len());
        buf.bytes_mut().copy_from_slice(image);
        file.write_at(buf, 0, Durability::Volatile).await.0.expect("written");
        file.sync_data().await.expect("flushed");
    }
}

#[test]
fn a_file_header_records_where_the_previous_file_ended() {
    let closed = closed(24);
    let header = |slot: usize| FileHeader::newest(&closed.images[slot]).expect("a header");
    for slot in 1..=closed.writes.last().expect("writes").slot {
        let last = closed.writes.iter().rev().find(|write| write.slot == slot - 1).expect("a write");
        assert_eq!(header(slot).previous_end, last.end);
        assert_eq!(header(slot).previous_nonce, header(slot - 1).nonce);
        let halves = |slot: usize| [0, 8].map(|half| header(slot).nonce[half..half + 8].to_vec());
        assert!(
            halves(slot).iter().zip(halves(slot - 1)).all(|(new, old)| *new != old),
            "both halves of the nonce are new"
        );
    }
}
