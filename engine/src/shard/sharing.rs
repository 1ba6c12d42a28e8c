//! What nobody asks for of share groups is done in the background: records that are kept for too long come back, those that are
//! given up are found for their dead letters, and a queue's log start follows what is settled.

use super::Shard;
use crate::oneshot::Taker;
use crate::partition::{Partition, move_log_start_command};
use crate::shares::{Fate, Reason};
use flumen_io::Host;
use flumen_io::local::Notify;
use flumen_model::{Code, Error, GroupId, Offset, Result};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// How often it is looked after partitions of which somebody has records.
const TEND_EVERY: Duration = Duration::from_millis(250);

/// Partitions that are looked after.
#[derive(Default)]
pub(super) struct Tended {
    groups: RefCell<BTreeSet<GroupId>>,
    more: Notify,
    /// Records may wait for their dead letters.
    died: Notify,
}

impl Tended {
    pub(super) fn add(&self, group: GroupId) {
        if self.groups.borrow_mut().insert(group) {
            self.more.notify_one();
        }
    }

    pub(super) fn close(&self) {
        self.more.notify_one();
        self.died.notify_one();
    }
}

/// Records that are given up, and wait for their dead letters.
pub struct Dead<H: Host> {
    /// Their partition.
    pub partition: Rc<Partition<H>>,
    /// The share group that has given them up.
    pub share: Box<str>,
    /// The records.
    pub range: Range<Offset>,
    /// How often they were delivered.
    pub deliveries: u8,
    /// Why they are given up.
    pub reason: Reason,
}

impl<H: Host> Shard<H> {
    pub(super) async fn commit_of(
        &self,
        partition: &Rc<Partition<H>>,
        taker: Taker<Result<()>>,
    ) -> Result<()> {
        self.mark(&**partition);
        self.flush();
        let closing = || Err(Error::new(Code::Closed, "the node is closing"));
        taker.take().await.unwrap_or_else(closing)
    }

    pub(super) fn give_up(
        &self,
        partition: &Partition<H>,
        share: &str,
        ended: Option<u64>,
    ) -> Result<Option<Taker<Result<()>>>> {
        let now = self.moment();
        let fates =
            partition.with_lending(share, now, |lending, _, rules| lending.given_up(ended, rules, now))?;
        match fates.filter(|fates| !fates.is_empty()) {
            Some(fates) => partition.propose_fates(share, fates).map(Some),
            None => Ok(None),
        }
    }

    /// Looks after partitions of which somebody has records, until the shard ends.
    pub(super) async fn run_sharing(&self) {
        while !self.closing.get() {
            if self.tended.groups.borrow().is_empty() {
                self.tended.more.notified().await;
                continue;
            }
            self.host.sleep(TEND_EVERY).await;
            let groups = self.tended.groups.borrow().clone();
            for group in groups {
                let partition = self.partitions.borrow().get(&group).cloned();
                if !partition.is_some_and(|partition| self.tend(&partition)) {
                    self.tended.groups.borrow_mut().remove(&group);
                }
            }
            self.flush();
        }
    }

    /// Whoever begins to lead looks after what the one before it has left.
    pub(super) fn tend_if_shared(&self, partition: &Partition<H>) {
        if partition.is_serving() && !partition.share_names().is_empty() {
            self.tended.add(partition.group());
        }
    }

    /// Whether it is to be looked after once more.
    fn tend(&self, partition: &Partition<H>) -> bool {
        let mut is_used = false;
        for share in partition.share_names() {
            let gone = self.give_up(partition, &share, None);
            let state = partition.with_lending(&share, self.moment(), |lending, wanted, _| {
                let is_passed = wanted.start < wanted.log_start;
                (!lending.is_idle(), lending.dead(|_| false).is_some(), is_passed)
            });
            let (Ok(_), Ok(Some((has_some, has_dead, is_passed)))) = (gone, state) else { return false };
            is_used |= has_some || is_passed;
            // What was deleted is nobody's any more, and no dead letter is owed for it.
            if is_passed && partition.propose_fates(&share, Vec::new()).is_err() {
                return false;
            }
            if has_dead {
                self.tended.died.notify_one();
            }
        }
        let to = partition.settled_to();
        let lags = to > partition.log_start();
        if lags && partition.propose_command(move_log_start_command(to)).is_err() {
            return false;
        }
        self.mark(partition);
        is_used || lags
    }

    /// Records that are given up, in turn, but for those of groups and offsets that are put off; waits until there are some. `None`
    /// when the shard ends.
    pub async fn next_dead(&self, is_put_off: impl Fn(GroupId, Offset) -> bool) -> Option<Dead<H>> {
        while !self.closing.get() {
            let groups = self.tended.groups.borrow().clone();
            let mut partitions =
                groups.iter().filter_map(|group| self.partitions.borrow().get(group).cloned());
            if let Some(dead) = partitions.find_map(|partition| self.dead_of(&partition, &is_put_off)) {
                return Some(dead);
            }
            self.tended.died.notified().await;
        }
        None
    }

    fn dead_of(
        &self,
        partition: &Rc<Partition<H>>,
        is_put_off: &impl Fn(GroupId, Offset) -> bool,
    ) -> Option<Dead<H>> {
        let is_put_off = |first| is_put_off(partition.group(), first);
        partition.share_names().into_iter().find_map(|share| {
            let dead =
                partition.with_lending(&share, self.moment(), |lending, _, _| lending.dead(is_put_off));
            let (range, deliveries, reason) = dead.ok()???;
            Some(Dead { partition: partition.clone(), share, range, deliveries, reason })
        })
    }

    /// The dead letters of records are durable up to an offset: now they are settled.
    ///
    /// # Errors
    /// As [`Shard::settle_lent`].
    pub async fn bury(&self, dead: &Dead<H>, to: Offset) -> Result<()> {
        let fates = vec![(dead.range.start..to.min(dead.range.end), Fate::Settled)];
        let partition = &dead.partition;
        self.commit_of(partition, partition.propose_fates(&dead.share, fates)?).await
    }
}
