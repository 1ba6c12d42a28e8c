//! Tests that logs and errors identify a partition by topic and partition number, and that recovery, which
//! cannot know topic names, says "Raft group" and gives a path.

use super::outcome::{BATCH, corrupt_frames};
use super::*;
use crate::PartitionLabel;
use std::fmt::{Debug, Write as _};
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

const PARTITION: PartitionNumber = PartitionNumber(3);

/// Sends each warning and error as a line of `key=value` pairs.
struct LogLines(mpsc::Sender<String>);

impl Subscriber for LogLines {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            write!(line, "{field}={value:?} ").expect("writing to a string succeeds");
        });
        self.0.send(line).expect("the test waits");
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }
    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// Asserts that `action` logs exactly one warning or error, and that it contains all of `parts`.
fn assert_logs(parts: &[&str], action: impl FnOnce()) {
    let (sender, lines) = mpsc::channel();
    // With only one dispatcher, a concurrent test without any could disable a call site for all threads.
    let _second = Dispatch::new(LogLines(sender.clone()));
    tracing::subscriber::with_default(LogLines(sender), action);
    let lines: Vec<String> = lines.try_iter().collect();
    assert!(lines.len() == 1 && parts.iter().all(|part| lines[0].contains(part)), "{parts:?} in {lines:?}");
}

#[test]
fn recovery_logs_the_topic_id_the_partition_and_the_path() {
    let world = MemWorld::new();
    run(&world, 1, |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let log = recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PARTITION, REPLICA, initial_point());
        recovered.log.written().await;
        recovered.log.write(&log, 1, &write(0..3, 4));
        recovered.log.written().await;
        recovered.log.close();
        writer.await.expect("the disk is healthy");
    });
    corrupt_frames(&world, &[(BATCH, RAFT_GROUP, 1)]);
    let fields = format!("topic={TOPIC} partition=3 group=16 file=/data/0/journal/J0000 ");
    assert_logs(&["Raft group", &fields], || {
        run(&world, 2, |backend| async move {
            inspect(&backend, spec(), &mut NoopEngine).await.expect("corruption is not an error");
        });
    });
}

#[test]
fn a_recovery_error_names_the_raft_group_and_the_shard_directory() {
    run(&MemWorld::new(), 1, |backend| async move {
        formatted(&backend).await;
        let (recovered, writer) = opened(&backend).await;
        let log = recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PARTITION, REPLICA, initial_point());
        let mut frame = crate::frames::of_reset(log.raft_group(), 0);
        frame.kind = journal::FrameKind::Checkpoint;
        frame.payload = Bytes::from_static(&[99]);
        recovered.log.journal().append([frame]);
        recovered.log.close();
        writer.await.expect("the disk is healthy");
        let error = inspect(&backend, spec(), &mut NoopEngine).await.err().expect("version 99 is unknown");
        assert!(error.message.starts_with("failed to recover /data/0: "), "{error}");
        assert!(error.message.contains("Raft group 16"), "{error}");
    });
}

#[test]
fn segment_logs_and_errors_use_the_topic_name_once_it_is_set() {
    assert_logs(&["topic=orders partition=3 group=16 ", "segment index is corrupt"], || {
        run(&MemWorld::new(), 1, |backend| async move {
            formatted(&backend).await;
            let (recovered, _writer) = opened(&backend).await;
            let log = recovered.log.create_raft_group(RAFT_GROUP, TOPIC, PARTITION, REPLICA, initial_point());
            let segments = log.segments().expect("a partition");
            let read = async |from| {
                segments.reader().read(&backend, recovered.log.budget(), from, Offset(2), 1).await
            };

            let error = read(Offset(9)).await.expect_err("the log is empty");
            let unnamed = format!("Raft group 16 (partition 3 of topic id {TOPIC}): offset 9 ");
            assert!(error.message.starts_with(&unnamed), "{error}");
            log.set_topic_name("orders");

            // Each batch gets its own segment, so the first one is sealed and has an index file.
            (0..2).for_each(|offset| recovered.log.apply(&log, &entry(offset)));
            let roll = RollLimits { segment_bytes: 1, segment_ms: u64::MAX };
            segments.writer().flush(&backend, true, roll).await.expect("space");
            segments.evict(usize::MAX);
            let file =
                |extension| spec().partition_dir(TOPIC, PARTITION).join(format!("{:020}.{extension}", 0));
            backend.world().corrupt(file("idx"), 4096, 1).expect("there");
            read(Offset(0)).await.expect("the index is rebuilt");
            backend.world().corrupt(file("log"), 70, 1).expect("there");
            let error = read(Offset(0)).await.expect_err("the batch is corrupt");
            assert!(error.message.starts_with("partition orders/3: /data/0/t/"), "{error}");
        });
    });
}

#[test]
fn internal_raft_groups_have_the_names_of_kafkas_internal_topics() {
    let label = |id| PartitionLabel::new(id, TopicId::INTERNAL, PartitionNumber(0)).to_string();
    assert_eq!(label(RaftGroupId::METADATA), "partition __cluster_metadata/0");
    assert_eq!(label(RaftGroupId::OFFSETS), "partition __consumer_offsets/0");
}
