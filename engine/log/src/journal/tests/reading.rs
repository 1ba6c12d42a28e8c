//! Tests of the scan on simulated disks, with files that take several reads and with unreadable blocks. The
//! results must match the in-memory scan.

use super::*;
use flumen_io::mem::DiskOp;
use flumen_io::rng::Rng;

/// Files that take several reads, with writes that span read boundaries.
fn large() -> JournalSpec {
    JournalSpec {
        file_bytes: 5 << 20,
        files: 4,
        write_bytes_max: 256 << 10,
        append_bytes_max: 2 << 20,
        ..small()
    }
}

fn large_frame(index: u64) -> Frame {
    let len = if index.is_multiple_of(7) { 1_500_000 } else { (index * 7919 % 90_000) as usize };
    Frame { payload: vec![index as u8; len].into(), ..frame(index) }
}

fn filled(spec: &JournalSpec, appends: u64) -> MemWorld {
    let world = MemWorld::new();
    formatted(&world, spec);
    let spec = spec.clone();
    let main = move |backend: MemBackend| async move {
        let (acked, _acks) = mpsc::channel();
        let (journal, writer) = opened(&backend, &spec, acked).await;
        for index in 1..=appends {
            journal.append([large_frame(index)]);
            backend.sleep(Duration::from_micros(index * 37 % 500)).await;
        }
        journal.close();
        writer.await.expect("nothing failed");
    };
    run(MemMachine::new(world.clone(), 1), main).expect("it ends");
    world
}

fn scanned_on_disk(world: &MemWorld, spec: &JournalSpec) -> (ScanLog, ScanReport) {
    let spec = spec.clone();
    let main = move |backend: MemBackend| async move {
        let mut seen = ScanLog::default();
        let report = scan(&backend, &spec, &mut seen).await.expect("readable");
        (seen, report)
    };
    run(MemMachine::new(world.clone(), 1), main).expect("it ends")
}

#[test]
fn a_scan_in_several_reads_finds_every_write_and_every_corruption() {
    let spec = large();
    let world = filled(&spec, 70);
    let (seen, report) = scanned_on_disk(&world, &spec);
    assert_eq!(seen.frames(), (1..=70).map(large_frame).collect::<Vec<_>>());
    assert!(report.writes > 10 && report.bytes > 2 * spec.file_bytes, "{report:?}");
    let mut rng = Rng::new(8);
    for _ in 0..6 {
        let slot = rng.below(3) as usize;
        let byte = rng.below(spec.file_bytes);
        world.corrupt(spec.file_path(slot), byte, 1).expect("there");
        let (on_disk, report) = scanned_on_disk(&world, &spec);
        let (in_memory, same) = scanned(&spec, &images(&world, &spec));
        assert_eq!((on_disk.writes, on_disk.lost, report), (in_memory.writes, in_memory.lost, same));
    }
}

#[test]
fn a_transient_read_error_is_not_corruption() {
    let spec = large();
    let world = filled(&spec, 20);
    for _ in 0..3 {
        world.fail_next(DiskOp::Read, "J0000");
    }
    let (seen, report) = scanned_on_disk(&world, &spec);
    assert_eq!((seen.frames(), report.corruption), ((1..=20).map(large_frame).collect(), vec![]));
}

#[test]
fn a_visitor_that_fails_ends_the_scan() {
    struct Fails(u64);
    impl ScanVisitor for Fails {
        fn on_write(&mut self, _: Lsn, _: &[ScannedFrame]) {
            self.0 += 1;
        }

        fn on_corruption(&mut self, _: &JournalCorruption) {}

        async fn after_write(&mut self) -> flumen_model::Result<()> {
            match self.0 {
                3 => Err(flumen_model::Error::new(
                    flumen_model::Code::DiskFull,
                    "the visitor ran out of space",
                )),
                _ => Ok(()),
            }
        }
    }
    let spec = large();
    let world = filled(&spec, 20);
    let main = move |backend: MemBackend| async move {
        let mut fails = Fails(0);
        (scan(&backend, &spec, &mut fails).await.map(drop), fails.0)
    };
    let (result, writes) = run(MemMachine::new(world, 1), main).expect("it ends");
    assert_eq!((result.map_err(|error| error.code), writes), (Err(flumen_model::Code::DiskFull), 3));
}

#[test]
fn a_lost_newest_file_is_reported_and_an_empty_directory_is_rejected() {
    let spec = large();
    let world = filled(&spec, 70);
    let (all, report) = scanned_on_disk(&world, &spec);
    let newest = report.files.iter().rfind(|file| file.state == FileState::Live).expect("live files");
    let seq = newest.span.seq;
    let slot = newest.slot.expect("it is there");
    let lost = |report: &ScanReport| {
        let newest = report.files.iter().rfind(|file| file.state != FileState::Free).expect("it is known");
        (newest.span.seq, newest.state, newest.slot)
    };
    for copy in [0, 4096] {
        world.corrupt(spec.file_path(slot), copy, 1).expect("there");
    }
    assert_eq!(lost(&scanned_on_disk(&world, &spec).1), (seq, FileState::Lost, Some(slot)));
    let remove = |paths: Vec<std::path::PathBuf>| {
        let main = |backend: MemBackend| async move {
            for path in paths {
                backend.remove_file(&path).await.expect("it was there");
            }
        };
        run(MemMachine::new(world.clone(), 1), main).expect("it ends");
    };
    remove(vec![spec.file_path(slot)]);
    let (seen, report) = scanned_on_disk(&world, &spec);
    assert!(seen.writes.len() < all.writes.len() && all.writes.starts_with(&seen.writes));
    assert!(
        report.corruption[0].what.contains(&format!("number {seq} is missing")),
        "{:?}",
        report.corruption
    );
    assert_eq!(lost(&report), (seq, FileState::Lost, None));
    remove(world.files().into_iter().map(|(path, _)| path).collect());
    let main = |backend: MemBackend| async move { scan(&backend, &spec, &mut ScanLog::default()).await };
    let refused = run(MemMachine::new(world.clone(), 1), main).expect("it ends").expect_err("it is empty");
    assert!(refused.message.contains("holds no journal files"), "{refused}");
}

#[test]
fn unreadable_and_truncated_ranges_read_as_zeros() {
    let spec = large();
    let world = filled(&spec, 20);
    let compare = |images: &[Bytes]| {
        let (on_disk, report) = scanned_on_disk(&world, &spec);
        let (in_memory, same) = scanned(&spec, images);
        assert_eq!((on_disk.writes, on_disk.lost), (in_memory.writes, in_memory.lost));
        assert_eq!((report.end, report.durable, report.torn), (same.end, same.durable, same.torn));
    };
    // Fail the first read, and then all four attempts for each header copy. The block after them is readable.
    (0..9).for_each(|_| world.fail_next(DiskOp::Read, "J0000"));
    let mut headerless = images(&world, &spec);
    headerless[0] = [&[0; 8192], &headerless[0][8192..]].concat().into();
    compare(&headerless);
    world.cut(spec.file_path(0), 3_000_000).expect("there");
    compare(&images(&world, &spec));
}
