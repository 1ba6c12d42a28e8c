//! The registry of readers that use a subscription's name without being members of its consumer group. The
//! controller keeps them in memory for as long as their nodes send heartbeats. It is only used to warn
//! operators.

use crate::ControllerService;
use flumen_io::{IoBackend, Mono};
use flumen_model::Result;
use flumen_rpc::{READER_HEARTBEAT_INTERVAL, ReaderHeartbeat};
use std::collections::BTreeMap;
use std::rc::Rc;

#[derive(Default)]
pub(crate) struct Readers {
    until: BTreeMap<(String, u64), Mono>,
    swept: Option<Mono>,
}

impl<B: IoBackend> ControllerService<B> {
    /// Handles [`ReaderHeartbeat`].
    pub async fn reader_heartbeat(self: Rc<Self>, heartbeat: ReaderHeartbeat) -> Result<u64> {
        let now = self.shard.backend().now();
        let mut readers = self.readers.borrow_mut();
        let name = heartbeat.subscription;
        if readers.swept.is_none_or(|swept| now.since(swept) >= READER_HEARTBEAT_INTERVAL) {
            readers.until.retain(|_, until| *until > now);
            readers.swept = Some(now);
        }
        readers.until.remove(&(name.clone(), heartbeat.reader));
        let others = readers.until.range((name.clone(), 0)..=(name.clone(), u64::MAX)).count();
        if heartbeat.is_active {
            readers.until.insert((name, heartbeat.reader), now.plus(3 * READER_HEARTBEAT_INTERVAL));
        }
        Ok(others as u64)
    }
}
