//! The finished jobs of a queue on their way to a standby. They are sent from the newest to the oldest,
//! because most changes are near the end. A standby has a subset of its source's, so equal totals mean that
//! it has all.

use super::SharePartitions;
use crate::partition::Partition;
use crate::shares::{Acknowledge, Command, Ledger, MIRRORED_LEDGER, RecordState};
use flumen_io::IoBackend;
use flumen_model::{Code, Offset, Result};
use rkyv::{Archive, Deserialize, Serialize};
use std::collections::VecDeque;
use std::rc::Rc;

/// Whether this is a promoted queue whose owner has yet to take over the jobs that its source had finished.
pub(super) fn awaits_owner<B: IoBackend>(partition: &Partition<B>) -> bool {
    partition.ledgers().mirrored().is_some() && partition.is_queue() && !partition.is_mirrored()
}

/// Some of the finished jobs of a partition.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct FinishedPage {
    /// The number of all finished offsets, from 0 on.
    pub total: u64,
    /// All offsets below this one are finished.
    pub start: Offset,
    /// Later ranges, in offset order.
    pub ranges: Vec<(Offset, Offset)>,
}

impl FinishedPage {
    /// The most ranges. As text, they fit into a string of Kafka's protocol.
    pub const RANGES_MAX: usize = 1_500;

    /// The last ranges that begin below an offset.
    ///
    /// # Errors
    /// The errors of a read on a follower.
    pub fn read<B: IoBackend>(partition: &Partition<B>, before: Offset) -> Result<FinishedPage> {
        partition.readable_end()?;
        let start = partition.finished_jobs(Ledger::start).unwrap_or_default().max(partition.log_start());
        let mut total = start.0;
        let mut ranges = VecDeque::new();
        partition.finished_jobs(|ledger| {
            for range in ledger.acknowledged().within(start..Offset(u64::MAX)) {
                total += range.end.0 - range.start.0;
                ranges.extend((range.start < before).then_some((range.start, range.end)));
                if ranges.len() > FinishedPage::RANGES_MAX {
                    ranges.pop_front();
                }
            }
        });
        Ok(FinishedPage { total, start, ranges: ranges.into() })
    }

    /// Durably adds the jobs that a mirrored partition has copied so far, and returns its own total. It also
    /// returns how many other offsets it has finished in its time as a queue, which a failback cannot undo.
    ///
    /// # Errors
    /// [`Code::InvalidRequest`] if it is not mirrored, or the errors of a produce.
    pub async fn store<B: IoBackend>(
        &self,
        shares: &SharePartitions<B>,
        partition: &Rc<Partition<B>>,
    ) -> Result<(u64, u64)> {
        shares.wait_to_acknowledge().await;
        let (end, start) = (partition.readable_end()?, partition.log_start());
        if !partition.is_mirrored() {
            return Err(partition.error(Code::InvalidRequest, "it is no longer mirrored"));
        }
        let is_open = partition.has_share(MIRRORED_LEDGER, true);
        let ranges = std::iter::once((start, self.start)).chain(self.ranges.iter().copied());
        let mut new = Vec::from_iter(
            ranges.map(|(from, to)| from.max(start)..to.min(end)).filter(|range| !range.is_empty()),
        );
        if is_open {
            partition.finished_jobs(|known| {
                new.retain(|range| {
                    known.acknowledged().gaps(range.start.max(known.start())..range.end).next().is_some()
                })
            });
        }
        if !new.is_empty() {
            let name = Box::<str>::from(MIRRORED_LEDGER);
            if !is_open {
                partition.propose_command(
                    Command::Open { name: name.clone(), start, deletes_acknowledged: true }.encode(),
                )?;
            }
            let states = new.into_iter().map(|range| (range, RecordState::Acknowledged)).collect();
            let command =
                Command::Acknowledge(Acknowledge { name, acquired_to: start, log_start: start, states });
            shares.await_applied(partition, partition.propose_awaited(command.encode())?).await?;
        }
        FinishedPage::read(partition, Offset(0))
            .map(|own| (own.total, partition.ledgers().count_unmirrored(partition.log_start())))
    }

    /// The total, the start, and the distances between the following bounds.
    pub fn to_text(&self) -> String {
        let bounds =
            std::iter::once(self.start).chain(self.ranges.iter().flat_map(|(from, to)| [*from, *to]));
        let distances = bounds.scan(0, |at, bound| Some(bound.0 - std::mem::replace(at, bound.0)));
        Vec::from_iter(std::iter::once(self.total).chain(distances).map(|number| number.to_string()))
            .join(" ")
    }

    /// Parses the output of [`FinishedPage::to_text`], which is untrusted.
    pub fn from_text(text: &str) -> Option<FinishedPage> {
        let mut numbers = text.split(' ').map(|number| number.parse::<u64>().ok());
        let total = numbers.next()??;
        let start = Offset(numbers.next()??);
        let mut ranges = Vec::new();
        let mut at = start.0;
        while let Some(gap) = numbers.next() {
            let from = at.checked_add(gap?).filter(|_| ranges.len() < FinishedPage::RANGES_MAX)?;
            at = from.checked_add(numbers.next()??)?;
            ranges.push((Offset(from), Offset(at)));
        }
        Some(FinishedPage { total, start, ranges })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn any_text_is_refused_or_gives_ordered_ranges(text in "([0-9]{1,20}[ ]|[ +x-]?[0-9][ ]){0,8}[0-9]{0,20}") {
            if let Some(page) = FinishedPage::from_text(&text) {
                assert!(page.ranges.iter().flat_map(|(from, to)| [from, to]).is_sorted());
                assert_eq!(FinishedPage::from_text(&page.to_text()), Some(page));
            }
        }
    }

    #[test]
    fn a_page_survives_its_text_and_other_text_is_refused() {
        let page = FinishedPage {
            total: 9,
            start: Offset(3),
            ranges: vec![(Offset(4), Offset(6)), (Offset(7), Offset(11))],
        };
        assert_eq!(page.to_text(), "9 3 1 2 1 4");
        assert_eq!(FinishedPage::from_text("9 3 1 2 1 4"), Some(page));
        let long = format!("0 0{}", " 1 1".repeat(FinishedPage::RANGES_MAX + 1));
        for text in ["", "9", "9 3 1", "9 3 -1 2", "9 3 1 18446744073709551615", &long] {
            assert_eq!(FinishedPage::from_text(text), None, "{text}");
        }
    }
}
