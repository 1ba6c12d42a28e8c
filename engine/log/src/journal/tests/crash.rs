//! Repeated crashes at random times. Every acknowledged append survives, every recovered frame was appended,
//! the order is preserved, and appends are atomic.

use super::*;
use flumen_io::rng::Rng;

/// An append that may be in the journal.
struct Append {
    /// The indexes of its frames.
    frames: Vec<u64>,
    /// The file it is in, once that is known.
    file_seq: Option<u64>,
}

/// The test's model of a journal across crashes.
#[derive(Default)]
struct History {
    appends: Vec<Append>,
    /// The appends of earlier incarnations. Tickets are relative to this.
    base: usize,
    /// The number of acknowledged appends.
    acked: usize,
    /// The highest index in a released file.
    released: u64,
    next_index: u64,
    /// The highest file sequence number.
    file_seq: u64,
}

enum Event {
    Opened(Vec<(u64, Frame)>, Box<ScanReport>),
    Appended(Vec<u64>),
    Acked(Durable),
    Released(u64),
}

/// The recovered frames, each with the sequence number of its file.
#[derive(Default)]
struct ByFile {
    seq: u64,
    frames: Vec<(u64, Frame)>,
}

impl ScanVisitor for ByFile {
    fn on_file(&mut self, span: FileSpan) {
        assert!(span.seq > self.seq, "files come in the order of their numbers");
        self.seq = span.seq;
    }

    fn on_write(&mut self, _: Lsn, frames: &[ScannedFrame]) {
        self.frames.extend(frames.iter().map(|frame| (self.seq, frame.frame.clone())));
    }

    fn on_corruption(&mut self, _: &JournalCorruption) {}
}

/// One incarnation of a node: it scans, opens, and then appends and releases old files until it is killed.
async fn incarnation(
    backend: MemBackend,
    spec: JournalSpec,
    events: mpsc::Sender<Event>,
    mut next_index: u64,
    seed: u64,
) {
    let tell = move |event| events.send(event).expect("the test listens");
    let mut seen = ByFile::default();
    let report = scan(&backend, &spec, &mut seen).await.expect("the journal is there");
    tell(Event::Opened(seen.frames, Box::new(report.clone())));
    let journal =
        Rc::new(Journal::open(&backend, spec.clone(), &report).await.expect("a fresh file is begun"));
    let writing = Rc::clone(&journal);
    let ack = tell.clone();
    drop(backend.spawn(async move {
        writing.run_writer(move |durable| ack(Event::Acked(durable))).await.expect("nothing failed");
    }));
    let mut rng = Rng::new(seed);
    loop {
        let frames: Vec<_> = (0..1 + rng.below(2)).map(|more| frame(next_index + more)).collect();
        next_index += frames.len() as u64;
        let bytes = frames.iter().map(|frame| frame_bytes(frame.payload.len())).sum();
        while !journal.admits(bytes) {
            match journal.oldest().expect("live files").seq {
                oldest if oldest < journal.current_seq() => {
                    tell(Event::Released(oldest));
                    journal.release(oldest);
                }
                _ => backend.sleep(Duration::from_micros(100)).await,
            }
        }
        tell(Event::Appended(frames.iter().map(|frame| frame.index).collect()));
        match rng.below(6) {
            0 => journal.append_lazy(frames),
            _ => journal.append(frames),
        };
        match rng.below(40) {
            0 => backend.sleep(Duration::from_millis(4)).await,
            1..26 => backend.sleep(Duration::from_micros(rng.below(900))).await,
            _ => {}
        }
    }
}

impl History {
    fn learn(&mut self, event: Event, what: &str) {
        match event {
            Event::Opened(found, report) => self.check(&found, &report, what),
            Event::Appended(frames) => {
                self.next_index = frames.last().expect("frames") + 1;
                self.appends.push(Append { frames, file_seq: None });
            }
            Event::Acked(durable) => {
                let up_to = self.base + durable.up_to.seq as usize;
                self.appends[self.acked..up_to]
                    .iter_mut()
                    .for_each(|append| append.file_seq = Some(durable.file_seq));
                self.acked = up_to;
                self.file_seq = self.file_seq.max(durable.file_seq);
            }
            Event::Released(seq) => {
                let released =
                    self.appends.iter().filter(|append| append.file_seq.is_some_and(|file| file <= seq));
                self.released = released
                    .flat_map(|append| append.frames.iter().copied())
                    .max()
                    .unwrap_or(0)
                    .max(self.released);
            }
        }
    }

    /// Checks a scan against the appends that were made, acknowledged and released.
    fn check(&mut self, found: &[(u64, Frame)], report: &ScanReport, what: &str) {
        assert_eq!(report.corruption, [], "{what}: a crash corrupts no acknowledged data");
        let all: Vec<_> = self.appends.iter().flat_map(|append| append.frames.iter().copied()).collect();
        let acked = self.appends[..self.acked].iter().map(|append| append.frames.len()).sum();
        let start = match found.first() {
            Some((_, first)) => all.iter().position(|&index| index == first.index).expect("it was appended"),
            None => acked,
        };
        let end = start + found.len();
        assert!(
            all[..start].iter().all(|&index| index <= self.released),
            "{what}: every missing frame was released"
        );
        assert!(end >= acked, "{what}: {acked} frames were acked, those up to {end} are there");
        assert!(end <= all.len(), "{what}: no frame appears twice");
        for ((_, found), &index) in found.iter().zip(&all[start..]) {
            assert_eq!(*found, frame(index), "{what}: frames are in order, unchanged and not stale");
        }
        self.forget_unwritten(&found.iter().map(|(seq, _)| *seq).collect::<Vec<_>>(), start, end, what);
    }

    /// Drops the appends that did not survive a crash. They must never reappear.
    fn forget_unwritten(&mut self, files: &[u64], start: usize, end: usize, what: &str) {
        let mut at = 0;
        self.appends.retain_mut(|append| {
            let first = at;
            at += append.frames.len();
            assert!(at <= end || first >= end, "{what}: appends are atomic");
            if (start..end).contains(&first) {
                append.file_seq = Some(files[first - start]);
                assert_eq!(files[first - start], files[at - 1 - start], "{what}: an append lies in one file");
            }
            at <= end
        });
        (self.acked, self.base) = (self.appends.len(), self.appends.len());
    }
}

/// Runs several incarnations of one journal, each ended by a power loss. Returns the newest file's sequence
/// number.
fn crashes(seed: u64, lives: u64) -> u64 {
    let world = MemWorld::new();
    let spec = small();
    formatted(&world, &spec);
    let mut rng = Rng::new(seed);
    let mut history = History { next_index: 1, ..History::default() };
    for number in 0..lives {
        world.crash(rng.below(1 << 30));
        let (tx, events) = mpsc::channel();
        let life_spec = spec.clone();
        let next_index = history.next_index;
        let life_seed = rng.below(1 << 30);
        let time = Duration::from_micros(500 + rng.below(60_000) / (1 + rng.below(8)));
        let machine = MemMachine::new(world.clone(), rng.below(1 << 30)).stop_after(time);
        run::<(), _>(machine, move |backend| incarnation(backend, life_spec, tx, next_index, life_seed));
        for event in events.try_iter() {
            history.learn(event, &format!("seed {seed}, incarnation {number}"));
        }
    }
    history.file_seq
}

#[test]
fn acknowledged_appends_survive_any_crash_and_stale_data_never_reappears() {
    let newest = (0..60).map(|seed| crashes(seed, 12)).max().expect("seeds");
    assert!(newest > 3 * small().files as u64, "the ring wrapped around many times: {newest} files");
}
