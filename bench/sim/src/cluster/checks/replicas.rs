//! Replica comparison after all nodes have stopped: replicas must be identical byte for byte, and none may
//! have deleted records without a request.

use crate::oracle::Invariant;
use flumen_model::batch::Batches;
use flumen_simulated_node::Copy;

/// A partition that must exist on every one of its replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::cluster) struct ExpectedPartition {
    pub(in crate::cluster) topic: String,
    pub(in crate::cluster) number: u32,
    /// The highest log start offset that a client has requested.
    pub(in crate::cluster) trim_requested: u64,
}

/// Compares the replicas on all disks whose contents are known. Returns the number of bytes that at least two
/// replicas have.
pub(in crate::cluster) fn check(
    copies: &[Option<Vec<Copy>>],
    wanted: &[ExpectedPartition],
    replicas: usize,
    findings: &mut impl FnMut(Invariant, String),
) -> u64 {
    let mut compared = 0;
    for ExpectedPartition { topic, number, trim_requested } in wanted {
        let mut seen: Vec<(usize, &Copy)> = Vec::new();
        let known = copies.iter().enumerate().filter_map(|(node, copies)| Some((node, copies.as_ref()?)));
        // With more nodes than replicas, some nodes have no replica.
        let mut spare = copies.len() - replicas;
        for (node, copies) in known {
            let Some(copy) = copies.iter().find(|copy| is_it(copy, topic, *number)) else {
                if spare > 0 {
                    spare -= 1;
                    continue;
                }
                let what = format!("node {} has lost its replica of {topic}/{number}", node + 1);
                findings(Invariant::NoUnrequestedDeletion, what);
                continue;
            };
            if copy.log_start.0 > *trim_requested {
                let start = copy.log_start;
                let node = node + 1;
                let what = format!(
                    "{topic}/{number} starts at {start} on node {node}, but no client deleted those records"
                );
                findings(Invariant::NoUnrequestedDeletion, what);
            }
            seen.push((node, copy));
        }
        for pair in seen.windows(2) {
            let [(one, first), (other, second)] = pair else { continue };
            let start = first.log_start.max(second.log_start).0;
            let (first, second) = (from(&first.batches, start), from(&second.batches, start));
            let common = first.len().min(second.len());
            compared += common as u64;
            if first[..common] != second[..common] {
                let offset = first_difference(first, second);
                let what = format!(
                    "{topic}/{number} differs between nodes {} and {} from offset {offset} on",
                    one + 1,
                    other + 1
                );
                findings(Invariant::ReplicasIdentical, what);
            }
        }
    }
    compared
}

fn is_it(copy: &Copy, topic: &str, number: u32) -> bool {
    copy.topic == topic && copy.partition.0 == number
}

/// The batches starting with the one that contains offset `start`.
fn from(batches: &[u8], start: u64) -> &[u8] {
    let before = Batches::new(batches).take_while(|batch| batch.next_offset().0 <= start);
    &batches[before.map(|batch| batch.bytes().len()).sum()..]
}

fn first_difference(one: &[u8], other: &[u8]) -> u64 {
    let pairs = Batches::new(one).zip(Batches::new(other));
    let mut differing = pairs.filter(|(one, other)| one.bytes() != other.bytes());
    differing.next().map_or(0, |(one, _)| one.base_offset().0)
}
