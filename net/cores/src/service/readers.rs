//! Who reads under a subscription's name without being a member of its group. The controller knows them in memory, for as long as
//! their nodes say so again. Nothing is decided by it: it is for people, who are warned.

use super::ShardService;
use flumen_io::{IoBackend, Mono};
use flumen_model::Result;
use rkyv::{Archive, Deserialize, Serialize};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// A reader is told of again after so long, and forgotten after three times that.
pub const READER_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);

/// Tells of a reader. Answered with the number of the others.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct ReaderHeartbeat {
    /// The name.
    pub subscription: String,
    /// A number that is no other reader's.
    pub reader: u64,
    /// Whether it reads; else it is forgotten.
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
