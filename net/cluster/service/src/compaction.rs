//! Handlers for the requests that start and observe compaction.

use crate::ShardService;
use flumen_engine::compaction::CompactionStatus;
use flumen_io::IoBackend;
use flumen_model::node::compaction_report::CompactionReport;
use flumen_model::{Code, Offset, Result};
use flumen_rpc::{Compact, DescribeCompaction};
use std::rc::Rc;

impl<B: IoBackend> ShardService<B> {
    pub(crate) async fn compact(self: Rc<Self>, request: Compact) -> Result<Vec<Result<(Offset, Offset)>>> {
        self.each(request.0, async |raft_group| {
            let up_to = self.shard.jobs().cleaner.compact_now(raft_group)?;
            Ok((up_to, self.shard.partition(raft_group)?.high_watermark()))
        })
        .await
    }

    pub(crate) async fn describe_compaction(
        self: Rc<Self>,
        request: DescribeCompaction,
    ) -> Result<Vec<Result<CompactionReport>>> {
        self.each(request.0, async |raft_group| {
            let status = self.shard.jobs().cleaner.status(raft_group)?;
            status.map(report).ok_or_else(|| {
                let message = "this node has not received the topic's cleanup policy yet; retry";
                self.shard.partition_name(raft_group).error(Code::NotReady, message)
            })
        })
        .await
    }
}

fn report(status: CompactionStatus) -> CompactionReport {
    let (hold, hold_detail) =
        status.hold.map(|hold| (hold.reason.name().to_owned(), hold.detail)).unwrap_or_default();
    CompactionReport {
        ordered_up_to: status.order.up_to,
        ordered_horizon: status.order.horizon,
        passed: status.passed,
        cleaned: status.cleaned,
        horizon: status.horizon,
        bytes: status.bytes,
        dirty_bytes: status.dirty_bytes,
        is_pending: status.is_pending,
        pass_bytes_done: status.progress.map_or(0, |progress| progress.bytes_done),
        pass_bytes_total: status.progress.map_or(0, |progress| progress.bytes_total),
        last_pass: status.last_pass.map(|pass| pass.finished),
        last_pass_bytes_freed: status.last_pass.map_or(0, |pass| pass.bytes_freed),
        hold,
        hold_detail,
    }
}
