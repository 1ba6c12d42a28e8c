//! The hold on markers, with which a backup gets a consistent cut. During a hold, the backup takes a snapshot
//! of the coordinator, and then of the partitions. A transaction that is decided in the first has all its
//! records in the others, and no other transaction has a marker in any.

use super::TransactionCoordinator;
use flumen_io::local::{Notify, timeout};
use flumen_io::{IoBackend, Mono};
use flumen_model::Result;
use flumen_model::node::limits::MARKER_HOLD_MS_MAX;
use flumen_rpc::transactions::{HoldMarkers, ReleaseMarkers};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// The current holds.
#[derive(Default)]
pub(super) struct MarkerHolds {
    /// The Raft term and the end of each, by a random token.
    by_token: RefCell<BTreeMap<u64, (u32, Mono)>>,
    released: Notify,
}

impl MarkerHolds {
    /// Waits until there is no hold.
    pub(super) async fn wait(&self, backend: &impl IoBackend) {
        let latest = || self.by_token.borrow().values().map(|(_, until)| *until).max();
        while let Some(until) = latest().filter(|until| *until > backend.now()) {
            let _ = timeout(backend, until.since(backend.now()), self.released.notified()).await;
        }
    }
}

impl<B: IoBackend> TransactionCoordinator<B> {
    pub(crate) async fn hold_markers(self: Rc<Self>, HoldMarkers(ms): HoldMarkers) -> Result<u64> {
        let term = self.groups().check_active()?;
        let backend = self.shard.backend();
        let token = backend.entropy();
        let now = backend.now();
        let mut holds = self.holds.by_token.borrow_mut();
        holds.retain(|_, (_, until)| *until > now);
        holds.insert(token, (term, now.plus(Duration::from_millis(ms.min(MARKER_HOLD_MS_MAX)))));
        Ok(token)
    }

    pub(crate) async fn release_markers(
        self: Rc<Self>,
        ReleaseMarkers(token): ReleaseMarkers,
    ) -> Result<bool> {
        let hold = self.holds.by_token.borrow_mut().remove(&token);
        let hold = hold.filter(|(_, until)| *until > self.shard.backend().now());
        self.holds.released.notify_all();
        // Another coordinator would not have known of the hold.
        self.groups().confirm_leadership().await?;
        Ok(hold.map(|(term, _)| term) == Some(self.groups().check_active()?))
    }
}
