//! The registry of readers that use a subscription's name without being members of its consumer group. The
//! controller keeps them in memory for as long as their nodes send heartbeats. It is only used to warn
//! operators.

use super::ShardService;
use flumen_io::{IoBackend, Mono};
use flumen_model::Result;
use rkyv::{Archive, Deserialize, Serialize};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// The interval of a reader's heartbeats. The controller forgets a reader after three intervals.
pub const READER_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);

/// Registers or unregisters a reader. The response is the number of other readers.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct ReaderHeartbeat {
    /// The subscription's name.
    pub subscription: String,
    /// A unique id of the reader.
    pub reader: u64,
    /// False unregisters the reader.
    pub is_active: bool,
}

#[derive(Default)]
pub(super) struct Readers {
    until: BTreeMap<(String, u64), Mono>,
    swept: Option<Mono>,
}

impl<B: IoBackend> ShardService<B> {
    pub(crate) async fn reader_heartbeat(self: Rc<Self>, heartbeat: ReaderHeartbeat) -> Result<u64> {
        let (now, mut readers, name) =
            (self.shard.backend().now(), self.readers.borrow_mut(), heartbeat.subscription);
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
