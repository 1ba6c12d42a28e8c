//! The Kafka consumers that check records, offsets and last stable offsets while faults are injected.

use super::reader::Reader;
use super::{KAFKA_WRITERS, TransactionalTopic, name_of};
use crate::oracle::Invariant;
use crate::oracle::transactions::Fate;
use crate::rng;
use std::rc::Rc;

impl TransactionalTopic {
    pub(super) async fn follow(self: Rc<Self>, partition: u32) {
        let mut reader = Reader::new(&self, partition, None);
        let mut rng = rng::stream(self.context.plan.seed, 0xa020 + u64::from(partition));
        while !self.context.is_over() {
            if self.context.plan.has_racks {
                reader.move_to(rng.index(self.context.plan.nodes));
            }
            for record in reader.poll(rng.skewed(100, 1 << 18) as i32).await {
                self.note_consumed("the Kafka consumer", partition, record);
            }
            self.pause(rng.skewed(1, 1_000)).await;
        }
    }

    pub(super) async fn watch_last_stable_offset(self: Rc<Self>, partition: u32) {
        let mut reader = Reader::new(&self, partition, None);
        let mut highest = 0;
        while !self.context.is_over() {
            let finished = *self.finished.borrow();
            let stable = reader.end(true).await;
            // Retention may delete the first batch of an open transaction.
            let first_open =
                reader.transaction_at(stable).await.filter(|_| self.plan.retention_bytes.is_none());
            let hanging =
                first_open.filter(|index| *index < finished[self.history.borrow().0[*index].writer]);
            if stable < highest || hanging.is_some() {
                let what = format!(
                    "partition {partition} is stable to {stable} after {highest}; the finished transaction \
                     there: {hanging:?}"
                );
                self.report(Invariant::LastStableOffsetAdvances, &what);
            }
            highest = stable;
            self.pause(200).await;
        }
    }

    pub(super) async fn watch_offsets(self: Rc<Self>) {
        let mut reader = Reader::new(&self, 0, None);
        for writer in (0..KAFKA_WRITERS).cycle().take_while(|_| !self.context.is_over()) {
            let committed = self
                .history
                .borrow()
                .0
                .iter()
                .rposition(|one| one.writer == writer && one.has_offset && one.fate == Fate::Committed);
            let offset = reader.group_offset(writer, false).await;
            let group = name_of(writer);
            self.check(&group, offset.map_or(Ok(()), |index| self.history.borrow_mut().observe(index)));
            if offset < committed {
                self.report(
                    Invariant::AllOrNothing,
                    &format!("{group} has the offset {offset:?} after the commit of {committed:?}"),
                );
            }
            self.pause(100).await;
        }
    }
}
