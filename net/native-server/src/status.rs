//! The response to a Status request: the state of one shard as JSON.

use flumen_access::NodeSecurity;
use flumen_engine::Shard;
use flumen_io::IoBackend;
use flumen_model::node::placement::ShardPlacement;
use flumen_rpc::Router;

/// A shard's status as a JSON object.
pub(crate) fn status_json<B: IoBackend>(
    shard: &Shard<B>,
    placement: Option<ShardPlacement>,
    router: &Router<B>,
    security: Option<&NodeSecurity>,
) -> String {
    let log = shard.log();
    let journal = log.journal();
    let stats = log.stats();
    let written = journal.stats();
    let native = shard.metrics().native.counts();
    let mut status = serde_json::json!({
        "shard": shard.id().0,
        "core": shard.backend().core().0,
        "core_enters": shard.backend().io_uring_enters(),
        "appends": native.appends.buckets.iter().sum::<u64>(),
        "partitions": shard.partitions().len(),
        "journal": {
            "capacity_bytes": log.journal_bytes(),
            "turns": journal.turns(),
            "live_files": journal.live_files(),
            "free_files": journal.free_files(),
            "writes": written.writes,
            "bytes": written.bytes,
            "padding_bytes": written.padding,
            "slow_us": written.slow_us,
        },
        "spread_bytes": stats.segment_flush_bytes,
        "written_once_bytes": stats.bypass_bytes,
        "checkpoints": stats.checkpoints,
        "journal_files_freed": stats.files_freed,
        "segments_rolled": stats.segments_rolled,
        "segments_deleted": stats.segments_deleted,
        "cached_bytes": stats.cached_bytes,
        "full": log.is_full(),
        "directory": log.data_dir().display().to_string(),
        "disk_free_bytes": shard.activity().disk.map(|disk| disk.free_bytes),
        "batch_bytes_max": shard.limits().batch_bytes_max,
    });
    if let Some(placement) = placement {
        status["placement"] = serde_json::json!({
            "cpu": placement.cpu,
            "physical_core": placement.physical_core,
            "numa_node": placement.numa_node,
            "drive_numa_node": placement.drive_numa_node,
        });
    }
    if let Some(eviction) = shard.recent_eviction() {
        status["producer_eviction"] =
            serde_json::json!({ "partition": eviction.partition.to_string(), "setting": eviction.setting });
    }
    for limit in shard.group_coordinator().into_iter().flat_map(|coordinator| coordinator.limit_usage()) {
        status["coordinator_limits"][limit.name] =
            serde_json::json!({ "used": limit.used, "max": limit.max, "reached": limit.is_reached });
    }
    if let Some(security) = security.filter(|_| shard.id().0 == 0) {
        let health = security.health.load();
        let anonymous = security.anonymous_warning(shard.view().security());
        status["security"] = serde_json::json!({
            "problems": health.problems,
            "restart_blockers": health.restart_blockers,
            "warnings": Vec::from_iter(health.warnings.iter().map(String::as_str).chain(anonymous)),
            "secret_rotation": health.secret_rotation,
            "issuer": security.tls().map(|tls| tls.certificate().issuer.clone()),
            "trusted_cas": security.tls().map(|tls| tls.ca_count()),
            "settings": health.settings,
        });
    }
    status["topic_defaults"] = serde_json::json!(Vec::from_iter(shard.topic_defaults().pairs()));
    crate::health::add_to(&mut status, shard, router);
    status.to_string()
}
