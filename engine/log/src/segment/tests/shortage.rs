//! Tests of file descriptor shortages: writers wait, readers get a retriable error, and nothing is mistaken
//! for corruption.

use super::support::{DIR, VerifyResults, batches, budget, empty, read_all, roll, run, spec, spec_at};
use crate::segment::files::ReadFault;
use crate::segment::{OpenFiles, Segments, SegmentsSpec, delete_all};
use flumen_io::IoBackend;
use flumen_io::mem::{DiskOp, Faults, MemBackend, MemWorld, Rate};
use flumen_model::{Code, Error, Offset, UnixMillis};
use std::cell::Cell;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

const MINUTE: Duration = Duration::from_secs(60);

/// Flushes and syncs the batches in a separate task.
async fn flush_all(backend: &MemBackend, segments: &Rc<Segments<MemBackend>>) {
    let backend = backend.clone();
    let segments = segments.clone();
    let spread = backend.clone().spawn(async move {
        segments.writer().flush(&backend, true, roll(100_000)).await?;
        segments.writer().sync(&backend).await
    });
    spread.await.expect("it only waits");
}

#[test]
fn a_permission_error_is_not_corruption() {
    let read = |kind| Error::from(ReadFault::read(Path::new("/t/file"), 0, &io::Error::from(kind)));
    let denied = read(io::ErrorKind::PermissionDenied);
    assert_eq!(denied.code, Code::ReadFailed);
    assert!(denied.message.contains("chown"), "{denied}");
    assert_eq!(read(io::ErrorKind::NotFound).code, Code::Corrupt);
}

#[test]
fn writing_waits_for_a_descriptor_and_everything_is_durable_then() {
    let world = MemWorld::new();
    let all = batches(1, 200, 3000, false);
    let again = batches(1, 200, 3000, false);
    let state = run(&world, 1, |backend| async move {
        let segments = Rc::new(empty());
        all.into_iter().for_each(|batch| segments.push(batch));
        backend.world().set_descriptors_max(0);
        let later = backend.clone();
        drop(backend.spawn(async move {
            later.sleep(MINUTE).await;
            assert_eq!(later.world().files(), [], "nothing can be opened");
            later.world().set_descriptors_max(2);
        }));
        flush_all(&backend, &segments).await;
        segments.state().encode()
    });
    world.set_descriptors_max(usize::MAX);
    world.crash(1);
    run(&world, 2, |backend| async move {
        let state = crate::segment::SegmentsState::decode(state).expect("intact");
        read_all(&backend, &Segments::restore(spec(), &state), &again, 0, 100_000).await;
    });
}

#[test]
fn a_shard_closes_cached_files_during_a_shortage_and_reopens_them_afterwards() {
    run(&MemWorld::new(), 1, |backend| async move {
        let open_files = Rc::new(OpenFiles::new(64));
        let partition = |number: u64| {
            let dir = format!("/data/t/topic/{number}").into();
            let segments =
                Rc::new(Segments::empty(SegmentsSpec { dir, open_files: open_files.clone(), ..spec() }));
            batches(number, 60, 3000, false).into_iter().for_each(|batch| segments.push(batch));
            segments
        };
        let all: Vec<_> = (0..40).map(partition).collect();
        backend.world().set_descriptors_max(12);
        for segments in &all {
            flush_all(&backend, segments).await;
            segments.evict(usize::MAX);
        }
        for (number, segments) in (0..).zip(&all) {
            read_all(&backend, segments, &batches(number, 60, 3000, false), 0, 100_000).await;
        }
        backend.world().set_descriptors_max(usize::MAX);
        let read = async || {
            for (number, segments) in (0..).zip(&all) {
                read_all(&backend, segments, &batches(number, 60, 3000, false), 0, 100_000).await;
            }
            backend.world().descriptors()
        };
        assert!(read().await <= 16, "other users may still need the descriptors");
        backend.sleep(MINUTE).await;
        open_files.recover(backend.now());
        assert!(read().await > 30, "the shortage is over");
    });
}

#[test]
fn a_reader_without_a_descriptor_gets_a_retriable_error() {
    run(&MemWorld::new(), 1, |backend| async move {
        let written = Rc::new(empty());
        let all = batches(2, 200, 3000, false);
        all.iter().for_each(|batch| written.push(batch.clone()));
        flush_all(&backend, &written).await;
        let segments = Segments::restore(spec(), &written.state());
        drop(written);
        let before = backend.world().written();
        backend.world().set_descriptors_max(0);
        let budget = budget();
        let end = segments.end_offset();
        let read = segments.reader().read(&backend, &budget, Offset(0), end, 100_000).await.map(drop);
        let found = segments
            .reader()
            .offset_for_time(&backend, &budget, Offset(0), UnixMillis(1_000_500))
            .await
            .map(drop);
        for refused in [read, found] {
            let error = refused.expect_err("no file can be opened");
            assert_eq!(error.code, Code::ReadFailed, "{error}");
        }
        assert_eq!(segments.repairer().find_corruption(&backend, &budget, Offset(0)).await, None);
        backend.world().set_descriptors_max(usize::MAX);
        read_all(&backend, &segments, &all, 0, 100_000).await;
        assert_eq!(backend.world().written(), before, "no index was rebuilt");
    });
}

#[test]
fn verification_reports_no_corruption_during_a_descriptor_shortage() {
    run(&MemWorld::new(), 1, |backend| async move {
        let segments = Rc::new(empty());
        batches(3, 300, 3000, false).into_iter().for_each(|batch| segments.push(batch));
        flush_all(&backend, &segments).await;
        let mut faults = Faults::default();
        faults.disk.exhausted_open = Rate::per_million(700_000).on(&[DIR]);
        backend.world().set_faults(faults);
        let mut found = VerifyResults::default();
        segments.repairer().verify(&backend, &budget(), &mut found).await;
        assert_eq!(found.corruptions, []);
        assert!(found.read_bytes > 300_000, "everything was read");
    });
}

#[test]
fn a_failed_directory_fsync_fails_every_partition_of_the_shard() {
    run(&MemWorld::new(), 1, |backend| async move {
        let segments = Rc::new(Segments::empty(spec_at("/data/t/topic/0")));
        batches(4, 50, 3000, false).into_iter().for_each(|batch| segments.push(batch));
        flush_all(&backend, &segments).await;
        backend.create_dir_all(Path::new("/data/t/gone")).await.expect("made");
        backend.world().fail_next(DiskOp::Sync, "trash");
        let files = &segments.spec.open_files;
        let deleted = delete_all(&backend, files, Path::new("/data/t/gone"), Path::new("/data/trash")).await;
        assert_eq!(deleted.expect_err("it is not durable").code, Code::LogFailed);
        let spread = segments.writer().flush(&backend, true, roll(100_000)).await;
        assert_eq!(
            spread.expect_err("it is unknown which directory entries are durable").code,
            Code::LogFailed
        );
    });
}

thread_local! {
    static LOG_LINES: Cell<usize> = const { Cell::new(0) };
}

/// Counts the log events about a shortage.
struct LogCounter;

impl Subscriber for LogCounter {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().ends_with("shortage")
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn event(&self, _: &Event<'_>) {
        LOG_LINES.set(LOG_LINES.get() + 1);
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

#[test]
fn a_shortage_is_logged_once_at_its_start_and_once_at_its_end() {
    let incarnation = |backend: MemBackend| async move {
        let segments = Rc::new(empty());
        let files = segments.spec.open_files.clone();
        batches(5, 100, 3000, false).into_iter().for_each(|batch| segments.push(batch));
        backend.world().set_descriptors_max(0);
        let later = backend.clone();
        drop(backend.spawn(async move {
            later.sleep(10 * MINUTE).await;
            later.world().set_descriptors_max(usize::MAX);
        }));
        flush_all(&backend, &segments).await;
        files.recover(backend.now());
        assert_eq!(LOG_LINES.get(), 1, "hundreds of attempts log one line");
        backend.sleep(MINUTE).await;
        files.recover(backend.now());
        files.recover(backend.now());
        assert_eq!(LOG_LINES.get(), 2);
    };
    tracing::subscriber::with_default(LogCounter, || run(&MemWorld::new(), 1, incarnation));
}
