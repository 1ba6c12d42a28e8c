//! The choice of transactional ids that expire early because the ids are near their limit. Expiry is fatal
//! for a quiet producer, whose id is often the oldest, so only the applications with the most ids lose any.

use super::{TransactionBounds, TransactionalId, Transactions};
use crate::fair_share::fair_share;
use flumen_model::UnixMillis;
use std::collections::BTreeMap;
use std::rc::Rc;

/// No id expires early unless it has been unused for this long.
const UNUSED_MS_MIN: i64 = 3_600_000;
/// A word of this length with a digit in it counts as random.
const RANDOM_WORD_BYTES_MIN: usize = 16;

/// One selection. Add all ids, and then finish it.
pub struct EarlyExpiry {
    unused_before: UnixMillis,
    /// Whether sizes are bytes or counts, whichever is nearer to its limit.
    counts_bytes: bool,
    target: u64,
    excess: u64,
    applications: BTreeMap<String, Application>,
}

#[derive(Default)]
struct Application {
    size: u64,
    /// The sizes of its unused ids, oldest first.
    unused: BTreeMap<(UnixMillis, Rc<str>), u64>,
}

impl EarlyExpiry {
    /// Starts a selection if the ids are above 90% of a limit.
    pub fn new(all: &Transactions, bounds: TransactionBounds, now: UnixMillis) -> Option<EarlyExpiry> {
        let count = all.count() as u64;
        let count_max = u64::from(bounds.ids_max);
        let counts_bytes = all.bytes.saturating_mul(count_max) > count.saturating_mul(bounds.id_bytes_max());
        let (size, limit) =
            if counts_bytes { (all.bytes, bounds.id_bytes_max()) } else { (count, count_max) };
        let target = limit - limit.div_ceil(10);
        (size > target).then(|| EarlyExpiry {
            unused_before: UnixMillis(now.0.saturating_sub(UNUSED_MS_MIN)),
            counts_bytes,
            target,
            excess: size - target,
            applications: BTreeMap::new(),
        })
    }

    /// Counts an id towards its application.
    pub fn add(&mut self, id: &Rc<str>, state: &TransactionalId) {
        let size = if self.counts_bytes { state.bytes(id) } else { 1 };
        let application = self.applications.entry(application_of(id)).or_default();
        application.size += size;
        if !state.is_active() && state.updated < self.unused_before {
            application.unused.insert((state.updated, id.clone()), size);
        }
    }

    /// The ids to expire, each after the time of its last change.
    pub fn finish(self) -> Vec<(UnixMillis, Rc<str>)> {
        let sizes = self.applications.values().map(|application| application.size).collect();
        let Some(share) = fair_share(sizes, self.target) else { return Vec::new() };
        let above_share = |one: Application| oldest(one.unused, one.size.saturating_sub(share));
        let candidates = self.applications.into_values().flat_map(above_share).collect();
        oldest(candidates, self.excess).map(|(id, _)| id).collect()
    }
}

/// The first entries whose sizes add up to at least `total`.
fn oldest<K>(ids: BTreeMap<K, u64>, mut total: u64) -> impl Iterator<Item = (K, u64)> {
    ids.into_iter().take_while(move |(_, size)| {
        let is_needed = total > 0;
        total = total.saturating_sub(*size);
        is_needed
    })
}

/// An id without its counters and random parts. Kafka's protocol does not name the application.
fn application_of(id: &str) -> String {
    let mut name = String::new();
    for word in id.split(|one: char| !one.is_alphanumeric()) {
        let stem = word.trim_end_matches(|one: char| one.is_ascii_digit());
        let is_hex = word.len() >= 4 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_random = word.len() >= RANDOM_WORD_BYTES_MIN && stem.bytes().any(|byte| byte.is_ascii_digit());
        if !(stem.is_empty() || is_hex || is_random) {
            // "app1" and "app2" are names, and "tx1234" has a counter.
            name += if word.len() - stem.len() > 2 { stem } else { word };
        }
        name.push('-');
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;
    use flumen_model::ProducerId;

    /// The ids that expire at a time, of those that were last used a millisecond apart from time 0.
    fn expired(ids: &[String], ids_max: u32, state_bytes_max: u64, now: i64) -> Vec<String> {
        let mut all = Transactions::default();
        for (at, id) in (0..).zip(ids) {
            all.store(id.as_str().into(), Some(TransactionalId::new(ProducerId(at), 1, UnixMillis(at))));
        }
        let bounds = TransactionBounds { ids_max, state_bytes_max };
        let Some(mut expiry) = EarlyExpiry::new(&all, bounds, UnixMillis(now)) else { return Vec::new() };
        all.after("").for_each(|(id, state)| expiry.add(id, state));
        expiry.finish().into_iter().map(|(_, id)| id.to_string()).collect()
    }

    #[test]
    fn only_the_oldest_ids_of_the_largest_application_expire() {
        let namings: [fn(u64) -> String; 4] = [
            |n| format!("app2-{}-{n}", n % 3),
            |n| format!("tx{}", 1000 + n),
            |n| format!("{:08x}-{:04x}", n * 0x0123_4567, n * 701),
            |n| format!("01HZX{n}QWERTYUPASDFG"),
        ];
        for naming in namings {
            let ids = Vec::from_iter(
                ["billing", "app1-0-0"].map(String::from).into_iter().chain((0..91).map(naming)),
            );
            assert_eq!(expired(&ids, 100, 1 << 20, 2 * UNUSED_MS_MIN), ids[2..5]);
            assert!(expired(&ids, 100, 1 << 20, UNUSED_MS_MIN + 2).is_empty(), "only the others are old");
            assert!(expired(&ids, 200, 1 << 20, 2 * UNUSED_MS_MIN).is_empty());
            let by_bytes = expired(&ids, 1000, 3000, 2 * UNUSED_MS_MIN);
            assert!((1..80).contains(&by_bytes.len()) && ids[2..].starts_with(&by_bytes), "{by_bytes:?}");
        }
    }

    #[test]
    fn unrelated_ids_expire_oldest_first() {
        let ids = Vec::from_iter(('g'..='p').rev().map(String::from));
        assert_eq!(expired(&ids, 10, 1 << 20, 2 * UNUSED_MS_MIN), ["p"]);
    }
}
