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
pub const READER_TOLD_EVERY: Duration = Duration::from_secs(3);

/// Tells of a reader. Answered with the number of the others.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct NoteReader {
    /// The name.
    pub subscription: String,
    /// A number that is no other reader's.
    pub reader: u64,
    /// Whether it reads; else it is forgotten.
    pub is_there: bool,
}

#[derive(Default)]
pub(super) struct Readers {
    until: BTreeMap<(String, u64), Mono>,
    swept: Option<Mono>,
}

impl<B: IoBackend> ShardService<B> {
    pub(crate) async fn note_reader(self: Rc<Self>, note: NoteReader) -> Result<u64> {
        let (now, mut readers, name) =
            (self.shard.backend().now(), self.readers.borrow_mut(), note.subscription);
        if readers.swept.is_none_or(|swept| now.since(swept) >= READER_TOLD_EVERY) {
            readers.until.retain(|_, until| *until > now);
            readers.swept = Some(now);
        }
        readers.until.remove(&(name.clone(), note.reader));
        let others = readers.until.range((name.clone(), 0)..=(name.clone(), u64::MAX)).count();
        if note.is_there {
            readers.until.insert((name, note.reader), now.plus(3 * READER_TOLD_EVERY));
        }
        Ok(others as u64)
    }
}
