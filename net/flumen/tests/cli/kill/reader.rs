//! The consumer with a named subscription. It reads the writers' records in order and without gaps, and
//! commits periodically. At random it is replaced by a new consumer, which must start at the committed
//! offsets.

use super::ledger::Ledger;
use super::{PARTITIONS, settings};
use flumen_client::Record;
use flumen_client::SubscriberSettings;
use flumen_client::blocking::{Client, Subscriber};
use flumen_io::rng::Rng;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The name of the subscription.
pub(crate) const NAME: &str = "named";

/// Reads until stopped.
pub(crate) fn read(addr: SocketAddr, ledger: &Ledger, mut rng: Rng) {
    let client = Client::new(&addr.to_string(), settings(&mut rng));
    while ledger.is_running() {
        let how = SubscriberSettings { name: Some(NAME.to_owned()), ..SubscriberSettings::default() };
        let mut reading = Reading { from: client.subscriber(how).unwrap(), next: [None; PARTITIONS] };
        reading.from.add_topic("load");
        for _ in 0..=rng.below(8) {
            reading.some(1 + rng.below(2_000), ledger);
            reading.commit(ledger);
        }
    }
}

/// One subscriber, and the next expected offset of each partition.
struct Reading {
    from: Subscriber,
    next: [Option<u64>; PARTITIONS],
}

impl Reading {
    /// Reads up to this many records.
    fn some(&mut self, records: u64, ledger: &Ledger) {
        for _ in 0..records {
            if !ledger.is_running() {
                return;
            }
            if let Some(record) = self.from.next(Some(Duration::from_millis(50))).unwrap() {
                self.take(&record, ledger);
            }
        }
    }

    fn take(&mut self, record: &Record, ledger: &Ledger) {
        let partition = record.partition.0 as usize;
        let offset = record.offset.0;
        let mark = ledger.mark_of(partition, record.value.as_deref().unwrap_or_default());
        let part = &mut ledger.parts()[partition];
        let wanted = match self.next[partition] {
            Some(next) => next..=next,
            None => part.committed_offset.acked..=part.committed_offset.requested,
        };
        // Trimmed records are skipped.
        let jumped = offset > *wanted.end() && offset <= part.trimmed.requested;
        assert!(jumped || wanted.contains(&offset), "partition {partition}: offset {offset}, not {wanted:?}");
        part.read(offset, mark);
        self.next[partition] = Some(offset + 1);
    }

    /// Commits, and records the commit in the ledger.
    fn commit(&mut self, ledger: &Ledger) {
        // A partition that was never read has either no position yet or the committed offset.
        let asked: Vec<(usize, u64)> =
            self.from.positions().iter().map(|(_, n, at)| (n.0 as usize, at.0)).collect();
        for &(partition, at) in &asked {
            let part = &mut ledger.parts()[partition];
            let delivered = self.next[partition].unwrap_or(part.committed_offset.requested);
            assert!(
                at <= delivered.max(part.trimmed.requested),
                "partition {partition}: {at} was never delivered"
            );
            part.committed_offset.request(at);
        }
        self.from.commit().unwrap();
        for (partition, at) in asked {
            ledger.parts()[partition].committed_offset.ack(at);
        }
        ledger.commits.fetch_add(1, Ordering::Relaxed);
    }
}
