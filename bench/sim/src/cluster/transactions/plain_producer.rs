//! A producer without transactions or retries. The history treats each of its batches as a transaction.

use super::{PARTITIONS, TransactionalTopic};
use crate::cluster::partition_client::PartitionClient;
use crate::oracle::transactions::Fate;
use crate::rng;
use flumen_io::IoBackend;
use flumen_model::UnixMillis;
use flumen_model::batch::{BatchBuilder, Compression};
use std::rc::Rc;

impl TransactionalTopic {
    pub(super) async fn write_plainly(self: Rc<Self>, writer: usize) {
        let partition = writer as u32 % PARTITIONS;
        let mut client = self.client(partition);
        let mut rng = rng::stream(self.context.plan.seed, 0xa040 + writer as u64);
        while !self.context.is_over() {
            let index = self.begin_transaction(writer);
            let records: Vec<_> =
                (0..rng.between(1, 6)).map(|_| self.next_record(index, true, &mut rng)).collect();
            self.set_fate(index, Fate::InDoubt);
            if let Some(offset) = self.append(&mut client, &records).await {
                self.note_stored(index, 0, partition, offset);
                // The batch is required once a consumer has read it. `sequenced` checks the memory acks
                // themselves.
                match self.plan.acks_from_memory() {
                    true => self.progress[writer].acked_at.set(self.context.backend.now().0),
                    false => self.set_fate(index, Fate::Committed),
                }
            } else {
                client.find_leader().await;
            }
            self.pause(rng.skewed(30, 500)).await;
        }
        self.progress[writer].is_settled.set(true);
    }

    /// Sends keys and values once, as one batch, and returns its base offset.
    pub(super) async fn append(
        &self,
        client: &mut PartitionClient,
        records: &[(Vec<u8>, Vec<u8>)],
    ) -> Option<u64> {
        let mut builder = BatchBuilder::new(1 << 20, Compression::None).expect("it needs no codec");
        let now = UnixMillis(self.context.backend.wall_ms());
        for (key, value) in records {
            builder.append(now, Some(key), Some(value), &[]).expect("the records fit");
        }
        client.produce(builder.finish()).await
    }
}
