//! Tests of the ring: it wraps around, never overwrites a needed file, and grows instead of blocking.

use super::*;
use flumen_io::rng::Rng;
use flumen_model::node::limits::BLOCK_BYTES;

fn large(index: u64) -> Frame {
    Frame { payload: Bytes::from(vec![index as u8; 3000]), ..frame(index) }
}

#[test]
fn the_ring_wraps_around_and_keeps_unreleased_files() {
    let world = MemWorld::new();
    let spec = small();
    formatted(&world, &spec);
    let main_spec = spec.clone();
    let main = move |backend: MemBackend| async move {
        let (acked, acks) = mpsc::channel();
        let (journal, writer) = opened(&backend, &main_spec, acked).await;
        for index in 1..=400 {
            while !journal.admits(frame_bytes(3000)) {
                journal.release(journal.oldest().expect("live files").seq);
            }
            journal.append([large(index)]);
            backend.sleep(Duration::from_micros(200)).await;
        }
        let turns = journal.turns();
        let live = journal.live_files();
        let free = journal.free_files();
        journal.close();
        writer.await.expect("nothing failed");
        let seen = ScanLog::scan(&backend, &main_spec).await;
        let acks = acks.try_iter().collect::<Vec<_>>();
        (turns, live, free, seen.frames(), acks)
    };
    let (turns, live, free, frames, acks) = run(MemMachine::new(world, 4), main).expect("it ends");
    assert!(turns >= 15, "{turns} turns");
    assert_eq!(live + free, 5, "the ring did not grow");
    assert!(free >= 2, "appends leave two files for checkpoints");
    assert_eq!(frames.last(), Some(&large(400)));
    let first = frames.first().expect("frames").index;
    assert_eq!(frames, (first..=400).map(large).collect::<Vec<_>>());
    assert!(acks.windows(2).all(|pair| pair[0].lsn_end <= pair[1].lsn_start), "LSNs are never reused");
}

impl ScanLog {
    async fn scan(backend: &MemBackend, spec: &JournalSpec) -> ScanLog {
        let mut seen = ScanLog::default();
        let report = scan(backend, spec, &mut seen).await.expect("readable");
        assert_eq!(report.corruption, []);
        seen
    }
}

#[test]
fn admitted_appends_always_fit_without_the_reserved_files() {
    let world = MemWorld::new();
    let spec = small();
    formatted(&world, &spec);
    let main_spec = spec.clone();
    let main = move |backend: MemBackend| async move {
        let (acked, _acks) = mpsc::channel();
        let (journal, writer) = opened(&backend, &main_spec, acked).await;
        let mut rng = Rng::new(3);
        let mut admitted = 0;
        loop {
            let len = rng.below(3700) as usize;
            if !journal.admits(frame_bytes(len)) {
                break;
            }
            admitted += 1;
            journal.append([Frame { payload: vec![1; len].into(), ..frame(admitted) }]);
            if rng.below(4) == 0 {
                backend.sleep(Duration::from_micros(100)).await;
            }
        }
        backend.sleep(Duration::from_millis(20)).await;
        let free = journal.free_files();
        journal.close();
        writer.await.expect("nothing failed");
        (admitted, free, ScanLog::scan(&backend, &main_spec).await.frames().len() as u64)
    };
    let (admitted, free, found) = run(MemMachine::new(world, 4), main).expect("it ends");
    assert!(admitted > 4 && free >= 2, "{admitted} appends, {free} free files");
    assert_eq!(found, admitted);
}

#[test]
fn a_ring_without_a_free_file_grows_by_one() {
    let world = MemWorld::new();
    let spec = small();
    formatted(&world, &spec);
    let main_spec = spec.clone();
    let main = move |backend: MemBackend| async move {
        let (acked, _acks) = mpsc::channel();
        let (journal, writer) = opened(&backend, &main_spec, acked).await;
        for index in 1..=30 {
            // Append without checking the capacity or releasing files.
            journal.append([large(index)]);
            backend.sleep(Duration::from_millis(1)).await;
        }
        journal.close();
        writer.await.expect("nothing failed");
        let (acked, _acks) = mpsc::channel();
        let (again, writer) = opened(&backend, &main_spec, acked).await;
        again.append([large(31)]);
        again.close();
        writer.await.expect("nothing failed");
        ScanLog::scan(&backend, &main_spec).await.frames()
    };
    let frames = run(MemMachine::new(world.clone(), 4), main).expect("it ends");
    assert_eq!(frames, (1..=31).map(large).collect::<Vec<_>>());
    assert!(world.files().len() > spec.files, "files were added");
    assert!(world.files().iter().all(|(_, bytes)| *bytes == spec.file_bytes));
}

#[test]
fn a_ring_that_grew_gets_back_to_its_size_and_loses_nothing() {
    let world = MemWorld::new();
    let spec = small();
    formatted(&world, &spec);
    for start in 0..12 {
        let main_spec = spec.clone();
        let main = move |backend: MemBackend| async move {
            let (acked, _acks) = mpsc::channel();
            let (journal, _writer) = opened(&backend, &main_spec, acked).await;
            journal.append([large(start)]);
            backend.sleep(Duration::from_millis(1)).await;
        };
        // Killed each time before anything is released.
        run(MemMachine::new(world.clone(), start), main).expect("it ends");
    }
    assert!(world.files().len() > spec.files + 5, "every start has added a file");
    let main_spec = spec.clone();
    let main = move |backend: MemBackend| async move {
        let (acked, _acks) = mpsc::channel();
        let (journal, writer) = opened(&backend, &main_spec, acked).await;
        for index in 12..500 {
            while !journal.admits(frame_bytes(3000)) {
                journal.release(journal.oldest().expect("live files").seq);
            }
            journal.append([large(index)]);
            backend.sleep(Duration::from_micros(200)).await;
        }
        journal.close();
        writer.await.expect("nothing failed");
    };
    run(MemMachine::new(world.clone(), 20), main).expect("it ends");
    assert_eq!(world.files().len(), spec.files);
    world.crash(1);
    let main_spec = spec.clone();
    let main = move |backend: MemBackend| async move { ScanLog::scan(&backend, &main_spec).await.frames() };
    let frames = run(MemMachine::new(world, 21), main).expect("it ends");
    let first = frames.first().expect("frames").index;
    assert_eq!(frames, (first..500).map(large).collect::<Vec<_>>());
}

#[test]
fn restarts_without_appends_use_no_files() {
    let world = MemWorld::new();
    let spec = small();
    formatted(&world, &spec);
    for start in 0..20 {
        let main_spec = spec.clone();
        let main = move |backend: MemBackend| async move {
            let (acked, _acks) = mpsc::channel();
            let (journal, writer) = opened(&backend, &main_spec, acked).await;
            if start == 0 {
                journal.append([frame(1)]);
            }
            backend.sleep(Duration::from_millis(3)).await;
            journal.close();
            writer.await.expect("nothing failed");
            (journal.live_files(), ScanLog::scan(&backend, &main_spec).await.frames())
        };
        let (live, frames) = run(MemMachine::new(world.clone(), start), main).expect("it ends");
        assert_eq!((live, frames), (if start == 0 { 1 } else { 2 }, vec![frame(1)]), "start {start}");
        world.crash(start);
    }
}

#[test]
fn a_truncated_file_is_preallocated_again_before_reuse() {
    let world = MemWorld::new();
    let spec = small();
    formatted(&world, &spec);
    world.cut(spec.file_path(0), BLOCK_BYTES as u64).expect("there");
    let main_spec = spec.clone();
    let main = move |backend: MemBackend| async move {
        let (acked, _acks) = mpsc::channel();
        let (journal, writer) = opened(&backend, &main_spec, acked).await;
        journal.append([frame(1)]);
        journal.close();
        writer.await.expect("nothing failed");
        ScanLog::scan(&backend, &main_spec).await.frames()
    };
    assert_eq!(run(MemMachine::new(world.clone(), 1), main).expect("it ends"), [frame(1)]);
    assert!(world.files().iter().all(|(_, bytes)| *bytes == spec.file_bytes));
}

#[test]
fn a_file_created_by_a_killed_process_is_made_durable_before_any_ack_in_it() {
    for seed in 0..8 {
        let world = MemWorld::new();
        let spec = small();
        formatted(&world, &spec);
        let main_spec = spec.clone();
        // The process is killed before it fsyncs the directory.
        let make = move |backend: MemBackend| async move {
            let slot = main_spec.files;
            let file = prewrite::open(&backend, &main_spec, slot).await.expect("space");
            prewrite::fill(&backend, &main_spec, slot, &file, 0, |_| {}).await.expect("space");
        };
        run(MemMachine::new(world.clone(), 2), make).expect("it ends");
        let main_spec = spec.clone();
        let main = move |backend: MemBackend| async move {
            let (acked, acks) = mpsc::channel();
            let (journal, writer) = opened(&backend, &main_spec, acked).await;
            for index in 1..=22 {
                journal.append([large(index)]);
                backend.sleep(Duration::from_micros(300)).await;
            }
            journal.close();
            writer.await.expect("nothing failed");
            assert_eq!(journal.live_files(), main_spec.files + 1);
            acks.try_iter().last().expect("all are acked").up_to.seq
        };
        assert_eq!(run(MemMachine::new(world.clone(), 3), main), Some(22));
        world.crash(seed);
        let main = move |backend: MemBackend| async move { ScanLog::scan(&backend, &spec).await.frames() };
        let frames = run(MemMachine::new(world, 4), main).expect("it ends");
        assert_eq!(frames, (1..=22).map(large).collect::<Vec<_>>(), "seed {seed}");
    }
}
