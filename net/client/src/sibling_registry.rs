//! The process's workers, by queue. It is global because each thread may create its worker from a client of its own.

use crate::core::acknowledger::Acknowledger;
use crate::core::siblings::Siblings;
use crate::core::worker::WorkerEngine;
use crate::servers::Servers;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

/// The workers for each list of bootstrap servers and queue name.
type Queues = Mutex<BTreeMap<(Vec<String>, String), Weak<Siblings>>>;

/// Each process has its own, because a forked child inherits a lock that another thread held, and never gets it.
struct Registry {
    process: u32,
    queues: Queues,
    of_child: OnceLock<Box<Registry>>,
}

static FIRST_REGISTRY: OnceLock<Box<Registry>> = OnceLock::new();

/// Makes a new worker a sibling of the queue's others.
pub(crate) fn register(
    servers: &Servers,
    queue: &str,
    acquirer: &mut WorkerEngine,
    acknowledger: &mut Acknowledger,
) {
    let siblings = siblings_in(std::process::id(), servers, queue);
    acquirer.join(siblings.clone());
    acknowledger.join(siblings);
}

fn siblings_in(process: u32, servers: &Servers, queue: &str) -> Arc<Siblings> {
    let mut queues = queues_of(process).lock().unwrap_or_else(PoisonError::into_inner);
    queues.retain(|_, siblings| siblings.strong_count() > 0);
    let known = queues.entry((servers.addresses().to_vec(), queue.to_owned())).or_default();
    let siblings = known.upgrade().unwrap_or_default();
    *known = Arc::downgrade(&siblings);
    siblings
}

fn queues_of(process: u32) -> &'static Queues {
    let create = || Box::new(Registry { process, queues: Queues::default(), of_child: OnceLock::new() });
    let mut registry = FIRST_REGISTRY.get_or_init(create);
    while registry.process != process {
        registry = registry.of_child.get_or_init(create);
    }
    &registry.queues
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forked_child_does_not_need_a_lock_that_its_parent_held() {
        let _held = queues_of(u32::MAX - 1).lock().unwrap();
        assert!(queues_of(u32::MAX).try_lock().is_ok());
    }
}
