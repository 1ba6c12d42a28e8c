//! The loads of `bench capacity`, and their selection by the user's flags.

use crate::args::{CapacityArgs, Common};
use crate::report::units::plural;
use flumen_model::error::{Code, Error, Result};
use std::collections::BTreeMap;

/// The load whose read-back is the part [`READ`].
pub(super) const LARGE: &str = "large";
pub(super) const READ: &str = "read";
/// The load that runs only at fixed rates.
pub(super) const PACED: &str = "paced";

/// Kafka's default `message.max.bytes` admits the records of a batch up to this size.
const BATCH_RECORD_BYTES_MAX: u32 = 1_048_000;
/// The most that a record without key and headers adds to its value in such a batch.
const RECORD_OVERHEAD_BYTES: u32 = 12;

const LOADS: [Load; 5] = [
    Load { name: "tiny", partitions: 8, clients: 64, in_flight: 1, records: 1, record_bytes: 100 },
    Load { name: "pipelined", partitions: 8, clients: 16, in_flight: 5, records: 16, record_bytes: 100 },
    // The Java producer's defaults: batches of 16 KiB, and five in flight.
    Load { name: "java", partitions: 16, clients: 16, in_flight: 5, records: 15, record_bytes: 1024 },
    Load { name: LARGE, partitions: 8, clients: 8, in_flight: 2, records: 1000, record_bytes: 1024 },
    Load { name: PACED, partitions: 1, clients: 1, in_flight: 1, records: 1, record_bytes: 256 },
];

/// What the producers send to one topic. Each request is one batch for one partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) name: &'static str,
    pub(super) partitions: u32,
    pub(super) clients: usize,
    /// The requests in flight on a connection in a closed loop.
    pub(super) in_flight: usize,
    pub(super) records: u32,
    pub(super) record_bytes: u32,
}

impl Load {
    pub(super) fn about(&self) -> String {
        format!(
            "{}, batches of {} × {} B, {}",
            plural(self.clients as u64, "client"),
            self.records,
            self.record_bytes,
            plural(self.partitions.into(), "partition")
        )
    }

    /// The bytes of the values in a batch.
    pub(super) fn payload_bytes(&self) -> u64 {
        u64::from(self.records) * u64::from(self.record_bytes)
    }
}

/// The loads that the flags select, with their sizes.
pub(super) fn select(common: &Common, args: &CapacityArgs) -> Result<Vec<Load>> {
    let names: Vec<&str> = LOADS.iter().map(|load| load.name).chain([READ]).collect();
    if let Some(unknown) = common.only.iter().find(|name| !names.contains(&name.as_str())) {
        let text = format!("bench capacity has no load '{unknown}'; available loads: {}", names.join(", "));
        return Err(Error::new(Code::InvalidSetting, text));
    }
    let is_wanted = |load: &Load| common.wants(&[load.name]) || load.name == LARGE && common.wants(&[READ]);
    LOADS.into_iter().filter(is_wanted).map(|load| resized(load, args)).collect()
}

fn resized(load: Load, args: &CapacityArgs) -> Result<Load> {
    let record_bytes = args.record_bytes.unwrap_or(load.record_bytes);
    let records_max = BATCH_RECORD_BYTES_MAX / (record_bytes + RECORD_OVERHEAD_BYTES);
    let records = args.batch_records.unwrap_or(load.records.min(records_max));
    if records > records_max {
        let text = format!(
            "a batch of {records} × {record_bytes} B exceeds 1 MiB; set --batch-records to at most {records_max}"
        );
        return Err(Error::new(Code::InvalidSetting, text));
    }
    Ok(Load { partitions: args.partitions.unwrap_or(load.partitions), records, record_bytes, ..load })
}

/// The connections of `clients` clients, each with its broker and its partitions. `leaders` has the address of
/// each partition's leader. Clients share a partition if there are too few, and otherwise have several.
pub(super) fn connections(clients: usize, leaders: &[String]) -> Vec<(&str, Vec<usize>)> {
    let mut all: BTreeMap<(usize, &str), Vec<usize>> = BTreeMap::new();
    for slot in 0..clients.max(leaders.len()) {
        let partition = slot % leaders.len();
        all.entry((slot % clients, &leaders[partition])).or_default().push(partition);
    }
    all.into_iter().map(|((_, leader), partitions)| (leader, partitions)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_is_served_by_a_connection_to_its_leader() {
        let leaders = ["a", "b", "b", "b", "a"].map(str::to_owned);
        assert_eq!(connections(2, &leaders), [("a", vec![0, 4]), ("b", vec![2]), ("b", vec![1, 3])]);
        assert_eq!(connections(3, &leaders[..2]), [("a", vec![0]), ("b", vec![1]), ("a", vec![0])]);
    }

    #[test]
    fn larger_records_shrink_a_batch_unless_the_user_has_sized_it() {
        let mut args = CapacityArgs::default();
        assert_eq!(resized(LOADS[3], &args).unwrap().records, 1000);
        args.record_bytes = Some(100_000);
        assert_eq!(resized(LOADS[3], &args).unwrap().records, 10);
        args.batch_records = Some(11);
        assert!(resized(LOADS[3], &args).unwrap_err().message.contains("at most 10"));
    }
}
