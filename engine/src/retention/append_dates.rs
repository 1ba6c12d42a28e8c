//! The wall-clock times at which records without a usable timestamp were appended. Unlike
//! [`AppendTimes`](super::AppendTimes), they survive a restart (`engine/log/FORMAT.md`). A partition whose
//! segments all have ordinary timestamps has none.

use super::stored;
use bytes::{Buf, BufMut};
use flumen_model::{Offset, RaftGroupId, UnixMillis};
use flumen_replication::ReplicaId;
use std::collections::BTreeMap;

const STORED_VERSION: u32 = 1;
/// Samples are merged while that makes no record younger by more than this fraction of its age. So their
/// number grows only with the logarithm of the age, and they suit any later `retention.ms`.
const PRECISION: i64 = 8;

/// Samples of the high watermark, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AppendDates(Vec<(UnixMillis, Offset)>);

pub(super) type ReplicaKey = (RaftGroupId, ReplicaId);

impl AppendDates {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Notes that all records below `end` were appended by `now`, unless those below `needed` have a date.
    pub(super) fn record(&mut self, now: UnixMillis, needed: Offset, end: Offset) {
        if self.0.last().map_or(Offset(0), |&(_, last)| last) >= needed.min(end) {
            return;
        }
        let mut kept: Vec<(UnixMillis, Offset)> = Vec::with_capacity(self.0.len() + 1);
        for (at, end) in self.0.drain(..).chain([(now, end)]) {
            if let [.., (previous, _), _] = kept[..]
                && at.0.saturating_sub(previous.0) < now.0.saturating_sub(at.0) / PRECISION
            {
                kept.pop();
            }
            kept.push((at, end));
        }
        self.0 = kept;
    }

    /// Drops the samples of deleted records.
    pub(super) fn forget_below(&mut self, log_start: Offset) {
        self.0.retain(|&(_, end)| end > log_start);
    }

    /// The offset below which all records were appended before `cutoff`.
    pub(super) fn before(&self, cutoff: UnixMillis) -> Offset {
        self.0.iter().rfind(|&&(at, _)| at < cutoff).map_or(Offset(0), |&(_, end)| end)
    }
}

/// The contents of a shard's file.
pub(super) fn encode<'a>(replicas: impl Iterator<Item = (&'a ReplicaKey, &'a AppendDates)>) -> Vec<u8> {
    let mut body = Vec::new();
    for ((raft_group, replica), dates) in replicas.filter(|(_, dates)| !dates.is_empty()) {
        body.put_u64_le(raft_group.0);
        body.put_u64_le(replica.0);
        body.put_u32_le(dates.0.len() as u32);
        for (at, end) in &dates.0 {
            body.put_i64_le(at.0);
            body.put_u64_le(end.0);
        }
    }
    stored::with_header(STORED_VERSION, &body)
}

/// `None` if the file is missing or corrupt.
pub(super) fn decode(bytes: &[u8]) -> Option<BTreeMap<ReplicaKey, AppendDates>> {
    let mut body = stored::body(STORED_VERSION, bytes)?;
    let mut replicas = BTreeMap::new();
    while !body.is_empty() {
        let key = (RaftGroupId(body.try_get_u64_le().ok()?), ReplicaId(body.try_get_u64_le().ok()?));
        let samples = (0..body.try_get_u32_le().ok()?)
            .map(|_| Some((UnixMillis(body.try_get_i64_le().ok()?), Offset(body.try_get_u64_le().ok()?))));
        replicas.insert(key, AppendDates(samples.collect::<Option<_>>()?));
    }
    Some(replicas)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_week_of_appends_takes_few_samples_and_no_record_gets_older_than_it_is() {
        const PASSES: u64 = 120_000;
        let time = |pass: u64| UnixMillis(pass as i64 * 5_000);
        let mut dates = AppendDates::default();
        (1..=PASSES).for_each(|pass| dates.record(time(pass), Offset(pass), Offset(pass)));
        assert!(dates.0.len() < 200, "{}", dates.0.len());
        for age in [1, 10, 720, 17_280, 100_000] {
            let counted = PASSES - dates.before(time(PASSES - age)).0;
            assert!((age + 1..=age + age / 6 + 2).contains(&counted), "{counted} for {age}");
        }
    }

    #[test]
    fn the_file_keeps_the_dates_and_a_corrupt_one_has_none() {
        let mut dates = AppendDates::default();
        dates.record(UnixMillis(7), Offset(1), Offset(3));
        let replicas = BTreeMap::from([((RaftGroupId(20), ReplicaId(21)), dates)]);
        let mut bytes = encode(replicas.iter());
        assert_eq!(decode(&[&bytes[..], &[0; 9]].concat()), Some(replicas));
        bytes[20] ^= 1;
        assert_eq!(decode(&bytes), None);
    }
}
