//! The journal positions that nodes remember of each other, and their exchange in heartbeats. No I/O.

use bytes::{Buf, BufMut, Bytes};
use flumen_model::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// A node remembers the gaps of this many starts.
const STARTS_KEPT: usize = 64;

/// How far a shard's journal is written. Only positions with the same drive id can be compared.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub(super) struct Position {
    pub(super) drive_id: U32,
    /// The random id of the node's start; 0 if the node has failed to save it.
    pub(super) start: U32,
    pub(super) lsn: U64,
}

/// The LSNs that a shard's journal has skipped at a start. Only another history can have a position between
/// them.
#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned, Clone, Copy, Debug)]
#[repr(C)]
pub(super) struct Gap {
    /// The end that the start has recovered.
    pub(super) after: Position,
    /// The LSN of the start's first write.
    pub(super) before: U64,
}

fn put_list<T: IntoBytes + Immutable>(out: &mut Vec<u8>, list: &[T]) {
    out.put_u16_le(list.len() as u16);
    out.put_slice(list.as_bytes());
}

fn take_list<'a, T: FromBytes + Immutable>(bytes: &mut &'a [u8]) -> Option<&'a [T]> {
    let count = bytes.try_get_u16_le().ok()?;
    let (list, rest) = <[T]>::ref_from_prefix_with_elems(bytes, count.into()).ok()?;
    *bytes = rest;
    Some(list)
}

type PositionsByNode = BTreeMap<NodeId, Vec<Position>>;

fn put_by_node(out: &mut Vec<u8>, positions: &PositionsByNode) {
    out.put_u32_le(positions.len() as u32);
    for (node, list) in positions {
        out.put_u32_le(node.0);
        put_list(out, list);
    }
}

fn take_by_node(bytes: &mut &[u8]) -> Option<PositionsByNode> {
    let count = bytes.try_get_u32_le().ok()?;
    let mut positions = PositionsByNode::new();
    for _ in 0..count {
        let node = NodeId(bytes.try_get_u32_le().ok()?);
        positions.insert(node, take_list(bytes)?.to_vec());
    }
    Some(positions)
}

/// Whether `rest`, the unread end of `saved`, begins with the CRC of what precedes it.
fn is_intact(saved: &[u8], mut rest: &[u8]) -> bool {
    let crc = crc32c::crc32c(&saved[..saved.len() - rest.len()]);
    rest.try_get_u32_le().is_ok_and(|stored| stored == crc)
}

/// One node's side of the exchange. Each list has a position for each shard.
#[derive(Default)]
pub(super) struct PositionExchange {
    /// The gaps of this node's starts, the current one first.
    starts: Vec<Vec<Gap>>,
    /// What the other nodes have last reported.
    remembered: PositionsByNode,
    /// The last reports before this node's crash, which were saved without the delay. Snapshots of a whole
    /// cluster can be behind them, so they only warn.
    recent: PositionsByNode,
    /// The nodes that have seen no later state of this one. Only they get its positions, which replace their
    /// evidence.
    confirmed_by: BTreeSet<NodeId>,
    /// The nodes whose last heartbeat had positions, so that they need no reminder.
    reporting: BTreeSet<NodeId>,
    /// By node: the starts of the processes that a later one has replaced here, the latest last.
    superseded: BTreeMap<NodeId, Vec<u32>>,
    /// The shards that another node has seen in a later state.
    pub(super) outdated: BTreeSet<usize>,
    /// The shards that are behind another node's `recent` positions, until the caller has recorded that.
    pub(super) behind_recent: BTreeSet<usize>,
}

impl PositionExchange {
    /// Adds the gaps of the current start to what [`Self::save`] has returned. A corrupt state counts as
    /// empty.
    pub(super) fn new(gaps: Vec<Gap>, saved: &[u8]) -> Self {
        let mut exchange = Self::restore(saved).unwrap_or_default();
        exchange.starts.insert(0, gaps);
        exchange.starts.truncate(STARTS_KEPT);
        exchange
    }

    /// Adds what [`Self::save_recent`] has returned, unless it is corrupt.
    pub(super) fn restore_recent(&mut self, saved: &[u8]) {
        let mut rest = saved;
        self.recent = match take_by_node(&mut rest) {
            Some(recent) if is_intact(saved, rest) => recent,
            _ => PositionsByNode::new(),
        };
    }

    /// The shards that lack the position at which another node has seen them.
    fn shards_behind(&self, seen: &[Position]) -> Vec<usize> {
        (0..seen.len()).filter(|shard| self.lacks(*shard, seen[*shard])).collect()
    }

    /// Whether a shard had never written up to exactly this position before the current start.
    fn lacks(&self, shard: usize, seen: Position) -> bool {
        // Only the starts since the last change of the drive id can be compared. The current one is first.
        let gaps = self.starts.iter().filter_map(|gaps| gaps.get(shard));
        let gaps = Vec::from_iter(gaps.take_while(|gap| gap.after.drive_id == seen.drive_id));
        let Some(current) = gaps.first() else { return false };

        // The journal was once longer than this start has recovered it.
        if seen.lsn > current.after.lsn {
            return true;
        }

        // The journal is long enough, but an old copy may have grown past the position since its first start.
        let is_unknown_start = seen.start != 0 && gaps.iter().all(|gap| gap.after.start != seen.start);
        for gap in gaps {
            // A position from before this gap's start says nothing about it, and may be of a forgotten start.
            if seen.lsn <= gap.after.lsn {
                continue;
            }

            // This directory has skipped the position, or has never had the start that wrote it.
            if seen.lsn < gap.before || is_unknown_start {
                return true;
            }
        }
        false
    }

    /// Whether some node has seen no later state of this one, and no node has shown one.
    pub(super) fn is_confirmed(&self) -> bool {
        !self.confirmed_by.is_empty() && self.outdated.is_empty()
    }

    /// The payload of a heartbeat. It has up to three lists: this node's `own` positions, the recipient's
    /// remembered ones, and the recipient's recent ones.
    pub(super) fn message_for(&self, node: NodeId, own: &[Position]) -> Bytes {
        let mut out = Vec::new();

        // This node's positions replace the recipient's evidence, so that must have been checked first.
        put_list(&mut out, if self.confirmed_by.contains(&node) { own } else { &[] });

        // A node that reports no positions may have restarted, and then waits for this evidence.
        if !self.reporting.contains(&node) {
            put_list(&mut out, self.remembered_of(node));
            if let Some(recent) = self.recent.get(&node) {
                put_list(&mut out, recent);
            }
        }
        out.into()
    }

    /// Takes the payload of a heartbeat; see [`Self::message_for`].
    pub(super) fn receive(&mut self, node: NodeId, mut message: &[u8]) {
        let theirs = take_list::<Position>(&mut message).unwrap_or_default();
        if let Some(first) = theirs.first() {
            // A frozen process that resumes must not erase the evidence of its successor.
            if self.superseded(node).contains(&first.start.get()) {
                return;
            }
            theirs.clone_into(self.remembered.entry(node).or_default());
            self.recent.remove(&node);
            self.reporting.insert(node);
        } else {
            self.expect_restart(node);
        }

        // A node that has confirmed this process remembers its new positions, which are beyond the recovered
        // end and prove nothing.
        if self.confirmed_by.contains(&node) {
            return;
        }

        let Some(seen) = take_list(&mut message) else { return };
        let seen_recently = take_list(&mut message).unwrap_or_default();
        self.outdated.extend(self.shards_behind(seen));
        self.behind_recent.extend(self.shards_behind(seen_recently));

        // An outdated process is never confirmed, so it reports no positions that would replace the evidence.
        if self.outdated.is_empty() {
            self.confirmed_by.insert(node);
        }
    }

    /// The positions that a node has last reported.
    fn remembered_of(&self, node: NodeId) -> &[Position] {
        self.remembered.get(&node).map_or(&[], Vec::as_slice)
    }

    /// Records that a later process has replaced one of a node.
    pub(super) fn supersede(&mut self, node: NodeId, start: u32) {
        let superseded = self.superseded.entry(node).or_default();
        if superseded.len() == STARTS_KEPT {
            superseded.remove(0);
        }
        superseded.push(start);
        debug_assert!(superseded.len() <= STARTS_KEPT, "a node's restarts use bounded memory");
    }

    /// The starts of a node's processes that a later one has replaced.
    pub(super) fn superseded(&self, node: NodeId) -> &[u32] {
        self.superseded.get(&node).map_or(&[], Vec::as_slice)
    }

    /// Lets a node's earlier processes continue, because a later one has stopped as a copy.
    pub(super) fn forget_superseded(&mut self, node: NodeId) {
        self.superseded.remove(&node);
    }

    /// Whether this directory was in use at a start, the current one included.
    pub(super) fn descends_from(&self, start: u32) -> bool {
        self.starts.iter().flatten().any(|gap| gap.after.start == start)
    }

    /// What this node remembers of another, for an inquiry.
    pub(super) fn evidence_for(&self, node: NodeId) -> Vec<u8> {
        let mut out = Vec::new();
        put_list(&mut out, self.remembered_of(node));
        out
    }

    /// Takes the response to an inquiry. It confirms nothing: two copies could both get one, and would then refute
    /// each other. For the same reason it no longer counts once heartbeats have confirmed this process.
    pub(super) fn receive_evidence(&mut self, mut evidence: &[u8]) {
        if self.confirmed_by.is_empty() {
            self.outdated.extend(self.shards_behind(take_list(&mut evidence).unwrap_or_default()));
        }
    }

    /// The id of the start from which a heartbeat's positions come, if it has any.
    pub(super) fn start_of(mut message: &[u8]) -> Option<u32> {
        take_list::<Position>(&mut message)?.first().map(|position| position.start.get())
    }

    /// Sends a node its remembered positions again, until it reports new ones.
    pub(super) fn expect_restart(&mut self, node: NodeId) {
        self.reporting.remove(&node);
    }

    /// Encodes the other nodes' positions and this node's starts, with a CRC.
    pub(super) fn save(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put_by_node(&mut out, &self.remembered);
        out.put_u16_le(self.starts.len() as u16);
        for gaps in &self.starts {
            put_list(&mut out, gaps);
        }
        out.put_u32_le(crc32c::crc32c(&out));
        out
    }

    /// Encodes the latest positions of each other node, with a CRC.
    pub(super) fn save_recent(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let mut latest = self.remembered.clone();
        latest.extend(self.recent.clone());
        put_by_node(&mut out, &latest);
        out.put_u32_le(crc32c::crc32c(&out));
        out
    }

    /// Decodes what [`Self::save`] has returned; `None` if it is corrupt.
    fn restore(saved: &[u8]) -> Option<Self> {
        let mut rest = saved;
        let mut all = PositionExchange { remembered: take_by_node(&mut rest)?, ..Self::default() };
        for _ in 0..rest.try_get_u16_le().ok()? {
            all.starts.push(take_list(&mut rest)?.to_vec());
        }
        is_intact(saved, rest).then_some(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_in_a_gap_or_of_an_unknown_start_is_another_history() {
        let at = |start: u32, lsn: u64| Position { drive_id: 7.into(), start: start.into(), lsn: lsn.into() };
        let starts = [(3, 150, 200), (2, 40, 100)]
            .map(|(start, end, first)| vec![Gap { after: at(start, end), before: first.into() }]);
        let node = PositionExchange { starts: starts.into(), ..Default::default() };
        assert!([at(1, 41), at(9, 120), at(2, 151), at(2, 900)].iter().all(|seen| node.lacks(0, *seen)));
        assert!([at(1, 40), at(2, 40), at(2, 150), at(0, 120)].iter().all(|seen| !node.lacks(0, *seen)));
    }

    #[test]
    fn only_an_intact_file_shows_a_later_state() {
        let at = |lsn: u64| Position { drive_id: 7.into(), start: 1.into(), lsn: lsn.into() };
        let is_outdated = |saved: &[u8]| {
            let mut node = PositionExchange::new(vec![Gap { after: at(4), before: 9.into() }], &[]);
            node.receive(NodeId(2), &PositionExchange::new(Vec::new(), saved).message_for(NodeId(1), &[]));
            // Arbitrary bytes are no reason to panic.
            PositionExchange::default().receive(NodeId(2), saved);
            !node.is_confirmed()
        };
        let saved =
            PositionExchange { remembered: [(NodeId(1), vec![at(5)])].into(), ..Default::default() }.save();
        assert!(is_outdated(&saved));
        for bit in 0..8 * saved.len() {
            let mut corrupt = saved.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            assert!(!is_outdated(&corrupt) && !is_outdated(&saved[..bit / 8]), "{bit}");
        }
    }
}
