//! The order in which a shard evicts its cached batches: the oldest first, but followers without consumers
//! keep only a quarter of a full cache. They need it to serve the other replicas after an election. No I/O.

use flumen_model::node::limits::CHUNK_BYTES;
use std::collections::VecDeque;
use std::rc::Rc;

/// Consecutive batches of one log.
pub(super) struct Run<Log> {
    pub(super) log: Rc<Log>,
    pub(super) bytes: usize,
    pub(super) is_read: bool,
}

pub(super) struct EvictionOrder<Log> {
    read: VecDeque<Run<Log>>,
    unread: VecDeque<Run<Log>>,
    unread_bytes: usize,
}

impl<Log> EvictionOrder<Log> {
    pub(super) fn new() -> Self {
        EvictionOrder { read: VecDeque::new(), unread: VecDeque::new(), unread_bytes: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.read.len() + self.unread.len()
    }

    pub(super) fn push(&mut self, log: &Rc<Log>, bytes: usize, is_read: bool) {
        self.unread_bytes += if is_read { 0 } else { bytes };
        let queue = if is_read { &mut self.read } else { &mut self.unread };
        match queue.back_mut() {
            Some(last) if Rc::ptr_eq(&last.log, log) && last.bytes < CHUNK_BYTES => last.bytes += bytes,
            _ => queue.push_back(Run { log: log.clone(), bytes, is_read }),
        }
    }

    pub(super) fn pop(&mut self, cache_bytes: usize) -> Option<Run<Log>> {
        if self.unread_bytes <= cache_bytes / 4 && !self.read.is_empty() {
            return self.read.pop_front();
        }
        self.unread.pop_front().inspect(|run| self.unread_bytes -= run.bytes)
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&Run<Log>) -> bool) {
        self.read.retain(&keeps);
        self.unread.retain(&keeps);
        self.unread_bytes = self.unread.iter().map(|run| run.bytes).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_followers_beside_a_leader_keep_a_quarter() {
        let mut order = EvictionOrder::new();
        let logs = [0, 1, 2].map(Rc::new);
        for log in logs.iter().cycle().take(900) {
            order.push(log, CHUNK_BYTES, **log == 0);
            if order.len() > 100 {
                order.pop(100 * CHUNK_BYTES);
            }
        }
        assert_eq!((order.read.len(), order.unread.len()), (75, 25));
    }
}
