//! The change of a running share group's isolation level. A session holds a short lease on its level, and the
//! request that changes the setting responds only after all leases have expired.

use super::{SETTINGS_REFRESH_INTERVAL, load_group, unsent};
use crate::context::RequestContext;
use crate::share_session::ShareSession;
use flumen_io::IoBackend;
use flumen_kafka::share::SharePartition;
use flumen_model::RaftGroupId;
use flumen_model::batch::Batches;
use flumen_rpc::AcquiredRecords;
use std::collections::BTreeMap;
use std::time::Duration;

/// The lease on `read_uncommitted`, which a session renews only for records of transactions.
pub(super) const ISOLATION_LEASE: Duration = Duration::from_millis(250);
/// Without a response from the coordinator in this time, the member continues with its last known level.
pub(super) const RENEWAL_TIMEOUT: Duration = Duration::from_secs(1);

/// How long sessions may keep a level. Under `read_committed`, the leader skips aborted records without the
/// session seeing them, so that lease lasts until the next refresh of the settings.
pub(crate) fn lease_on(reads_committed: bool) -> Duration {
    ISOLATION_LEASE + if reads_committed { SETTINGS_REFRESH_INTERVAL } else { Duration::ZERO }
}

/// Ends the wait of a fetch with the lease on `read_committed`.
pub(super) fn limit_wait<B: IoBackend>(
    context: &RequestContext<B>,
    session: &ShareSession,
    wait: Duration,
) -> Duration {
    match session.group.terms().reads_committed {
        true => wait.min(session.refresh_at.since(context.server.backend().now())),
        false => wait,
    }
}

/// Returns the records to their partitions if some may be uncommitted, and the group no longer reads those.
pub(super) async fn confirm_isolation<B: IoBackend>(
    context: &RequestContext<B>,
    name: &str,
    session: &mut ShareSession,
    acquired: &mut Vec<AcquiredRecords>,
    partitions: &BTreeMap<RaftGroupId, SharePartition>,
) {
    let backend = context.server.backend();
    if backend.now() < session.isolation_valid_until
        || session.group.terms().reads_committed
        || !acquired.iter().any(|records| may_be_uncommitted(context, records))
    {
        return;
    }
    if !load_group(context, name, session, RENEWAL_TIMEOUT).await {
        session.isolation_valid_until = backend.now().plus(SETTINGS_REFRESH_INTERVAL);
    }
    if session.group.terms().reads_committed {
        unsent::return_records(context, name, session, std::mem::take(acquired), partitions).await;
    }
}

fn may_be_uncommitted<B: IoBackend>(context: &RequestContext<B>, acquired: &AcquiredRecords) -> bool {
    acquired.records.iter().flat_map(|run| Batches::new(run)).any(|batch| batch.is_transactional())
        && context.view().partition(acquired.raft_group).is_none_or(|(topic, _)| !topic.settings.is_queue())
}
