//! Balancing of partitions across bins (nodes or shards), first by count and then by load. It terminates
//! because each move lowers the sum of squared counts, or keeps that sum and lowers the sum of squared loads.

use super::for_each_partition;
use super::layout::{Count, Layout, misaligned};
use flumen_engine::metadata::{Places, ShardAddress};
use flumen_model::node::limits::FAILOVER_REPLICAS;
use flumen_model::{NodeId, ShardId};
use std::collections::{BTreeSet, VecDeque};

/// Each move picks the best of this many partitions; considering all would take quadratic time.
const CANDIDATES_MAX: usize = 128;
/// Loads are not rebalanced while all are within this percentage of their mean.
const TOLERATED_PERCENT: i64 = 8;
/// A rebalance brings loads within this percentage, which leaves a margin for measurement noise.
const TARGET_PERCENT: i64 = 4;
/// A bin's load below this many bytes per second is ignored.
const LOAD_MIN: i64 = 64 << 10;
/// A move must gain at least the load that it moves, divided by this.
const GAIN_DIVISOR: i64 = 10;

/// The kind of balance.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Level {
    /// Replicas across nodes.
    Replicas,
    /// Leaders across nodes.
    Leaders,
    /// One node's replicas across its shards.
    Cores(NodeId),
}

/// A node, or a shard.
struct Bin {
    place: ShardAddress,
    parts: VecDeque<usize>,
    load: i64,
}

struct Balancer<'l, 'a> {
    layout: &'l mut Layout<'a>,
    level: Level,
    bins: Vec<Bin>,
}

impl Layout<'_> {
    pub(super) async fn even(&mut self, level: Level, pause: &impl AsyncFn()) {
        let places: Vec<ShardAddress> = match level {
            Level::Cores(node) => (0..self.node(node).shards).map(|shard| (node, ShardId(shard))).collect(),
            _ => self
                .view
                .nodes()
                .iter()
                .filter(|node| self.input.is_eligible(node))
                .map(|node| (node.id, ShardId(0)))
                .collect(),
        };
        if places.len() < 2 {
            return;
        }
        let bins = places.iter().map(|&place| Bin { place, parts: VecDeque::new(), load: 0 }).collect();
        let mut balancer = Balancer { layout: self, level, bins };
        for_each_partition(balancer.layout.parts.len(), pause, |part| {
            for at in 0..balancer.layout.parts[part].places.len() {
                let (node, shard) = balancer.layout.parts[part].places[at];
                let place = match level {
                    Level::Cores(only) if only == node => (node, shard),
                    Level::Leaders if at == 0 => (node, ShardId(0)),
                    Level::Replicas => (node, ShardId(0)),
                    _ => continue,
                };
                places.binary_search(&place).into_iter().for_each(|bin| balancer.put(part, bin));
            }
        })
        .await;
        // One move may enable another.
        while balancer.even_counts(pause).await || balancer.even_loads(pause).await {}
    }
}

impl Balancer<'_, '_> {
    fn load_of(&self, part: usize) -> i64 {
        let part = &self.layout.parts[part];
        // A leader counts twice, because it also sends what it writes.
        let times = 1 + i64::from(self.level == Level::Cores(part.places[0].0));
        times * part.weight.unwrap_or_default().bytes_per_second.min(u32::MAX.into()) as i64
    }

    fn put(&mut self, part: usize, bin: usize) {
        self.bins[bin].load += self.load_of(part);
        self.bins[bin].parts.push_back(part);
    }

    /// The index of the replica that would move and the resulting placement; `None` if the move is not
    /// allowed.
    fn shifted(&self, part: usize, from: usize, to: usize) -> Option<(usize, Places)> {
        let layout = &*self.layout;
        let from = self.bins[from].place;
        let to = self.bins[to].place;
        let part = &layout.parts[part];
        let mut places = part.weight.map(|_| part.places.clone())?;
        let index = |node| part.places.iter().position(|(other, _)| *other == node);
        let at = index(from.0)?;
        let has_space = |to| layout.drives.allows(part.bytes(), part.places[at], to);
        match self.level {
            Level::Cores(_) if !layout.view.is_low_on_space(to) && has_space(to) => places[at] = to,
            Level::Leaders if places.len() >= FAILOVER_REPLICAS => places.swap(0, index(to.0)?),
            Level::Replicas if places.len() == 1 && layout.policy.is_in_maintenance(to.0) => return None,
            Level::Replicas
                if !part.is_on(to.0) && layout.rack_rank(part, to.0) <= layout.rack_rank(part, from.0) =>
            {
                let in_same_rack = |node| layout.in_same_rack(&part.places, at, layout.node(node));
                places[at] = layout
                    .place_on(part, layout.node(to.0), has_space)
                    .filter(|_| in_same_rack(to.0) <= in_same_rack(from.0))?;
            }
            _ => return None,
        }
        Some((at, places))
    }

    fn shift(&mut self, part: usize, from: usize, to: usize) {
        let Some((_, places)) = self.shifted(part, from, to) else { return };
        self.layout.set(part, places);
        self.bins[from].load -= self.load_of(part);
        self.bins[from].parts.retain(|other| *other != part);
        self.put(part, to);
    }

    /// Moves partitions from the highest bins to the lowest while `shifts` finds a move between two bins that
    /// are `apart`. Returns whether anything moved.
    async fn level_off(
        &mut self,
        height: impl Fn(&Bin) -> i64,
        apart: impl Fn(i64, i64) -> bool,
        shifts: impl Fn(&mut Self, usize, usize) -> bool,
        pause: &impl AsyncFn(),
    ) -> bool {
        let mut exhausted = BTreeSet::new();
        let mut has_shifted = false;
        loop {
            pause().await;
            let mut order: Vec<(i64, usize)> = self.bins.iter().map(&height).zip(0..).collect();
            order.sort_unstable();
            let pair = order.iter().rev().find_map(|&(high, from)| {
                let lower = order.iter().take_while(|(low, _)| high > *low && apart(high, *low));
                lower.map(|&(_, to)| (from, to)).find(|pair| !exhausted.contains(pair))
            });
            match pair {
                None => return has_shifted,
                Some((from, to)) if shifts(self, from, to) => has_shifted = true,
                Some(pair) => drop(exhausted.insert(pair)),
            }
        }
    }

    async fn even_counts(&mut self, pause: &impl AsyncFn()) -> bool {
        self.level_off(|bin| bin.parts.len() as i64, |high, low| high - low > 1, Self::move_one, pause).await
    }

    /// Moves the partition that needs the least copying and best evens out cores, shard numbers, load and its
    /// topic.
    fn move_one(&mut self, from: usize, to: usize) -> bool {
        let high = &self.bins[from];
        let low = &self.bins[to];
        let layout = &*self.layout;
        let fitting = (high.load - low.load) / (high.parts.len() - low.parts.len()) as i64;
        let grain = high.load.max(LOAD_MIN) / high.parts.len() as i64 / 2 + 1;
        let counted =
            |count: Count| if self.level == Level::Leaders { count.leaders } else { count.replicas };
        let rank = |&number: &usize| {
            let part = &layout.parts[number];
            let (at, places) = self.shifted(number, from, to)?;
            let (old, new) = (part.places[at], places[at]);
            let copies = part.copies(&places) as i64 - part.copies(&part.places) as i64;
            let core = counted(layout.by_core.of(new)) - counted(layout.by_core.of(old));
            let topic = counted(layout.by_topic.of((part.topic, new.0)))
                - counted(layout.by_topic.of((part.topic, old.0)));
            Some((
                copies,
                core,
                misaligned(&places, new) - misaligned(&part.places, old),
                (self.load_of(number) - fitting).abs() / grain,
                topic,
                part.weight?.bytes,
                number,
            ))
        };
        let Some((.., part)) = high.parts.iter().filter_map(rank).take(CANDIDATES_MAX).min() else {
            return false;
        };
        self.shift(part, from, to);
        let parts = &mut self.bins[from].parts;
        parts.rotate_left(CANDIDATES_MAX % parts.len());
        true
    }

    async fn even_loads(&mut self, pause: &impl AsyncFn()) -> bool {
        let mean = self.bins.iter().map(|bin| bin.load).sum::<i64>() / self.bins.len() as i64;
        let exceeds = |by: i64, percent: i64| 100 * by > percent * mean;
        mean >= LOAD_MIN
            && self.bins.iter().any(|bin| exceeds((bin.load - mean).abs(), TOLERATED_PERCENT))
            && self
                .level_off(
                    |bin| bin.load,
                    |high, low| exceeds((high - mean).max(mean - low), TARGET_PERCENT),
                    Self::exchange,
                    pause,
                )
                .await
    }

    /// Swaps a busy partition with a quiet one, or moves it alone if the counts allow that.
    fn exchange(&mut self, from: usize, to: usize) -> bool {
        let movable = |from: usize, to: usize| {
            let parts = self.bins[from].parts.iter().filter(|part| self.shifted(**part, from, to).is_some());
            parts.map(|part| (self.load_of(*part), Some(*part))).collect::<Vec<_>>()
        };
        let gap = self.bins[from].load - self.bins[to].load;
        let mut quiet = movable(to, from);
        quiet.extend((self.bins[from].parts.len() > self.bins[to].parts.len()).then_some((0, None)));
        quiet.sort_unstable();
        let pairs = movable(from, to).into_iter().flat_map(|(load, busy)| {
            let best = quiet.partition_point(|(other, _)| *other < load - gap / 2);
            let near = quiet.iter().take(best + 1).skip(best.saturating_sub(1));
            near.map(move |&(other, back)| {
                ((load - other).min(gap - load + other), back.is_none(), busy, back)
            })
            .filter(move |(gain, ..)| *gain > load / GAIN_DIVISOR)
        });
        let Some((_, _, Some(busy), back)) = pairs.max() else { return false };
        self.shift(busy, from, to);
        back.into_iter().for_each(|back| self.shift(back, to, from));
        true
    }
}
