//! The background jobs of a shard. Each is a type in a folder of its own that owns its state and its tasks, and sees
//! the shard through a `ShardHandle`. A new job is a field here, and `Shard::start` starts it.

use crate::compaction::Cleaner;
use crate::retention::RetentionEnforcer;
use crate::shard::ShardHandle;
use flumen_io::IoBackend;
use std::rc::Rc;

/// The jobs of one shard.
pub struct Jobs<B: IoBackend> {
    /// Deletes expired records.
    pub retention: Rc<RetentionEnforcer<B>>,
    /// Compacts partitions.
    pub cleaner: Rc<Cleaner<B>>,
}

impl<B: IoBackend> Jobs<B> {
    pub(crate) fn new(shard: &Rc<ShardHandle<B>>) -> Jobs<B> {
        Jobs { retention: Rc::new(RetentionEnforcer::new(shard)), cleaner: Rc::new(Cleaner::new(shard)) }
    }
}
