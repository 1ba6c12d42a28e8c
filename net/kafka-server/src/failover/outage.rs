//! The schedule by which the surviving nodes close connections. They take turns: a client that lost all its
//! other connections at once would send its Metadata request to the dead node. No I/O.

use super::client_profile::RECONNECT_BACKOFF_MAX;
use flumen_io::Mono;
use flumen_model::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const TURN: Duration = Duration::from_millis(500);
/// In a larger cluster several nodes share a turn, so that no client waits long for one.
const TURNS_MAX: usize = 4;
/// A client's refresh may go to the dead node, so each node has several turns.
const ROUNDS: usize = 3;
/// A client that has reconnected within a second of one round can be disconnected in the next.
const ROUND: Duration = RECONNECT_BACKOFF_MAX.saturating_add(Duration::from_secs(1));
/// A node starts at most one outage in this time, so that a flapping link does not keep closing connections.
const QUIET_TIME: Duration = Duration::from_secs(60);

/// One core's view of the latest death of a node.
#[derive(Debug, Default)]
pub(crate) struct Outage {
    dead: BTreeSet<NodeId>,
    /// When each node has last started an outage.
    started: BTreeMap<NodeId, Mono>,
    since: Option<Mono>,
    rounds_done: usize,
}

impl Outage {
    /// Takes the nodes that are dead now, and returns whether this node's turn has come. `turn` gives its rank
    /// among the survivors, and their number.
    pub(super) fn advance(
        &mut self,
        dead: impl Iterator<Item = NodeId>,
        turn: impl FnOnce() -> (usize, usize),
        now: Mono,
    ) -> bool {
        let before = std::mem::replace(&mut self.dead, dead.collect());
        for node in self.dead.difference(&before) {
            if self.started.get(node).is_none_or(|at| now.since(*at) >= QUIET_TIME) {
                self.started.insert(*node, now);
                (self.since, self.rounds_done) = (Some(now), 0);
            }
        }
        if self.dead.is_empty() {
            self.since = None;
        }
        let Some(since) = self.since(now).filter(|_| self.rounds_done < ROUNDS) else { return false };
        let (rank, survivors) = turn();
        let turns = survivors.clamp(2, TURNS_MAX);
        let is_due = now.since(since) >= ROUND * self.rounds_done as u32 + TURN * (rank % turns) as u32;
        self.rounds_done += usize::from(is_due);
        is_due
    }

    /// When Metadata began to omit a node that is still dead. `None` once the last turn is over.
    pub(super) fn since(&self, now: Mono) -> Option<Mono> {
        self.since
            .filter(|since| now.since(*since) <= ROUND * (ROUNDS - 1) as u32 + TURN * (TURNS_MAX + 1) as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tenths of a second at which a survivor of two has its turns, within 100 s.
    fn turns(rank: usize, is_dead: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut outage = Outage::default();
        let is_turn = |tenth: &u64| {
            outage.advance(
                is_dead(*tenth).then_some(NodeId(3)).into_iter(),
                || (rank, 2),
                Mono(tenth * 100_000_000),
            )
        };
        (0..1000).filter(is_turn).collect()
    }

    #[test]
    fn survivors_alternate_for_three_rounds() {
        assert_eq!([0, 1].map(|rank| turns(rank, |tenth| tenth >= 30)), [[30, 140, 250], [35, 145, 255]]);
    }

    #[test]
    fn a_return_ends_the_turns_and_a_flapping_node_causes_them_once_a_minute() {
        assert_eq!(turns(0, |tenth| tenth % 50 < 15), [0, 600]);
    }
}
