//! A writer: an idempotent producer that sends to all partitions with many records in flight, and records
//! acks in the ledger. Every record must eventually be acked, whatever happens to the node.

use super::ledger::{Ledger, Mark};
use super::{PARTITIONS, settings};
use flumen_client::blocking::{Client, Producer, Ticket};
use flumen_client::wire::Acks;
use flumen_client::{NewRecord, ProducerSettings};
use flumen_io::rng::Rng;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// An in-flight record: its partition, mark and value size.
type Sent = (usize, Mark, u64);

/// Writes until stopped, then waits for all acks.
pub(crate) fn write(writer: usize, addr: SocketAddr, ledger: &Ledger, mut rng: Rng) {
    let how = ProducerSettings {
        acks: Acks::Quorum,
        idempotence: true,
        batch_bytes: *rng.pick(&[1 << 10, 16 << 10, 128 << 10]).unwrap(),
        ..ProducerSettings::default()
    };
    let client = Client::new(&addr.to_string(), settings(&mut rng));
    let mut producer = client.producer(how).unwrap();
    let mut in_flight: BTreeMap<Ticket, Sent> = BTreeMap::new();
    while ledger.is_running() {
        if ledger.has_enough() {
            producer.flush();
            take(&mut producer, &mut in_flight, ledger);
            std::thread::sleep(Duration::from_millis(1));
            continue;
        }
        for _ in 0..=rng.below(200) {
            let partition = rng.below(PARTITIONS as u64) as usize;
            let (mark, value) = ledger.next_record(writer, partition);
            let bytes = value.len() as u64;
            let ticket =
                producer.send(&NewRecord::to("load").partition(partition as u32).value(value)).unwrap();
            in_flight.insert(ticket, (partition, mark, bytes));
            take(&mut producer, &mut in_flight, ledger);
        }
        if rng.one_in(4) {
            producer.flush();
        }
    }
    producer.flush();
    take(&mut producer, &mut in_flight, ledger);
    assert!(in_flight.is_empty(), "writer {writer}: {} records have no result", in_flight.len());
}

/// Records the completed acks in the ledger.
fn take(producer: &mut Producer, in_flight: &mut BTreeMap<Ticket, Sent>, ledger: &Ledger) {
    while let Some((ticket, result)) = producer.next_completed() {
        let (partition, mark, bytes) = in_flight.remove(&ticket).expect("it was sent");
        let acked = result.unwrap_or_else(|error| panic!("{mark:?} of partition {partition}: {error}"));
        assert_eq!(acked.partition.0 as usize, partition);
        ledger.parts()[partition].acked(mark, acked.offset.map(|offset| offset.0));
        ledger.records.fetch_add(1, Ordering::Relaxed);
        ledger.bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}
