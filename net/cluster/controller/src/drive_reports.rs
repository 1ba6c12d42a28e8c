//! Drive reports: the free space behind each shard.

use crate::replica_reports::REPORT_TIMEOUT;
use flumen_engine::metadata::ShardAddress;
use flumen_io::IoBackend;
use flumen_io::local::timeout;
use flumen_rpc::{DescribeDrive, DriveReport, Router};
use std::collections::BTreeMap;

pub(crate) type DriveReports = BTreeMap<ShardAddress, DriveReport>;

/// Requests the reports concurrently. Shards that do not respond are left out.
pub(crate) async fn collect<B: IoBackend>(
    router: &Router<B>,
    shards: impl Iterator<Item = ShardAddress>,
) -> DriveReports {
    let send = |place: ShardAddress| {
        let backend = router.backend().clone();
        let call = router.call_node(place.0, place.1, DescribeDrive);
        router
            .backend()
            .spawn(async move { Some((place, timeout(&backend, REPORT_TIMEOUT, call).await.ok()?.ok()?)) })
    };
    let mut reports = DriveReports::new();
    for response in Vec::from_iter(shards.map(send)) {
        reports.extend(response.await);
    }
    reports
}
