//! The wait for recent metadata before a refusal. A user that was just created through another node may not
//! have reached this core yet, and clients treat a refusal as final.

use crate::access::Access;
use flumen_io::local::timeout;
use flumen_io::{IoBackend, Mono};
use flumen_model::RaftGroupId;
use flumen_rpc::{MetadataVersion, Router};
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

/// Any client can cause a request to the controller, so a node sends at most one in this time.
const INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The node's latest request for the controller's metadata version. Concurrent logins share it.
#[derive(Default)]
pub(super) struct CatchUp {
    /// The earliest time for the next request, which also identifies the latest one.
    next_request: AtomicU64,
    /// The `next_request` of the latest request that has ended.
    ended: AtomicU64,
    version: AtomicU64,
}

impl CatchUp {
    /// The id of a new request, if one may be sent now.
    fn start(&self, now: Mono) -> Option<u64> {
        let id = now.plus(INTERVAL).0;
        self.next_request.try_update(SeqCst, SeqCst, |next| (next <= now.0).then_some(id)).ok().map(|_| id)
    }
}

impl<B: IoBackend> Access<B> {
    /// Waits for a bounded time until this core has the controller's metadata.
    pub(super) async fn catch_up(&self, router: &Rc<Router<B>>) {
        let Some(node) = self.node().filter(|_| !router.leaders().is_unreachable(RaftGroupId::METADATA))
        else {
            return;
        };
        let state = &node.logins.catch_up;
        let backend = self.shard.backend();
        let limit = self.login_wait_max().min(INTERVAL);
        let until = self.now().plus(limit);
        if let Some(id) = state.start(self.now()) {
            if let Ok(Ok(version)) = timeout(backend, limit, router.call_controller(MetadataVersion)).await {
                state.version.fetch_max(version, SeqCst);
            }
            state.ended.fetch_max(id, SeqCst);
        }
        let request = state.next_request.load(SeqCst);
        let is_behind = || {
            state.ended.load(SeqCst) < request
                || self.shard.with_view(|view| view.version()) < state.version.load(SeqCst)
        };
        while is_behind() && self.now() < until {
            backend.sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_sends_one_request_per_second() {
        let state = CatchUp::default();
        let starts =
            [0, 1, 999, 1000, 1001].map(|ms| state.start(Mono(0).plus(Duration::from_millis(ms))).is_some());
        assert_eq!(starts, [true, false, false, true, false]);
    }
}
