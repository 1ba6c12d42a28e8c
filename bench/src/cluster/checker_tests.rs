//! Tests of the history checker. A correct history passes, and each injected anomaly is found without false
//! positives.

use super::*;
use Event::*;

const AT_END: [Reader; 4] = [Reader::Fresh, Reader::Disk(1), Reader::Disk(2), Reader::Disk(3)];

/// The final log: alternating records of two writers, then unacknowledged records of a third writer that
/// died.
fn log() -> Vec<RecordId> {
    let of = |writer: u32, numbers: Range<u32>| numbers.map(move |number| RecordId { writer, number });
    [of(0, 0..5), of(1, 0..5), of(0, 5..10), of(1, 5..10), of(2, 0..3)].into_iter().flatten().collect()
}

fn read(by: Reader, log: &[RecordId]) -> Vec<Event> {
    let read = |(offset, mark): (usize, &RecordId)| Read {
        by,
        partition: 0,
        offset: offset as u64,
        mark: Some(*mark),
    };
    log.iter().enumerate().map(read).collect()
}

/// A correct run: written, read concurrently, and read by all readers at the end.
fn history() -> Vec<Event> {
    let acked = |writer, numbers, offset| Acked { writer, numbers, offset };
    let mut history: Vec<_> = (0..3).map(|writer| Began { writer, partition: 0 }).collect();
    history.extend([(0, 10), (1, 10), (2, 6)].map(|(writer, below)| Sent { writer, below }));
    history.extend([acked(0, 0..5, Some(0)), acked(1, 0..5, Some(5))]);
    history.extend(read(Reader::Tail, &log()[..12]));
    history.extend([acked(0, 5..10, None), acked(1, 5..10, Some(15))]);
    history
        .extend([End { partition: 0, known: 20, reported: 20 }, Committing { partition: 0, position: 12 }]);
    history.extend([Committed { partition: 0, position: 12 }, Committing { partition: 0, position: 15 }]);
    history.extend([12, 15].map(|reported| OffsetFetched { partition: 0, reported }));
    for by in AT_END {
        history.extend(read(by, &log()));
        history.push(AtEnd { by, partition: 0 });
    }
    history
}

fn check(history: Vec<Event>) -> Vec<Kind> {
    let mut checker = Checker::new(["load/0".to_owned()]);
    history.into_iter().enumerate().for_each(|(at, event)| checker.record(at as u32, event));
    assert_eq!(checker.findings().count(), checker.findings().kept().len() as u64);
    checker.findings().kept().iter().map(|anomaly| anomaly.kind).collect()
}

/// The history in which the readers `who` see a modified final log.
fn with_log(who: &[Reader], change: impl Fn(&mut Vec<RecordId>)) -> Vec<Event> {
    let is_theirs = |event: &Event| matches!(event, Read { by, .. } | AtEnd { by, .. } if who.contains(by));
    let mut changed = log();
    change(&mut changed);
    let mut history: Vec<_> = history().into_iter().filter(|event| !is_theirs(event)).collect();
    for by in who {
        history.extend(read(*by, &changed));
        history.push(AtEnd { by: *by, partition: 0 });
    }
    history
}

/// The history without ack offsets or the tailing consumer, so that only the final log can reveal the
/// anomaly.
fn with_log_alone(change: impl Fn(&mut Vec<RecordId>)) -> Vec<Event> {
    let nowhere = |event| match event {
        Acked { writer, numbers, .. } => Some(Acked { writer, numbers, offset: None }),
        Read { by: Reader::Tail, .. } => None,
        event => Some(event),
    };
    with_log(&AT_END, change).into_iter().filter_map(nowhere).collect()
}

#[test]
fn a_correct_history_has_no_anomaly() {
    assert_eq!(check(history()), []);
    assert_eq!(check(with_log_alone(|_| {})), []);
    // Unacknowledged records may be missing.
    assert_eq!(check(with_log(&AT_END, |log| log.truncate(20))), []);
}

#[test]
fn an_acked_record_that_is_gone_is_lost() {
    assert_eq!(check(with_log_alone(|log| drop(log.drain(15..)))), [Kind::Lost]);
    assert_eq!(
        check(with_log_alone(|log| log.retain(|mark| *mark != RecordId { writer: 1, number: 2 }))),
        [Kind::Lost]
    );
    // On one disk alone, too.
    assert_eq!(check(with_log(&[Reader::Disk(2)], |log| log.truncate(19))), [Kind::Lost]);
}

#[test]
fn a_record_that_is_there_twice_is_a_duplicate() {
    assert_eq!(check(with_log_alone(|log| log.push(log[3]))), [Kind::Duplicate]);
}

#[test]
fn records_that_changed_places_are_reordered() {
    assert_eq!(check(with_log_alone(|log| log.swap(2, 3))), [Kind::Reordered]);
}

#[test]
fn a_record_that_was_never_sent_is_a_phantom() {
    for (writer, number) in [(0, 10), (3, 0)] {
        assert_eq!(check(with_log_alone(|log| log.push(RecordId { writer, number }))), [Kind::Phantom]);
    }
    let mut strange = history();
    strange.push(Read { by: Reader::Tail, partition: 0, offset: 12, mark: None });
    assert_eq!(check(strange), [Kind::Phantom]);
}

#[test]
fn a_record_of_another_partition_is_a_phantom() {
    let mut checker = Checker::new(["a".to_owned(), "b".to_owned()]);
    checker.record(0, Began { writer: 0, partition: 0 });
    checker.record(0, Sent { writer: 0, below: 1 });
    let mark = Some(RecordId { writer: 0, number: 0 });
    checker.record(0, Read { by: Reader::Tail, partition: 1, offset: 0, mark });
    assert_eq!(checker.findings().kept()[0].kind, Kind::Phantom);
}

#[test]
fn replicas_with_other_records_at_an_offset_differ() {
    // Both orders are valid, but they differ.
    let found = check(with_log(&[Reader::Disk(3)], |log| log.swap(4, 5)));
    assert_eq!(found, [Kind::Differs, Kind::Differs]);
}

#[test]
fn a_record_that_was_read_and_then_truncated_differs() {
    let mut seen = history();
    // The tailing consumer sees a last record that is later replaced.
    let more = log().into_iter().take(20).skip(12).chain([RecordId { writer: 2, number: 5 }]);
    let more = (12..).zip(more).map(|(offset, mark)| Read {
        by: Reader::Tail,
        partition: 0,
        offset,
        mark: Some(mark),
    });
    let at = seen.iter().position(|event| matches!(event, Read { by: Reader::Fresh, .. })).unwrap();
    seen.splice(at..at, more);
    assert_eq!(check(seen), [Kind::Differs]);
}

#[test]
fn a_refused_first_batch_whose_second_was_taken_is_skipped() {
    let found = check(with_log_alone(|log| log.retain(|mark| *mark != RecordId { writer: 2, number: 0 })));
    assert_eq!(found, [Kind::Skipped]);
    let mut reported = with_log_alone(|log| log.retain(|mark| *mark != RecordId { writer: 2, number: 0 }));
    reported.insert(6, Refused { writer: 2, number: 0 });
    assert_eq!(check(reported), [], "its writer knows");
}

#[test]
fn offsets_that_go_backward_are_found_in_every_event() {
    let inject = |event| check(history().into_iter().chain([event]).collect());
    assert_eq!(inject(OffsetFetched { partition: 0, reported: 11 }), [Kind::RanBack]);
    assert_eq!(inject(OffsetFetched { partition: 0, reported: 16 }), [Kind::Phantom]);
    assert_eq!(inject(End { partition: 0, known: 20, reported: 19 }), [Kind::RanBack]);
    assert_eq!(inject(OutOfRange { by: Reader::Tail, partition: 0 }), [Kind::RanBack]);
    let mark = Some(log()[11]);
    let back = inject(Read { by: Reader::Tail, partition: 0, offset: 11, mark });
    assert_eq!(back, [Kind::RanBack, Kind::Duplicate]);
}

#[test]
fn an_offset_without_a_record_is_a_hole() {
    let mark = Some(log()[13]);
    let hole = history().into_iter().chain([Read { by: Reader::Tail, partition: 0, offset: 13, mark }]);
    assert_eq!(check(hole.collect()), [Kind::Hole]);
}

#[test]
fn evidence_names_record_offset_and_time() {
    let mut checker = Checker::new(["load/0".to_owned()]);
    let lost = with_log(&[Reader::Fresh], |log| log.truncate(19));
    lost.into_iter().enumerate().for_each(|(at, event)| checker.record(at as u32 * 1000, event));
    let anomaly = &checker.findings().kept()[0];
    let ack = history().iter().position(|event| matches!(event, Acked { offset: Some(15), .. })).unwrap();
    assert_eq!((anomaly.place.as_str(), anomaly.at_ms), ("load/0", ack as u32 * 1000));
    assert!(
        anomaly.what.starts_with("record 9 of writer 1, acked, once at offset 19, is gone"),
        "{}",
        anomaly.what
    );
}
