//! Whether a node reaches the store. Nodes notice an outage and its end at different times, so a node is in
//! doubt for a while before and after it counts as cut off. An outage of the store itself then moves no
//! leader.

use super::Context;
use super::store::REQUEST_TIMEOUT;
use crate::leader_election::CHECK_INTERVAL;
use flumen_io::IoBackend;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// A node in doubt checks this many times as often.
const SPEED_UP: u32 = 5;

/// The result of a node's checks.
#[derive(Debug, Default)]
pub(super) struct Reachability {
    is_in_doubt: AtomicBool,
    is_cut_off: AtomicBool,
}

impl Reachability {
    /// Whether a recent check has failed, so that the node should take no tiered partition over.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.is_in_doubt.load(Relaxed)
    }

    /// Whether the checks have failed for so long that all nodes would have noticed an outage.
    pub(super) fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Relaxed)
    }
}

/// Reads the marker at intervals, while the cluster may have objects.
pub(super) async fn watch<B: IoBackend>(context: Rc<Context<B>>) {
    let shard = &context.shard;
    let interval = context.check_interval();
    let delay = interval + REQUEST_TIMEOUT + CHECK_INTERVAL;
    let mut failing_since = None;
    let mut failed_at = None;
    while !shard.is_closing() {
        let is_used = context.may_have_objects();
        let result = if is_used { async { context.client()?.check_marker().await }.await } else { Ok(()) };
        let now = shard.backend.now();
        let node = context.node.borrow().clone();
        failing_since = result.is_err().then(|| failing_since.unwrap_or(now));
        failed_at = result.is_err().then_some(now).or(failed_at).filter(|at| now.since(*at) < delay);
        let is_cut_off = failing_since.is_some_and(|since| now.since(since) >= delay);
        node.reachability.is_in_doubt.store(failed_at.is_some(), Relaxed);
        if node.reachability.is_cut_off.swap(is_cut_off, Relaxed) != is_cut_off {
            match result {
                Ok(()) => tracing::info!("this node reaches the object store again"),
                Err(error) => {
                    tracing::warn!(
                        %error,
                        "this node cannot reach the object store; see `flumen tiering status`"
                    )
                }
            }
        }
        shard.backend.sleep(if failed_at.is_some() { interval / SPEED_UP } else { interval }).await;
    }
}
