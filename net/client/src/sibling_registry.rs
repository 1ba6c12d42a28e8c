//! The process's workers, by queue. An application may create each from a client of its own, as in one for each thread.

use crate::core::acknowledger::Acknowledger;
use crate::core::siblings::Siblings;
use crate::core::worker::WorkerEngine;
use crate::servers::Servers;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// The process id, the bootstrap servers and the queue. A forked child must not wait for its parent's workers.
type Key = (u32, Vec<String>, String);

static QUEUES: Mutex<BTreeMap<Key, Weak<Siblings>>> = Mutex::new(BTreeMap::new());

/// Makes a new worker a sibling of the queue's others.
pub(crate) fn register(
    servers: &Servers,
    queue: &str,
    acquirer: &mut WorkerEngine,
    acknowledger: &mut Acknowledger,
) {
    let mut queues = QUEUES.lock().unwrap_or_else(PoisonError::into_inner);
    queues.retain(|_, siblings| siblings.strong_count() > 0);
    let known =
        queues.entry((std::process::id(), servers.addresses().to_vec(), queue.to_owned())).or_default();
    let siblings = known.upgrade().unwrap_or_default();
    *known = Arc::downgrade(&siblings);
    acquirer.join(siblings.clone());
    acknowledger.join(siblings);
}
