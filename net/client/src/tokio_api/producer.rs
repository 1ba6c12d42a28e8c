//! The async producer. Clones share the records, connections and buffer.

use crate::blocking::wall_clock;
use crate::core::producer::{ProducerEngine, ProducerSettings, borrow_all};
use crate::record::NewRecord;
use crate::settings::Settings;
use crate::target::Target;
use crate::tokio_api::delivery::Delivery;
use crate::tokio_api::shared::{Owner, Shared, closed};
use flumen_model::{Offset, PartitionNumber, Result};
use std::sync::Arc;

/// Sends records. Created by [`Client::producer`](crate::Client::producer).
#[derive(Clone)]
pub struct Producer {
    pub(super) owner: Arc<Owner<ProducerEngine>>,
}

impl Producer {
    pub(crate) fn new(target: &Target, settings: Settings, producer: ProducerSettings) -> Result<Producer> {
        let shared = Shared::start(target, ProducerEngine::new(settings, producer)?)?;
        Ok(Producer { owner: Arc::new(Owner(shared)) })
    }

    /// Sends a record. It is queued, in call order, when this returns; the future resolves to its result.
    /// While the buffer is full the record waits inside the producer, so a caller that does not await each
    /// record should await [`ready`](Producer::ready) first.
    pub fn send(&self, record: NewRecord) -> Delivery {
        let shared = &self.owner.0;
        let place = shared.update(|engine, waiters, now| {
            let place = waiters.reserve();
            engine.send(&record.borrow(&record.borrow_headers(), wall_clock), place as u64, now);
            place
        });
        Delivery::new(shared.clone(), place)
    }

    /// Sends records of one partition as a [conditional append](crate#conditional-appends). The future
    /// resolves to the location of the first. Fails at once, and sends nothing, if they cannot form such an
    /// append.
    pub fn send_at(&self, records: &[NewRecord], expected: Offset) -> Result<Delivery> {
        let shared = &self.owner.0;
        let place = borrow_all(records, wall_clock(), |records| {
            shared.update(|engine, waiters, now| {
                engine.check_conditional(records, expected)?;
                let place = waiters.reserve();
                engine.send_at(records, expected, place as u64, now).map(|()| place)
            })
        })?;
        Ok(Delivery::new(shared.clone(), place))
    }

    /// Accepts records for a partition again after a conditional append has failed.
    pub fn resume(&self, topic: &str, partition: u32) {
        self.owner.0.lock().engine.resume(topic, PartitionNumber(partition));
    }

    /// Waits until the buffer has space. This is the backpressure for callers that do not await each record.
    pub async fn ready(&self) -> Result<()> {
        let shared = &self.owner.0;
        loop {
            let changed = shared.changed.notified();
            {
                let state = shared.lock();
                if state.is_closed() {
                    return Err(closed());
                }
                if state.engine.has_room() {
                    return Ok(());
                }
            }
            changed.await;
        }
    }

    /// Sends all buffered records and waits until each record sent so far is acked or has failed.
    pub async fn flush(&self) -> Result<()> {
        let shared = &self.owner.0;
        let place = shared.update(|engine, waiters, _| {
            let place = waiters.reserve();
            engine.flush(place as u64);
            place
        });
        Delivery::new(shared.clone(), place).await.map(drop)
    }

    /// Flushes and closes the producer and all its clones.
    pub async fn close(self) -> Result<()> {
        let flushed = self.flush().await;
        self.owner.0.close();
        flushed
    }
}

impl std::fmt::Debug for Producer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Producer").field("servers", &self.owner.0.servers).finish_non_exhaustive()
    }
}
